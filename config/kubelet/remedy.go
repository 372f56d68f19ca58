package kubelet

import (
	"fmt"

	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// placeOf names where a setting with this origin has to be changed for the change to count.
func (s Settings) placeOf(from Origin) string {
	switch from.Kind {
	case Flag:
		return fmt.Sprintf("the flag %s (%s)", from.Name, s.flagNote())
	case File, DropIn:
		return from.Name
	default:
		return "the kubelet's configuration"
	}
}

// flagNote says why a remedy names a flag, and where a Program has its kubelet's flags.
func (s Settings) flagNote() string {
	const note = "it overrides the kubelet's files"
	switch s.Program {
	case K3s:
		return note + "; set it with kubelet-arg of k3s"
	case Kubelite:
		return note + "; it is in args/kubelet of microk8s"
	default:
		return note
	}
}

// setRemedy says how to give a setting another value.
func (s Settings) setRemedy(key, value string, from Origin) string {
	if from.Kind == Flag {
		return fmt.Sprintf("set the flag %s=%s (%s)", from.Name, value, s.flagNote())
	}
	return fmt.Sprintf("set %s: %s in %s", key, value, s.placeOf(from))
}

// removeRemedy says how to remove a setting.
func (s Settings) removeRemedy(key string, from Origin) string {
	if key == "imageServiceEndpoint" && endpoint.IsSOCI(s.ImageEndpoint.Value) {
		return endpoint.ImageRemedy(s.ImageEndpoint.Value) + ": switch that off"
	}
	if from.Kind == Flag {
		return "remove " + s.placeOf(from)
	}
	return fmt.Sprintf("remove %s from %s", key, s.placeOf(from))
}

// gateRemedy says how to switch a feature gate.
func (s Settings) gateRemedy(name string, on bool) string {
	return fmt.Sprintf("set the feature gate %s to %t in %s", name, on, s.placeOf(s.gateFrom(name)))
}

// WithAdvisedThresholds returns the settings after the remedy of [Thresholds]: without the thresholds that can't work,
// and with the kubelet's defaults if a disk is then not watched.
func (s Settings) WithAdvisedThresholds(f Facts) Settings {
	for _, m := range []*Map[string]{&s.EvictionHard, &s.EvictionSoft} {
		kept := map[string]Setting[string]{}
		for signal, e := range m.Entries {
			disk, inodes, _ := f.diskOf(signal)
			capacity, attainable, known := measure(disk, inodes)
			if v, err := judge(e.Value, capacity, attainable); !known || err == nil && v == sensible {
				kept[signal] = e
			}
		}
		m.Entries = kept
	}
	if len(unwatched(s, f)) > 0 {
		s.MergeDefaultEviction.Value = true
		s.fillEvictionHard()
	}
	return s
}
