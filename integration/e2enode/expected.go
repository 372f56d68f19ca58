package e2enode

import (
	"fmt"
	"regexp"
	"slices"
)

// A cause is why some specs fail.
type cause struct {
	// why is for the documentation.
	why string
	// says is a regular expression for the message of the failure. Another failure is a surprise.
	says  string
	cells []key
}

// causes lists the specs that are expected to fail.
func causes() []cause {
	return []cause{{
		why: "This can't hold with reclaim. It wants the kubelet's condition DiskPressure, and then exactly one event `Evicted`. cleave evicts the\n" +
			"writer while the kubelet waits. If the space is back in time, the condition never comes; if not, the kubelet evicts the\n" +
			"pod too, and there are two events.",
		says: "NodeCondition: DiskPressure not encountered|Expected to find 1 eviction event for pod \\S+, got 2",
		cells: []key{
			{"cri-evict", "LocalStorageEviction"}, {"cri-evict", "PriorityLocalStorageEvictionOrdering"}, {"cri-evict", "InodeEviction"},
			{"crio-evict", "KubeletSeparateDiskGC: containerFs"},
		},
	}, {
		why:   "This can't hold with reclaim. It wants the condition DiskPressure, and cleave deletes the unused images or dead containers before\nthe kubelet sees a shortage.",
		says:  "NodeCondition: DiskPressure not encountered",
		cells: []key{{"cri-evict", "ImageGCNoEviction"}, {"cri-evict", "ImageGCTerminatedPodsContainersCleanup"}},
	}}
}

// expected returns why a spec fails in a setup, if it has to.
func expected(setup, spec string) (cause, bool) {
	all := causes()
	i := slices.IndexFunc(all, func(c cause) bool { return slices.Contains(c.cells, key{setup, spec}) })
	if i < 0 {
		return cause{}, false
	}
	return all[i], true
}

// surprise returns an error unless an outcome is what the list says.
func surprise(o outcome) error {
	c, listed := expected(o.Setup, o.Spec)
	switch {
	case !listed && o.State != passed:
		return fmt.Errorf("%s %s: %s", o.Spec, o.State, o.Message)
	case listed && o.State == passed:
		return fmt.Errorf("%s passed, but is listed as failing: %s", o.Spec, c.why)
	case listed && (o.State != failed || !regexp.MustCompile(c.says).MatchString(o.Message)):
		return fmt.Errorf("%s is listed as failing with %q, but it %s: %s", o.Spec, c.says, o.State, o.Message)
	}
	return nil
}
