package node

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/proxy/diskstats"
)

// fixedNode is a node in one state, with its filesystems by path.
type fixedNode struct {
	state  *State
	kernel map[string]fsstats.Filesystem
}

func (n fixedNode) State() *State { return n.state }

func (n fixedNode) FilesystemOf(path string) (fsstats.Filesystem, error) {
	f, ok := n.kernel[path]
	if !ok {
		return f, errors.New(path + " is not there")
	}
	return f, nil
}

// oneDisk is a node with a kubelet and one disk; each role's path is its name.
func oneDisk() (Live, fixedNode) {
	n := fixedNode{&State{Facts: &diskstats.Facts{}, ReadAt: time.Now(), Listed: true}, map[string]fsstats.Filesystem{}}
	for _, role := range fsstats.Roles() {
		n.kernel[string(role)] = fsstats.Filesystem{Device: imagesDevice, AvailableBytes: 1 << 30, CapacityBytes: 10 << 30, MeasuredAt: time.Now()}
		n.state.Layout.Places = append(n.state.Layout.Places, fsstats.Place{Role: role, Path: string(role), Filesystem: n.kernel[string(role)]})
	}
	n.state.Kubelet = KubeletOn(new(settings(map[string]string{"nodefs.available": "10%"})), n.state.Layout)
	return Live{Source: n}, n
}

// Nothing is decided by the figures of a filesystem that was replaced, or does not answer.
func TestNothingIsDecidedByAnotherDisk(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(fixedNode){
		"another disk is mounted there": func(n fixedNode) { n.kernel["imagefs"] = fsstats.Filesystem{Device: containersDevice} },
		"the path is gone":              func(n fixedNode) { delete(n.kernel, "imagefs") },
		"its place is missing":          func(n fixedNode) { n.state.Layout.Places = nil },
		"its filesystem does not answer": func(n fixedNode) {
			n.state.Stuck = []fsstats.Standing{{Role: fsstats.ImageFS, Problem: fsstats.ErrNoAnswer}}
		},
	} {
		l, n := oneDisk()
		if err := l.Observe(Observing{}).Err; err != nil {
			t.Fatal(err)
		}
		change(n)
		_, polled := l.Poll()
		_, measured := l.Filesystem(engine.ImageFSAvailable)
		if observed := l.Observe(Observing{}).Err; observed == nil || polled == nil || measured == nil {
			t.Errorf("%s: observed: %v, polled: %v, measured: %v; want three errors", name, observed, polled, measured)
		}
	}
}

func TestNothingIsDecidedWithoutTheKubeletsSettings(t *testing.T) {
	t.Parallel()
	l, n := oneDisk()
	n.state.Kubelet = KubeletOn(nil, n.state.Layout)
	if err := l.Observe(Observing{}).Err; !errors.Is(err, ErrNoKubelet) {
		t.Errorf("got %v", err)
	}
}

// No pod is ranked by outdated usage.
func TestNoPodIsRankedByOldFigures(t *testing.T) {
	t.Parallel()
	for age, want := range map[time.Duration]int{time.Second: 1, cluster.PodsMaxAge + time.Second: 0} {
		l, n := oneDisk()
		n.state.ReadAt, n.state.Pods = time.Now().Add(-age), []PodUsage{{UID: "1"}}
		o := l.Observe(Observing{})
		if o.Err != nil || o.Input.Summary.NodeFS == nil || len(o.Input.Summary.Pods) != want || len(o.Input.Pods) != 0 {
			t.Errorf("figures of %s ago: %+v, %v; want %d pods", age, o.Input.Summary, o.Err, want)
		}
	}
}

// An observation says whether it lacks what is measured last, such as a deleted file that fills the
// disk, so that no pod is evicted by its ranking.
func TestAnEarlyObservationIsIncomplete(t *testing.T) {
	t.Parallel()
	l, n := oneDisk()
	early := l.Observe(Observing{})
	n.state.OpenCounted = true
	if next := l.Observe(Observing{}); early.Incomplete == "" || next.Incomplete != "" {
		t.Errorf("incomplete before deleted files are counted: %q, and afterwards: %q", early.Incomplete, next.Incomplete)
	}
}

func TestRolesOfSignals(t *testing.T) {
	t.Parallel()
	for signal, role := range map[engine.Signal]fsstats.Role{
		engine.NodeFSAvailable: fsstats.NodeFS, engine.NodeFSInodesFree: fsstats.NodeFS,
		engine.ImageFSAvailable: fsstats.ImageFS, engine.ImageFSInodesFree: fsstats.ImageFS,
		engine.ContainerFSAvailable: fsstats.ContainerFS, engine.ContainerFSInodesFree: fsstats.ContainerFS,
	} {
		if got := RoleOf(signal); got != role {
			t.Errorf("%s is about %s, want %s", signal, got, role)
		}
	}
}

// Bytes that were written after the account was made, and bytes without a figure, are unattributed:
// it is not known yet whether they are a pod's.
func TestUnattributedIsWhatIsNotKnownYet(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		used uint64
		of   Account
		want int64
	}{
		{"the account is of now", 100, Account{OwnedBytes: 60, UnattributedBytes: 40}, 40},
		{"30 were written since", 130, Account{OwnedBytes: 60, UnattributedBytes: 40}, 70},
		{"something has no figure", 100, Account{OwnedBytes: 60, UnattributedBytes: 40, Unmeasured: 1}, 40},
		{"more is owned than used", 50, Account{OwnedBytes: 60, UnattributedBytes: -10}, 0},
	} {
		if got := unattributed(tc.used, clamp.Int64(tc.of.OwnedBytes)); got != tc.want {
			t.Errorf("%s: %d bytes, want %d", tc.name, got, tc.want)
		}
	}
}

func TestInodesAreUnattributedByThePresentFigure(t *testing.T) {
	t.Parallel()
	l, n := oneDisk()
	n.state.WasComplete, n.state.Accounts = true, map[fsstats.Device]Account{imagesDevice: {OwnedInodes: 60, UnattributedInodes: new(int64(40))}}
	f := n.kernel["nodefs"]
	f.InodesTotal, f.InodesFree = new(uint64(1000)), new(uint64(870))
	n.kernel["nodefs"] = f
	if got := l.Observe(Observing{}).Input.Unattributed[1]; got.Signal != engine.NodeFSInodesFree || got.Bytes != 70 {
		t.Errorf("%+v, want 70 inodes: 30 were taken since the account was made", got)
	}
}

// A kubelet that was told of one disk evicts there at the threshold of imagefs, if that is higher.
func TestLinesOfAKubeletWithOneDisk(t *testing.T) {
	t.Parallel()
	disk := func(capacity uint64) *engine.FSStats {
		return &engine.FSStats{CapacityBytes: &capacity, AvailableBytes: &capacity}
	}
	summary := engine.Summary{NodeFS: disk(1000), ImageFS: disk(4000), ContainerFS: disk(1000)}
	kubelet := engine.Config{Thresholds: []engine.Threshold{
		{Signal: engine.NodeFSAvailable, Value: engine.Value{Share: 0.125}}, {Signal: engine.ImageFSAvailable, Value: engine.Value{Share: 0.25}},
	}}
	ours, _ := control.Configure(kubelet, engine.Detected{ImageApart: true, ContainerApart: true}, summary.Observe())
	lines := func() map[engine.Signal]int64 {
		out := map[engine.Signal]int64{}
		for _, l := range ours.Thresholds {
			out[l.Signal] = l.Value.Quantity.Value()
		}
		return out
	}
	before := lines()
	raiseForLayers(ours.Thresholds, kubelet, engine.Detected{ImageApart: true, ContainerApart: true}, &summary)
	if after := lines(); before[engine.NodeFSAvailable] != 125 || after[engine.NodeFSAvailable] != 250 || after[engine.ImageFSAvailable] != 1000 {
		t.Errorf("the lines were %v, and are %v", before, after)
	}

	// With a disk of their own, writable layers have that threshold there, and the kubelet's disk keeps its line.
	summary = engine.Summary{NodeFS: disk(1000), ImageFS: disk(1000), ContainerFS: disk(4000)}
	apart := engine.Detected{ContainerApart: true, ContainerOffNode: true}
	kubelet.Thresholds, _ = engine.WithContainerFS(kubelet.Thresholds, apart.ThresholdLayout())
	ours, _ = control.Configure(kubelet, apart, summary.Observe())
	ours.Thresholds = slices.DeleteFunc(ours.Thresholds, func(t engine.Threshold) bool { return t.Inert })
	before = lines()
	raiseForLayers(ours.Thresholds, kubelet, apart, &summary)
	if after := lines(); before[engine.ContainerFSAvailable] != 500 || after[engine.ContainerFSAvailable] != 1000 || after[engine.NodeFSAvailable] != before[engine.NodeFSAvailable] {
		t.Errorf("with writable layers apart the lines were %v, and are %v", before, after)
	}
}
