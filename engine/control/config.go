package control

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// firstHorizon is how long before a threshold is met its reclaim may begin, until the duration of a
// deletion was measured: the time that one takes on a disk that is being written to at full speed. It is
// short on purpose: with a minute, a brief burst of writes would have all unused images deleted.
const firstHorizon = 2 * time.Second

// Configure derives cleave's configuration from the kubelet's, whose thresholds include those of
// containerfs. missing are the signals that have no threshold because their capacity is unknown.
//
// Pods are evicted at the kubelet's own thresholds; reclaim begins above them. Only the kubelet evicts
// pods that exceed their own limits: a second check of the same figures would only evict pods that it
// spares.
func Configure(kubelet engine.Config, layout engine.Detected, seen engine.Observations) (_ engine.Config, missing []engine.Signal) {
	thresholds, missing := engine.Margin{}.Above(kubelet.Thresholds, layout.WithThirdDisk(), seen)
	return engine.Config{
		Thresholds: thresholds, TransitionPeriod: kubelet.TransitionPeriod, MaxPodGraceSeconds: kubelet.MaxPodGraceSeconds,
		Options: engine.Cleave(), Horizon: firstHorizon,
		HoldFloor: 1, // at the hard threshold the kubelet evicts anyway, so never wait below it
	}, missing
}
