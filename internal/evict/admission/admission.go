// Package admission says whether a kubelet that starts now would reject the pods that are running. Everything that
// restarts the kubelet, or advises to, asks here.
//
// A kubelet admits all its pods anew when it starts (pkg/kubelet/kubelet.go: HandlePodAdditions), and rejects them if
// its first eviction pass has found a threshold met (ADM-1 to ADM-5). A grace period does not delay that. Minimum
// reclaim and the transition period don't count, because a new kubelet remembers no earlier pressure.
package admission

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict/kubeletwait"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

const (
	// Risk is the rule in a few words.
	Risk = "a kubelet that restarts while an eviction threshold is met rejects its running pods"
	// Caveat goes with advice to restart the kubelet where the node was not examined.
	Caveat = "Before the restart, run `cleave doctor`: " + Risk
)

// Node is a node as its next kubelet finds it.
type Node struct {
	// Kubelet has the settings in the kubelet's files. If it is nil, a kubelet's default thresholds for disks count.
	Kubelet *kubelet.Settings
	// Layout has nodefs and imagefs. A containerfs that the kubelet sees is one of them, and has its thresholds (THR-20).
	Layout fsstats.Layout
	// Costs are used up before that kubelet starts.
	Costs []Cost
}

// Cost is an amount of a resource, in bytes or as a count. Device is set for space and inodes.
type Cost struct {
	Resource engine.Resource
	Device   fsstats.Device
	Amount   int64
}

// Shortage is a threshold that is met. Its amounts are bytes or counts.
type Shortage struct {
	Threshold engine.Threshold
	// Assumed says that the threshold is a default, since the kubelet's settings are unknown.
	Assumed bool
	// Mountpoint is empty for memory and process IDs.
	Mountpoint string
	// Available is what there is now. Missing has to be freed, so that the threshold is not met after Cost.
	Available, Cost, Missing int64
}

// Pressure has the thresholds that are met.
type Pressure []Shortage

// Pressure examines the node. The error names the signals that are unknown; the result covers the others.
func (n Node) Pressure() (p Pressure, unknown error) {
	for _, t := range n.thresholds() {
		o, disk, err := n.observe(t.Signal)
		if err != nil {
			unknown = errors.Join(unknown, fmt.Errorf("%s is unknown: %w", t.Signal, err))
		}
		if o == nil {
			continue
		}
		s := Shortage{Threshold: t, Assumed: n.Kubelet == nil, Mountpoint: disk.Mountpoint, Available: o.Available}
		for _, c := range n.Costs {
			// cleave runs outside the pods' cgroup, and a filesystem without a limit of inodes counts none.
			if c.Resource == t.Signal.Resource() && c.Device == disk.Device && t.Signal != engine.AllocatableMemoryAvailable && o.Capacity > 0 {
				s.Cost += c.Amount
			}
		}
		if o.Available -= s.Cost; t.Met(*o) {
			s.Missing = new(t.Value.Of(o.Capacity)).Value() - o.Available
			p = p.With(s)
		}
	}
	return p, unknown
}

// thresholds are the hard and the soft ones, all without a grace period. An invalid one does not hide the others.
func (n Node) thresholds() (out []engine.Threshold) {
	if n.Kubelet == nil {
		return assessment.DefaultThresholds()
	}
	enforced := slices.Contains(n.Kubelet.EnforceNodeAllocatable.Value, "pods")
	for i, m := range []kubelet.Map[string]{n.Kubelet.EvictionHard, n.Kubelet.EvictionSoft} {
		for _, signal := range m.Keys() {
			// Only a hard threshold of memory applies to the pods' cgroup too (pkg/kubelet/eviction/helpers.go: addAllocatableThresholds).
			if list, err := engine.Parse(engine.Settings{Hard: map[string]string{signal: m.Entries[signal].Value}, EnforcePods: enforced && i == 0}); err == nil {
				out = append(out, list...)
			}
		}
	}
	return out
}

// observe returns nil for a signal that the kubelet does not observe.
func (n Node) observe(signal engine.Signal) (o *engine.Observation, disk fsstats.Filesystem, err error) {
	if signal.Condition() != engine.DiskPressure {
		o, err = kubeletwait.Observe(n.Kubelet, signal)
		return o, disk, err
	}
	role := node.RoleOf(signal)
	if role == fsstats.ContainerFS {
		return nil, disk, nil
	}
	place, ok := n.Layout.Get(role)
	if !ok {
		return nil, disk, errors.New("its filesystem was not found")
	}
	disk = place.Filesystem
	available, capacity := &disk.AvailableBytes, &disk.CapacityBytes
	if signal.Resource() == engine.Inodes {
		available, capacity = disk.InodesFree, disk.InodesTotal
	}
	if available == nil || capacity == nil {
		return &engine.Observation{}, disk, nil // OBS-11
	}
	return &engine.Observation{Available: int64(min(*available, math.MaxInt64)), Capacity: int64(min(*capacity, math.MaxInt64))}, disk, nil
}

// With adds shortages. Of several for one resource in one place, the largest stays.
func (p Pressure) With(more ...Shortage) Pressure {
	p = slices.Clone(p)
	for _, s := range more {
		switch i := slices.IndexFunc(p, func(o Shortage) bool {
			return o.Mountpoint == s.Mountpoint && o.Threshold.Signal.Resource() == s.Threshold.Signal.Resource()
		}); {
		case i < 0:
			p = append(p, s)
		case s.Missing > p[i].Missing:
			p[i] = s
		}
	}
	return p
}

// String says what a restart would do, and why.
func (p Pressure) String() string {
	var conditions []string
	pods := "BestEffort pods" // ADM-2
	for _, s := range p {
		condition := s.Threshold.Signal.Condition()
		if condition != engine.MemoryPressure {
			pods = "pods"
		}
		conditions = append(conditions, string(condition))
	}
	slices.Sort(conditions)
	return fmt.Sprintf("a restarted kubelet would have %s at once and reject its running %s: %s",
		strings.Join(slices.Compact(conditions), " and "), pods, p.Reasons())
}

// Reasons names the thresholds, each with its figures.
func (p Pressure) Reasons() string {
	var reasons []string
	for _, s := range p {
		reasons = append(reasons, s.reason())
	}
	return strings.Join(reasons, "; ")
}

// Remedy says how to make room.
func (p Pressure) Remedy() string {
	var steps []string
	for _, s := range p {
		how := "by moving or stopping workloads"
		if s.Mountpoint != "" {
			how = "on " + termtext.Name(s.Mountpoint) + " with `cleave prune` or as `cleave status` advises"
		} else if s.Threshold.Signal.Resource() == engine.Memory {
			how = "of memory " + how
		}
		steps = append(steps, "more than "+s.amount(s.Missing)+" "+how)
	}
	return "first free " + strings.Join(steps, ", and ")
}

// Before puts making room before advice that leads to a restart of the kubelet. Without pressure the advice is unchanged.
func (p Pressure) Before(advice string) string {
	if len(p) == 0 || advice == "" {
		return advice
	}
	return fmt.Sprintf("%s; only then %s. Otherwise %s", p.Remedy(), advice, p)
}

func (s Shortage) reason() string {
	text := s.amount(s.Available) + " free"
	if s.Cost > 0 {
		text += ", and cleave needs up to " + s.amount(s.Cost)
	}
	if s.Assumed {
		text += "; a default, since the kubelet's settings are unknown"
	}
	return fmt.Sprintf("%s (%s)", s.Threshold, text)
}

func (s Shortage) amount(n int64) string {
	switch s.Threshold.Signal.Resource() {
	case engine.Inodes:
		return strconv.FormatInt(n, 10) + " inodes"
	case engine.PIDs:
		return strconv.FormatInt(n, 10) + " process IDs"
	}
	return termtext.Bytes(uint64(max(n, 0)))
}
