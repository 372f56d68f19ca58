package kube

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/enginetest"
	"github.com/cleave-cri/cleave/engine/record"
	agentevict "github.com/cleave-cri/cleave/internal/evict"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/evict"
)

// recreates acts as a controller: while none of its pods stays on the node, it creates one. made
// returns the UIDs of all its pods.
func (c *cluster) recreates(t *testing.T, node string) (made func() []string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var mu sync.Mutex
	var uids []string
	done := make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for {
			if uid, _ := recreate(ctx, c.admin, node); uid != "" { //nolint:errcheck // a pod counts even if its status was not set
				mu.Lock()
				uids = append(uids, uid)
				mu.Unlock()
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
		}
	}()
	t.Cleanup(func() { cancel(); <-done })
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(uids)
	}
}

// recreate creates a pod if there is none that stays; after an error it is tried again the next
// time.
func recreate(ctx context.Context, admin kubernetes.Interface, node string) (uid string, _ error) {
	list, err := admin.CoreV1().Pods("default").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
	if err != nil || slices.ContainsFunc(list.Items, func(p corev1.Pod) bool { return p.DeletionTimestamp == nil }) {
		return "", err
	}
	yes := true
	pod, err := admin.CoreV1().Pods("default").Create(ctx, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "web-", OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "web", UID: "web", Controller: &yes}}},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "main", Image: "none"}}},
	}, metav1.CreateOptions{})
	if err != nil {
		return "", err
	}
	pod.Status.Phase = corev1.PodRunning
	_, err = admin.CoreV1().Pods("default").UpdateStatus(ctx, pod, metav1.UpdateOptions{})
	return string(pod.UID), err
}

// filled is a node on which each pod of the API server fills the disk to below its threshold, and
// nothing else does.
type filled struct {
	source  *kube.Watch
	evictor *evict.Evictor
	// maxAge is how old the known pods may be.
	maxAge atomic.Int64
	// perHour is how many pods may be evicted in an hour.
	perHour int

	mu      sync.Mutex
	records []record.Record // guarded by mu; of all passes
}

const gib = int64(1) << 30

func (f *filled) figures(pods int) *engine.FSStats {
	available, size := uint64(max(0, 11*gib-2*gib*int64(pods))), uint64(100*gib)
	return &engine.FSStats{Time: time.Now(), AvailableBytes: &available, CapacityBytes: &size}
}

func (f *filled) Observe() (o nodestate.Observation) {
	view := kube.Merge(f.source.Pods())
	pods, _ := nodestate.Pods(view, time.Now(), time.Duration(f.maxAge.Load()))
	fs := f.figures(len(view.All()))
	in := engine.Input{Now: time.Now(), Layout: &engine.Detected{}, Summary: &engine.Summary{NodeFS: fs, ImageFS: fs, ContainerFS: fs}, Pods: pods, Unattributed: enginetest.Attributed()}
	for _, p := range pods {
		used := uint64(2 * gib)
		layer := &engine.FSStats{Time: time.Now(), UsedBytes: &used}
		in.Summary.Pods = append(in.Summary.Pods, engine.PodStats{UID: p.UID, Containers: []engine.ContainerStats{{Name: "main", RootFS: layer}}, EphemeralStorage: layer})
	}
	o.Input, o.Config = in, engine.Config{
		Thresholds: []engine.Threshold{{Signal: engine.NodeFSAvailable, Value: engine.Value{Quantity: resource.NewQuantity(10*gib, resource.BinarySI)}}},
		Options:    engine.Cleave(), PerHour: f.perHour, FreedWait: time.Second,
	}
	return o
}

func (f *filled) Poll() (*engine.Summary, error) { return f.Observe().Input.Summary, nil }

func (f *filled) report(r control.Report) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r.Main {
		f.records = append(f.records, r.Record)
	}
}

func (f *filled) seen() []record.Record {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.records)
}

func (f *filled) Evict(ctx context.Context, e engine.Eviction, hard bool) (*int64, error) {
	known, ok := kube.Merge(f.source.Pods()).Pod(e.UID, e.Namespace, e.Name)
	if !ok {
		return nil, control.ErrGone
	}
	_, err := f.evictor.Evict(ctx, evict.Order{Pod: *known.Pod, Hard: hard})
	if errors.Is(err, evict.ErrNotThis) {
		err = fmt.Errorf("%w: %w", control.ErrGone, err)
	}
	return nil, err
}

// Await has nothing to wait for: there is no earlier process.
func (f *filled) Await(context.Context, engine.Eviction, bool) (*int64, error) {
	return nil, control.ErrNotEvicted
}

// The node has nothing to reclaim, no files of pods and no state folder.
func (f *filled) Plan(context.Context, control.Target) (record.Step, error) {
	return record.Step{}, nil
}
func (f *filled) Run(_ context.Context, _ control.Target, s record.Step) (record.Step, error) {
	return s, nil
}
func (f *filled) Remains(context.Context, engine.Eviction) agentevict.Remains { return nil }
func (f *filled) Keep(control.Saved)                                          {}

// Restore gives the loop a history in which the disk had no pod: without one it evicts none.
func (f *filled) Restore() control.Saved {
	empty := engine.GrowthSample{At: time.Now().Add(-30 * time.Minute), AvailableBytes: 11 * gib}
	return control.Saved{State: engine.State{Growth: map[engine.Signal][]engine.GrowthSample{engine.NodeFSAvailable: {empty}}}}
}

// newLoop evicts on such a node, at most perHour pods in an hour.
func (f *filled) newLoop(perHour int) *agentevict.Loop {
	f.perHour = perHour
	return agentevict.NewLoop(agentevict.Parts{
		Settings: control.Settings{Decider: "test", Evict: true}, Node: f, Reclaimer: f, Evictor: f, Memory: f, Pause: &agentevict.Pause{}, Report: f.report, Log: zap.NewNop(),
	})
}

// testStorm is T26: a controller recreates each evicted pod at once. After as many evictions as a
// node is allowed in an hour the next pod stays, and the decision says why.
func (c *cluster) testStorm(t *testing.T) {
	t.Parallel()
	const node, most = "storm-node", 4
	client := c.full(t, node)
	c.ends(t, node)
	made := c.recreates(t, node)
	source, stop := watching(t, client)
	defer stop()
	f := &filled{source: source, evictor: evict.New(client, evict.Options{})}
	f.maxAge.Store(int64(time.Minute))
	k := f.newLoop(most)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { k.Run(ctx) })
	defer func() { cancel(); running.Wait() }()
	barred := func(r record.Record) bool { return r.Decision.NoVictim == "BreakStorms" }
	eventually(t, "the breaker trips and stays so", func(context.Context) error {
		var after int
		for _, r := range f.seen() {
			if barred(r) && r.Decision.Barred[0].Why == engine.PerHour {
				after++
			}
		}
		if after < 4 || len(made()) <= most { // the loop may see a pod before its controller has the answer
			return fmt.Errorf("%d passes say so; %d pods were made; %+v", after, len(made()), k.Status())
		}
		return nil
	})
	evicted := map[string]bool{} // while the watch lags, a pod that is gone is chosen again
	for _, r := range f.seen() {
		for _, e := range r.Evicted {
			evicted[e.UID] = true
		}
		if barred(r) && len(evicted) == most {
			b := r.Decision.Barred[0]
			if b.Owner != "ReplicaSet default/web" || b.Went != most || b.Until.Sub(r.Input.Now) < 50*time.Minute {
				t.Errorf("it says %+v", b)
			}
		}
	}
	// Its replacement is made while the last evicted pod is still terminating.
	eventually(t, "only the last pod is left", func(ctx context.Context) error {
		uids := made()
		if len(evicted) != most || len(uids) != most+1 {
			t.Fatalf("%d were evicted and %d made", len(evicted), len(uids))
		}
		list, err := c.admin.CoreV1().Pods("default").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + node})
		if err == nil && (len(list.Items) != 1 || string(list.Items[0].UID) != uids[most] || list.Items[0].DeletionTimestamp != nil) {
			err = fmt.Errorf("left are %+v", list.Items)
		}
		return err
	})
}
