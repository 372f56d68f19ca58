package view

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
)

// Failures are what gives "no space left on device", whatever the disks have free now.
type Failures struct {
	// FailingPods has one container of each, the proven failures first.
	FailingPods  []enospc.Failure `json:"failingPods,omitempty"`
	KernelLimits []enospc.Limit   `json:"kernelLimits,omitempty"`
}

func (f Failures) pullFails() bool {
	return slices.ContainsFunc(f.FailingPods, func(p enospc.Failure) bool { return p.Stage == enospc.Pull && p.Lacks == enospc.Disk })
}

// OfPod are those of the pods with a name, or namespace/name.
func (f Failures) OfPod(name string) []enospc.Failure {
	return slices.DeleteFunc(slices.Clone(f.FailingPods), func(p enospc.Failure) bool { return name != p.Pod && name != p.Namespace+"/"+p.Pod })
}

// PodLines word the pods that fail.
func (f Failures) PodLines(now time.Time) (lines []string) {
	for _, p := range f.FailingPods {
		lines = append(lines, p.Text(now))
	}
	return atMost(lines, "more pod")
}
