package evict

import (
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/kube/rights"
)

// evictsByAPI says whether pods are evicted with the API server.
func evictsByAPI(cfg config.Config) bool {
	return (cfg.Reclaim.Evict || cfg.CorrectsEvictions()) && cfg.Reclaim.EvictBy != config.EvictStandalone && cfg.Mode != config.ModeObserve
}

// Features are the features that a configuration needs rights at the API server for.
func Features(cfg config.Config) []rights.Feature {
	out := []rights.Feature{rights.Pods, rights.Compare}
	if cfg.Decides() {
		out = append(out, rights.Pause)
	}
	if evictsByAPI(cfg) {
		out = append(out, rights.Soft, rights.Hard, rights.Status, rights.Pressure)
	}
	if evictsByAPI(cfg) || cfg.Kube.Events {
		out = append(out, rights.Events)
	}
	if cfg.Kube.Conditions {
		out = append(out, rights.Conditions)
	}
	if cfg.Kube.Taint {
		out = append(out, rights.Taint)
	}
	return out
}
