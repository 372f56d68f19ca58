package node

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
)

// Kubelet is the node's kubelet.
type Kubelet struct {
	// Settings is nil while none was found.
	Settings *kubelet.Settings
	// Thresholds are those of its thresholds that can be met, for the node's layout. There are none
	// while the layout is unknown. Without Settings, and with a Problem, they are a kubelet's defaults.
	Thresholds []engine.Threshold
	// Problem says why its thresholds can't be read.
	Problem error

	layout engine.Layout
}

// LinesOf are the configured lines.
func LinesOf(cfg config.Config) assessment.Lines {
	return assessment.Lines{AvailablePercent: cfg.Filesystems.MinAvailablePercent, InodesFreePercent: cfg.Filesystems.MinInodesFreePercent}
}

// KubeletOn is a kubelet with these settings, which may be nil, on a node with this layout.
func KubeletOn(s *kubelet.Settings, layout fsstats.Layout) Kubelet {
	k := Kubelet{Settings: s, layout: layoutOf(layout)}
	if s != nil && k.layout == "" {
		return k
	}
	if s != nil {
		k.Thresholds, k.Problem = Thresholds(*s, k.layout)
		k.Thresholds = slices.DeleteFunc(k.Thresholds, func(t engine.Threshold) bool { return t.Inert })
	}
	if s == nil || k.Problem != nil {
		k.Thresholds = assessment.DefaultThresholds()
	}
	return k
}

// updated is [KubeletOn], but parses nothing while settings and layout stay the same.
func (k Kubelet) updated(s *kubelet.Settings, layout fsstats.Layout) Kubelet {
	if s == k.Settings && layoutOf(layout) == k.layout {
		return k
	}
	return KubeletOn(s, layout)
}

// layoutOf is the layout that decides the thresholds of containerfs; empty while it is unknown.
func layoutOf(layout fsstats.Layout) engine.Layout {
	if d := Detected(layout); d != nil {
		return d.ThresholdLayout()
	}
	return ""
}

// ErrNoKubelet says that the kubelet's settings are needed, and that none was found.
var ErrNoKubelet = errors.New("no kubelet uses cleave or the runtime behind it")

// Known returns nil if Thresholds are really the kubelet's, and else the reason.
func (k Kubelet) Known() error {
	switch {
	case k.Settings == nil:
		return fmt.Errorf("kubelet thresholds unknown: %w", ErrNoKubelet)
	case k.layout == "":
		return errNoLayout
	}
	return k.Problem
}

// Thresholds are the kubelet's thresholds, including those for containerfs that it derives.
func Thresholds(s kubelet.Settings, layout engine.Layout) ([]engine.Threshold, error) {
	list, err := engine.Parse(engine.Settings{
		Hard: s.EvictionHard.Values(), Soft: s.EvictionSoft.Values(), SoftGrace: s.EvictionSoftGracePeriod.Values(),
		MinReclaim: s.EvictionMinimumReclaim.Values(), EnforcePods: slices.Contains(s.EnforceNodeAllocatable.Value, "pods"),
	})
	if err != nil {
		return nil, fmt.Errorf("read the kubelet's thresholds: %w", err)
	}
	list, _ = engine.WithContainerFS(list, layout)
	return list, nil
}
