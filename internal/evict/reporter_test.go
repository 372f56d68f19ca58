package evict

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/evict/pressure"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
	"github.com/cleave-cri/cleave/proxy/admission"
)

// apiNode is the node as the API server has it.
type apiNode struct {
	mu         sync.Mutex
	conditions map[report.Filesystem]bool
	tainted    bool
	// writes counts writes of the taint, sets those of conditions.
	writes, sets int
	err          error
}

func (n *apiNode) Set(_ context.Context, f report.Filesystem, pressure bool, message string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.sets++
	if message == "" {
		return errors.New("without figures")
	}
	if n.err == nil {
		n.conditions[f] = pressure
	}
	return n.err
}

func (n *apiNode) Clear(context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.err == nil {
		clear(n.conditions)
	}
	return n.err
}

func (n *apiNode) taint(_ context.Context, on bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.writes++
	if n.err == nil {
		n.tainted = on
	}
	return n.err
}

// told is how often a condition was written.
func (n *apiNode) told() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sets
}

// is describes the node in a line.
func (n *apiNode) is() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var on []string
	for f, pressure := range n.conditions {
		on = append(on, fmt.Sprintf("%s=%t", f, pressure))
	}
	slices.Sort(on)
	return strings.Join(append(on, fmt.Sprintf("tainted=%t", n.tainted)), " ")
}

func wereSeen(images pressure.Filesystem) pressure.State {
	images.Role, images.Text = fsstats.ImageFS, "1 of 2"
	return pressure.State{At: time.Now(), Filesystems: []pressure.Filesystem{{Role: fsstats.NodeFS, Text: "2 of 2"}, images}}
}

// reporting runs a reporter for a node in virtual time.
func reporting(t *testing.T, node *apiNode, change func(*Reporter), use func(t *testing.T, x *Reporter)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		x := &Reporter{conditions: node, taint: node.taint, keepConditions: true, keepTaint: true, log: zap.NewNop(), woken: make(chan struct{}, 1)}
		change(x)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { x.Run(ctx) })
		synctest.Wait()
		use(t, x)
		cancel()
		running.Wait()
	})
}

// The conditions follow each filesystem, the taint only hard thresholds, and both are removed when
// the process ends.
func TestTheClusterSeesTheDisks(t *testing.T) {
	t.Parallel()
	node := &apiNode{conditions: map[report.Filesystem]bool{report.ContainerFS: true}, tainted: true} // a killed process left it
	reporting(t, node, func(*Reporter) {}, func(t *testing.T, x *Reporter) {
		for _, step := range []struct {
			images pressure.Filesystem
			want   string
		}{
			{pressure.Filesystem{}, "ContainerFS=true ImageFS=false NodeFS=false tainted=false"},
			{pressure.Filesystem{Short: true}, "ContainerFS=true ImageFS=true NodeFS=false tainted=false"},
			{pressure.Filesystem{Short: true, Hard: true}, "ContainerFS=true ImageFS=true NodeFS=false tainted=true"},
			{pressure.Filesystem{}, "ContainerFS=true ImageFS=false NodeFS=false tainted=false"},
			{pressure.Filesystem{Short: true, Hard: true}, "ContainerFS=true ImageFS=true NodeFS=false tainted=true"},
		} {
			x.Update(wereSeen(step.images))
			synctest.Wait()
			if got := node.is(); got != step.want || len(x.Status().Problems) > 0 {
				t.Errorf("%+v: %s, want %s; %v", step.images, got, step.want, x.Status().Problems)
			}
		}
		before := node.writes
		for range 60 {
			x.Update(wereSeen(pressure.Filesystem{Short: true, Hard: true}))
			<-time.After(time.Second)
		}
		if node.writes != before {
			t.Errorf("the taint was written %d times within a minute, although nothing changed", node.writes-before)
		}
		node.mu.Lock()
		node.tainted = false // by another client
		node.mu.Unlock()
		<-time.After(taintEvery + reportEvery)
		synctest.Wait()
		if got := node.is(); !strings.Contains(got, "tainted=true") {
			t.Errorf("after the taint was removed: %s", got)
		}
	})
	if got := node.is(); got != "tainted=false" {
		t.Errorf("in the end %s", got)
	}
}

// What is not configured is not set, and what an earlier process left of it is removed.
func TestWhatIsNotWantedGoes(t *testing.T) {
	t.Parallel()
	node := &apiNode{conditions: map[report.Filesystem]bool{report.ImageFS: true}, tainted: true}
	reporting(t, node, func(x *Reporter) { x.keepConditions, x.keepTaint = false, false }, func(t *testing.T, x *Reporter) {
		x.Update(wereSeen(pressure.Filesystem{Short: true, Hard: true}))
		synctest.Wait()
		if got := node.is(); got != "tainted=false" || x.Status() != nil {
			t.Errorf("%s, %+v", got, x.Status())
		}
	})
}

// Clearing is retried if the API server is unreachable at the start, as after a power cut:
// otherwise the taint of an earlier process would keep pods off this node for ever.
func TestWhatIsNotWantedGoesLater(t *testing.T) {
	t.Parallel()
	node := &apiNode{conditions: map[report.Filesystem]bool{report.ImageFS: true}, tainted: true, err: errors.New("no route")}
	reporting(t, node, func(x *Reporter) { x.keepConditions, x.keepTaint = true, false }, func(t *testing.T, x *Reporter) {
		x.Update(wereSeen(pressure.Filesystem{}))
		synctest.Wait()
		if s := x.Status(); len(s.Problems) != 1 || !strings.Contains(s.Problems[0], "no route") {
			t.Errorf("while it is away: %+v", s)
		}
		node.mu.Lock()
		node.err = nil
		node.mu.Unlock()
		<-time.After(reportEvery)
		synctest.Wait()
		if got := node.is(); got != "ImageFS=false NodeFS=false tainted=false" || len(x.Status().Problems) > 0 {
			t.Errorf("when it is back: %s, %+v", got, x.Status())
		}
	})
}

// A process that never looked at the disks, such as a successor whose handover failed, removes
// nothing that another process maintains.
func TestWhoSawNothingTakesNothingAway(t *testing.T) {
	t.Parallel()
	node := &apiNode{conditions: map[report.Filesystem]bool{report.ImageFS: true}, tainted: true}
	reporting(t, node, func(*Reporter) {}, func(*testing.T, *Reporter) {})
	if got := node.is(); got != "ImageFS=true tainted=true" {
		t.Errorf("in the end %s", got)
	}
}

// A write without an answer may have succeeded.
func TestATaintThatMayBeThereGoes(t *testing.T) {
	t.Parallel()
	node := &apiNode{conditions: map[report.Filesystem]bool{}}
	reporting(t, node, func(x *Reporter) {
		x.taint = func(ctx context.Context, on bool) error {
			err := node.taint(ctx, on)
			if on {
				err = errors.New("no answer")
			}
			return err
		}
	}, func(_ *testing.T, x *Reporter) {
		x.Update(wereSeen(pressure.Filesystem{Short: true, Hard: true}))
		synctest.Wait()
	})
	if got := node.is(); got != "tainted=false" {
		t.Errorf("in the end %s", got)
	}
}

// Old figures are not reported as current, and nothing is removed because of them.
func TestOldFiguresAreNotToldAgain(t *testing.T) {
	t.Parallel()
	node := &apiNode{conditions: map[report.Filesystem]bool{}}
	reporting(t, node, func(*Reporter) {}, func(t *testing.T, x *Reporter) {
		x.Update(wereSeen(pressure.Filesystem{Short: true, Hard: true}))
		<-time.After(reportMaxAge + reportEvery)
		synctest.Wait()
		before := node.told()
		<-time.After(reportMaxAge)
		synctest.Wait()
		if n := node.told() - before; n != 0 {
			t.Errorf("conditions were written %d times without a new observation", n)
		}
		if s := x.Status(); len(s.Problems) != 1 || !strings.Contains(s.Problems[0], "no observation of the disks") {
			t.Errorf("%+v", s)
		}
		if got := node.is(); got != "ImageFS=true NodeFS=false tainted=true" {
			t.Error(got)
		}
	})
}

// A missing right is reported once in the status, and everything else continues.
func TestWhatCanNotBeToldIsSaid(t *testing.T) {
	t.Parallel()
	denied := apierrors.NewForbidden(schema.GroupResource{Resource: "nodes"}, "n", errors.New("no right"))
	node := &apiNode{conditions: map[report.Filesystem]bool{}, err: denied}
	reporting(t, node, func(x *Reporter) { x.taint = nil }, func(t *testing.T, x *Reporter) {
		x.Update(wereSeen(pressure.Filesystem{Short: true, Hard: true}))
		synctest.Wait()
		if s := x.Status(); len(s.Problems) != 1 || !strings.Contains(s.Problems[0], "no right") || !strings.Contains(s.Problems[0], report.ErrIdentity.Error()) || s.Tainted != nil {
			t.Errorf("%+v", s)
		}
		node.mu.Lock()
		node.err = nil
		node.mu.Unlock()
		<-time.After(reportEvery)
		synctest.Wait()
		if got := node.is(); got != "ImageFS=true NodeFS=false tainted=false" {
			t.Errorf("with the right: %s", got)
		}
	})
}

// GAP-38: pods that tolerate a full disk, and critical ones, get their containers; so do pods whose
// specification is unknown.
func TestWhoGetsNoContainer(t *testing.T) {
	t.Parallel()
	now := time.Now()
	priority := engine.SystemCritical
	pods := []*kube.Pod{
		{UID: "1", Namespace: "shop", Name: "web"},
		{UID: "2", Namespace: "shop", Name: "tolerant", ToleratesDiskPressure: true},
		{UID: "3", Namespace: "shop", Name: "critical", Priority: &priority},
		{UID: "4", Namespace: "shop", Name: "file-node", Static: true},
	}
	full := pressure.State{At: now, Filesystems: []pressure.Filesystem{{Role: fsstats.NodeFS}, {Role: fsstats.ContainerFS, Short: true, Hard: true, Text: "1 of 10 Gi left"}}}
	soft := pressure.State{At: now, Filesystems: []pressure.Filesystem{{Role: fsstats.ContainerFS, Short: true}}}
	old := full
	old.At = now.Add(-admissionMaxAge - time.Second)
	for _, tc := range []struct {
		name     string
		picture  pressure.State
		pod      admission.Pod
		podsAge  time.Duration
		wantNone bool
	}{
		{"usual", full, admission.Pod{UID: "1", Namespace: "shop", Name: "web"}, 0, true},
		{"only soft", soft, admission.Pod{UID: "1", Namespace: "shop", Name: "web"}, 0, false},
		{"nothing is known of the disks", pressure.State{}, admission.Pod{UID: "1", Namespace: "shop", Name: "web"}, 0, false},
		{"the disks were seen long ago", old, admission.Pod{UID: "1", Namespace: "shop", Name: "web"}, 0, false},
		{"the pod was seen long ago", full, admission.Pod{UID: "1", Namespace: "shop", Name: "web"}, cluster.PodsMaxAge + time.Second, false},
		{"tolerates it", full, admission.Pod{UID: "2", Namespace: "shop", Name: "tolerant"}, 0, false},
		{"critical", full, admission.Pod{UID: "3", Namespace: "shop", Name: "critical"}, 0, false},
		{"static", full, admission.Pod{UID: "4", Namespace: "shop", Name: "file-node"}, 0, false},
		{"not known", full, admission.Pod{UID: "9", Namespace: "shop", Name: "web"}, 0, false},
		{"of another name", full, admission.Pod{UID: "1", Namespace: "shop", Name: "other"}, 0, false},
		{"no pod", full, admission.Pod{}, 0, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			view := kube.Merge(kube.Snapshot{Source: "test", AsOf: now.Add(-tc.podsAge), Pods: pods})
			got := noContainer(tc.picture, view, tc.pod, now)
			if (got != "") != tc.wantNone {
				t.Errorf("%q", got)
			}
			if tc.wantNone && got != "containerfs is full, so no container is made for pod shop/web until 0001-01-01T00:00:00Z at least, unless it tolerates node.kubernetes.io/disk-pressure: 1 of 10 Gi left" {
				t.Errorf("%q", got)
			}
		})
	}
}
