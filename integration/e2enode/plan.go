// Package e2enode runs Kubernetes' own tests of a node, test/e2e_node, unmodified on nodes with
// cleave, and writes their table in docs/compatibility.md. `make test-e2e-node` runs it. Nothing
// imports this package.
package e2enode

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/config"
)

// A setup is how a node is configured.
type setup struct {
	name string
	// mode is cleave's; empty for a node without cleave. In mode crio images have a disk of their
	// own, by the split snapshotter.
	mode config.Mode
	// evict turns on reclaim.enabled and reclaim.evict.
	evict bool
}

// setups are the columns of the table.
func setups() []setup {
	return []setup{
		{name: "crio", mode: config.ModeCRIO},
		{name: "cri", mode: config.ModeCRI},
		{name: "crio-evict", mode: config.ModeCRIO, evict: true},
		{name: "cri-evict", mode: config.ModeCRI, evict: true},
	}
}

// withoutCleave is not in the table. It tells whether cleave is the reason why a spec fails.
func withoutCleave() setup { return setup{name: "containerd"} }

func (s setup) twoDisks() bool { return s.mode == config.ModeCRIO }

// A spec is one test of Kubernetes' suite, and a row of the table.
type spec struct {
	name string
	// focus is a regular expression that matches the full text of this spec, and of no other.
	focus string
	// node names the node that it shares with other specs; empty for one of its own. Specs that
	// fill a disk share none.
	node string
	// takes is about how long it runs. Long ones start first.
	takes time.Duration
	// disks is the number of disks that it needs; 0 for any.
	disks int
	// manyFiles says that it needs 10 000 inodes of nodefs back from unused images.
	manyFiles bool
	// heavy says that it needs most of a core, for its many files or pods.
	heavy bool
	// evictsOnTwo says that it also runs with reclaim on two disks. With reclaim the others run on
	// one disk only, to save time.
	evictsOnTwo bool
}

func specs() []spec {
	const (
		minute     = time.Minute
		split      = `\] KubeletSeparateDiskGC .*`
		containers = `\] GarbageCollect .*Test: `
		images     = `\] ImageGarbageCollect .*`
	)
	return []spec{
		{name: "KubeletSeparateDiskGC: figures", focus: split + "different stats", node: "Summary", takes: minute, disks: 2, evictsOnTwo: true},
		{name: "KubeletSeparateDiskGC: imageFs", focus: split + "on imageFs", takes: 6 * minute, disks: 2, evictsOnTwo: true},
		{name: "KubeletSeparateDiskGC: containerFs", focus: split + "on containerFs", takes: 8 * minute, disks: 2, evictsOnTwo: true},
		{name: "Summary API", focus: `\] Summary API .*should report resource usage`, node: "Summary", takes: 2 * minute, evictsOnTwo: true},
		{name: "LocalStorageEviction", focus: `\] LocalStorageEviction `, takes: 12 * minute},
		{name: "LocalStorageSoftEviction", focus: `\] LocalStorageSoftEviction `, takes: 13 * minute},
		{name: "LocalStorageSoftEvictionNotOverwriteTerminationGracePeriodSeconds", focus: `\] LocalStorageSoftEvictionNotOverwrite`, takes: 12 * minute},
		{name: "PriorityLocalStorageEvictionOrdering", focus: `\] PriorityLocalStorageEvictionOrdering `, takes: 12 * minute},
		{name: "LocalStorageCapacityIsolationEviction", focus: `\] LocalStorageCapacityIsolationEviction `, takes: 5 * minute, heavy: true, evictsOnTwo: true},
		{name: "InodeEviction", focus: `\] InodeEviction `, takes: 8 * minute, heavy: true},
		{name: "ImageGCNoEviction", focus: `\] ImageGCNoEviction `, takes: 8 * minute, disks: 1, manyFiles: true, heavy: true},
		{name: "ImageGCTerminatedPodsContainersCleanup", focus: `\] ImageGCTerminatedPodsContainersCleanup `, takes: 6 * minute, heavy: true},
		{name: "ImageGarbageCollect: unused images", focus: images + "should GC unused", node: "ImageGarbageCollect", takes: 6 * minute},
		{name: "ImageGarbageCollect: not too early", focus: images + "prematurely", node: "ImageGarbageCollect", takes: 6 * minute},
		{name: "GarbageCollect: one container", focus: containers + "One ", node: "GarbageCollect", takes: 2 * minute},
		{name: "GarbageCollect: many containers", focus: containers + "Many Restarting ", node: "GarbageCollect", takes: 5 * minute},
		{name: "GarbageCollect: many pods", focus: containers + "Many Pods ", node: "GarbageCollect", takes: 4 * minute},
		{name: "ContainerLogRotation", focus: `\] ContainerLogRotation `, node: "ContainerLogRotation", takes: 3 * minute},
		{name: "ContainerLogRotationWithMultipleWorkers", focus: `\] ContainerLogRotationWithMultipleWorkers `, node: "ContainerLogRotation", takes: 3 * minute},
	}
}

// fits says whether a node has the disks that the spec needs.
func (p spec) fits(s setup) bool { return p.disks == 0 || (p.disks == 2) == s.twoDisks() }

// runsOn says whether the spec has a cell in a setup's column.
func (p spec) runsOn(s setup) bool {
	return p.fits(s) && (p.evictsOnTwo || !s.evict || !s.twoDisks())
}

// A job is one node and the specs that run on it.
type job struct {
	setup setup
	node  string
	specs []spec
}

func (j job) name() string {
	return j.setup.name + "/" + strings.ReplaceAll(j.node, ": ", "-")
}

func (j job) heavy() bool { return slices.ContainsFunc(j.specs, func(p spec) bool { return p.heavy }) }

func (j job) takes() (sum time.Duration) {
	for _, p := range j.specs {
		sum += p.takes
		if _, ok := expected(j.setup.name, p.name); ok {
			sum += p.takes / 2 // it fails when it has waited in vain
		}
	}
	return sum
}

// jobs lists the nodes for some setups, by their names with commas between, and for the specs whose
// names match a regular expression. Empty means the whole table. The longest job comes first.
func jobs(setupNames, specPattern string) ([]job, error) {
	chosen := setups()
	if setupNames != "" {
		known := append(setups(), withoutCleave())
		chosen = nil
		for name := range strings.SplitSeq(setupNames, ",") {
			i := slices.IndexFunc(known, func(s setup) bool { return s.name == name })
			if i < 0 {
				return nil, fmt.Errorf("there is no setup %q: choose among %s", name, names(known))
			}
			chosen = append(chosen, known[i])
		}
	}
	wanted, err := regexp.Compile(specPattern)
	if err != nil {
		return nil, fmt.Errorf("choose specs: %w", err)
	}
	var all []job
	for _, s := range slices.Compact(chosen) {
		for _, p := range specs() {
			if !p.runsOn(s) || !wanted.MatchString(p.name) {
				continue
			}
			node := cmp.Or(p.node, p.name)
			i := slices.IndexFunc(all, func(j job) bool { return j.setup == s && j.node == node })
			if i < 0 {
				i, all = len(all), append(all, job{setup: s, node: node})
			}
			all[i].specs = append(all[i].specs, p)
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("no spec that runs in %s matches %q", names(chosen), specPattern)
	}
	slices.SortStableFunc(all, func(a, b job) int { return cmp.Compare(b.takes(), a.takes()) })
	return all, nil
}

func names(all []setup) string {
	var list []string
	for _, s := range all {
		list = append(list, s.name)
	}
	return strings.Join(list, ", ")
}
