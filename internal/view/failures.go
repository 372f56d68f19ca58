package view

import (
	"fmt"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Failures are what gives "no space left on device", whatever the disks have free now.
type Failures struct {
	// FailingPods has one container of each, the proven failures first.
	FailingPods  []enospc.Failure `json:"failingPods,omitempty"`
	KernelLimits []enospc.Limit   `json:"kernelLimits,omitempty"`
}

// Proven says that there is more to them than the word of a pod.
func (f Failures) Proven() bool {
	return slices.ContainsFunc(f.FailingPods, enospc.Failure.Proven) || len(f.usedUp()) > 0
}

func (f Failures) usedUp() []enospc.Limit {
	return slices.DeleteFunc(slices.Clone(f.KernelLimits), func(l enospc.Limit) bool { return !l.UsedUp() })
}

func (f Failures) pullFails() bool {
	return slices.ContainsFunc(f.FailingPods, func(p enospc.Failure) bool { return p.Stage == enospc.Pull && p.Lacks == enospc.Disk })
}

// OfPod are those of the pods with a name, or namespace/name.
func (f Failures) OfPod(name string) []enospc.Failure {
	return slices.DeleteFunc(slices.Clone(f.FailingPods), func(p enospc.Failure) bool { return name != p.Pod && name != p.Namespace+"/"+p.Pod })
}

// headline is the beginning of a verdict without a short disk; empty if nothing fails.
func (f Failures) headline() string {
	switch limits := f.usedUp(); {
	case f.pullFails():
		return "An image does not fit"
	case len(limits) > 0:
		return "The " + string(limits[0].Resource) + " are used up"
	case f.Proven():
		return "A pod can't start for lack of " + string(f.FailingPods[0].Lacks)
	case len(f.FailingPods) > 0:
		return "A pod reports a lack of " + string(f.FailingPods[0].Lacks)
	}
	return ""
}

// PodLines word the pods that fail.
func (f Failures) PodLines(now time.Time) (lines []string) {
	for _, p := range f.FailingPods {
		lines = append(lines, p.Text(now))
	}
	return atMost(lines, "more pod")
}

// LimitLines word limits of the kernel.
func LimitLines(limits []enospc.Limit) (lines []string) {
	for _, l := range limits {
		text := fmt.Sprintf("%d of %d %s are in use", l.Used, l.Max, l.Resource)
		if l.User != nil {
			text += fmt.Sprintf(" by user %d", *l.User)
		}
		if text += " (" + l.Sysctl + ")"; l.Holder != "" && l.Held > 1 {
			text += fmt.Sprintf("; %s has %d", l.Holder, l.Held)
		}
		lines = append(lines, termtext.Name(text))
	}
	return atMost(lines, "more limit")
}

func (f Failures) addFailures(out *Lines, now time.Time) {
	out.add("FAILED", f.PodLines(now)...)
	out.add("KERNEL", LimitLines(f.usedUp())...)
}
