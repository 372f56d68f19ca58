package view

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/node"
)

// UnmarshalJSON implements [json.Unmarshaler]. An older cleave sends no assessment, and gets one here.
func (s *Status) UnmarshalJSON(data []byte) error {
	type plain Status
	s.Assessment = nil
	if err := json.Unmarshal(data, (*plain)(s)); err != nil {
		return err
	}
	if s.Assessment == nil {
		s.AssessOlder(time.Now())
	}
	return nil
}

// AssessOlder assesses a status by the keys that an older cleave sends.
func (s *Status) AssessOlder(now time.Time) {
	k := cmp.Or(s.Kubelet, &KubeletStatus{})
	kubelet := assessment.Kubelet{Found: k.found(), Assumed: !k.found() || k.Unreadable, SeesContainerFS: k.SeesContainerFS, ImagesUnwatched: k.ImagesUnwatched}
	for _, text := range k.Thresholds {
		if t, ok := readThreshold(text); ok {
			kubelet.Thresholds = append(kubelet.Thresholds, t)
		}
	}
	for i, f := range s.Filesystems {
		s.Filesystems[i].Stuck = slices.ContainsFunc(s.Stuck, func(r StuckRole) bool {
			return slices.Contains(f.Roles, r.Role) && (r.Device == "" || r.Device == f.Device.String())
		})
	}
	if r := s.Reclaim; r != nil {
		t, _ := readThreshold(r.Threshold)
		r.Signal = t.Signal
	}
	s.reassess(kubelet, now)
}

// WithKubelet is the status for a kubelet that its cleave has not found yet.
func (s Status) WithKubelet(k node.Kubelet, now time.Time) Status {
	facts := k.ToAssess()
	wasUnwatched := s.Kubelet != nil && s.Kubelet.ImagesUnwatched
	facts.ImagesUnwatched = wasUnwatched && facts.Found && facts.SeesContainerFS == s.Kubelet.SeesContainerFS
	s.Kubelet, s.Filesystems = KubeletOf(k), slices.Clone(s.Filesystems)
	s.Kubelet.ImagesUnwatched = facts.ImagesUnwatched
	s.reassess(facts, now)
	return s
}

// reassess goes by the facts in the status itself.
func (s *Status) reassess(k assessment.Kubelet, now time.Time) {
	facts := assessment.Facts{Kubelet: k, DiskPressure: s.Pressure.on(), PullFails: s.pullFails()}
	if s.Reclaim != nil {
		facts.Decisions = s.Reclaim.Disks
	}
	for _, f := range s.Filesystems {
		one := f.ToAssess(s.Holders, now)
		one.Forecast = f.Forecast
		facts.Filesystems = append(facts.Filesystems, one)
	}
	s.assess(facts)
}

// readThreshold parses the output of [engine.Threshold.String]. A threshold that can't be met is
// left out.
func readThreshold(text string) (t engine.Threshold, ok bool) {
	signal, value, ok := strings.Cut(text, " < ")
	if !ok {
		return t, false
	}
	t.Signal = engine.Signal(signal)
	value, grace, soft := strings.Cut(value, " for ")
	var badGrace error
	if soft {
		t.Grace, badGrace = time.ParseDuration(grace)
	}
	if share, isShare := strings.CutSuffix(value, "%"); isShare {
		percent, err := strconv.ParseFloat(share, 64)
		t.Value.Share = float32(percent / 100)
		return t, err == nil && badGrace == nil
	}
	q, err := engine.ParseQuantity(value)
	t.Value.Quantity = &q
	return t, err == nil && badGrace == nil
}
