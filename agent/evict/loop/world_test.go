package loop

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

// world is a node with one disk that has unused images and pods.
type world struct {
	mu        sync.Mutex
	available int64
	images    map[string]int64 // what each frees
	pods      map[string]int64 // what each uses
	calls     []string         // what was deleted and ended
	records   []record.Record
	passes    []time.Time
	lookError error
	planError error
	runError  error
	// eats is how much is written after each deletion, pause how long an item of a collection
	// takes.
	eats    int64
	pause   time.Duration
	evicted time.Time // the time of the last eviction
	// holds keeps evicted pods on the node until stays is closed.
	holds      bool
	stays      chan struct{}
	evictError error
	// awaited are the pods that an earlier loop has evicted.
	awaited []string
	// taken is what the pod "second" writes while another pod is evicted.
	taken int64
	// slow is how long it takes to delete images; meanwhile the pods swap their usage.
	slow time.Duration
	// hard says for each eviction whether it was for a hard threshold.
	hard []bool
	// wanted is the last request to delete images.
	wanted Want
}

func (w *world) with(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) done() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.calls)
}

func (w *world) observe() engine.Observations {
	return engine.Observations{engine.NodeFSAvailable: {Available: w.available, Capacity: capacity, Time: time.Now()}}
}

func (w *world) look(context.Context) (engine.Input, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.passes = append(w.passes, time.Now())
	if w.lookError != nil {
		return engine.Input{}, w.lookError
	}
	unsigned := func(v int64) *uint64 { u := uint64(v); return &u }
	fs := &engine.FSStats{Time: time.Now(), AvailableBytes: unsigned(w.available), CapacityBytes: unsigned(capacity), UsedBytes: unsigned(capacity - w.available)}
	in := engine.Input{Now: time.Now(), Layout: &engine.Detected{}, Summary: &engine.Summary{NodeFS: fs, ImageFS: fs, ContainerFS: fs}}
	for uid, bytes := range w.pods {
		in.Pods = append(in.Pods, engine.Pod{UID: uid, Namespace: "shop", Name: uid, Containers: []engine.Container{{Name: "c"}}})
		used := &engine.FSStats{Time: time.Now(), UsedBytes: unsigned(bytes)}
		in.Summary.Pods = append(in.Summary.Pods, engine.PodStats{UID: uid, Containers: []engine.ContainerStats{{Name: "c", RootFS: used}}, EphemeralStorage: used})
	}
	return in, nil
}

func (w *world) glance(context.Context) (engine.Observations, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.observe(), nil
}

func setup(engine.Input) (Setup, error) {
	options := engine.Cleave()
	options.Forecast = false // these tests are about the present state, not about forecasts
	return Setup{Config: engine.Config{
		Thresholds:       []engine.Threshold{{Signal: engine.NodeFSAvailable, Value: engine.Value{Quantity: resource.NewQuantity(short, resource.BinarySI)}}},
		TransitionPeriod: 5 * time.Minute, Options: options,
	}}, nil
}

// images is the reclaim of the world's images.
type images struct{ *world }

func (i images) Plan(_ context.Context, want Want) (record.Step, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	step := record.Step{Kind: engine.UnusedImages}
	if i.planError != nil {
		return step, i.planError
	}
	left := want.NeedBytes
	for _, id := range slices.Sorted(keys(i.images)) {
		if left <= 0 {
			break
		}
		bytes := i.images[id]
		step.Items = append(step.Items, record.Item{ID: id, Rule: "GAP-25", ExpectedBytes: &bytes})
		if left != garbage.Everything {
			left -= bytes
		}
	}
	return step, nil
}

func (i images) Run(_ context.Context, want Want, step record.Step) (record.Step, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.wanted = want
	if i.runError != nil {
		return step, i.runError
	}
	if i.slow > 0 {
		i.mu.Unlock()
		time.Sleep(i.slow) //nolint:forbidigo // in synctest
		i.mu.Lock()
		i.pods["modest"], i.pods["greedy"] = i.pods["greedy"], i.pods["modest"]
	}
	for n := range step.Items {
		bytes := i.images[step.Items[n].ID]
		delete(i.images, step.Items[n].ID)
		i.available += bytes - i.eats
		i.calls = append(i.calls, "image "+step.Items[n].ID)
		step.Items[n].ActualBytes = &bytes
	}
	return step, nil
}

func keys[V any](m map[string]V) func(func(string) bool) {
	return func(yield func(string) bool) {
		for k := range m {
			if !yield(k) {
				return
			}
		}
	}
}

// nothing is a reclaimer that finds nothing.
type nothing struct{ kind engine.Reclaim }

func (n nothing) Plan(context.Context, Want) (record.Step, error) {
	return record.Step{Kind: n.kind}, nil
}

func (n nothing) Run(_ context.Context, _ Want, s record.Step) (record.Step, error) { return s, nil }

func (w *world) Evict(ctx context.Context, e engine.Eviction, hard bool) (*int64, error) {
	w.with(func() { w.evicted = time.Now() })
	w.with(func() { w.calls, w.hard = append(w.calls, "pod "+e.UID), append(w.hard, hard) })
	if w.holds {
		select {
		case <-w.stays:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.evictError != nil {
		return nil, w.evictError
	}
	gained := w.pods[e.UID] - w.taken
	w.available += gained
	if w.taken > 0 {
		w.pods["second"] += w.taken
	}
	delete(w.pods, e.UID)
	return &gained, nil
}

// Await is for pods that an earlier loop has evicted: "untold" was not.
func (w *world) Await(ctx context.Context, e engine.Eviction, hard bool) (*int64, error) {
	if e.UID == "untold" {
		return nil, ErrNotTold
	}
	w.with(func() { w.awaited = append(w.awaited, e.UID) })
	select {
	case <-w.stays:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	gained := w.pods[e.UID]
	w.available += gained
	delete(w.pods, e.UID)
	return &gained, nil
}

func (w *world) parts() Parts {
	return Parts{
		Decider: "cleave", Look: w.look, Glance: w.glance, Config: setup, Evictor: w, Log: zap.NewNop(),
		Reclaimers: map[engine.Reclaim]Reclaimer{
			engine.UnusedImages: images{w}, engine.DeadContainers: nothing{engine.DeadContainers}, engine.OldLogs: nothing{engine.OldLogs},
		},
		Record:  func(r record.Record, _ bool) { w.with(func() { w.records = append(w.records, r) }) },
		Restore: func() Carried { return Carried{State: engine.State{Growth: seenForLong()}} },
	}
}

// seenForLong is growth that shows only that the node has long been watched: a loop that has just
// started evicts no pod.
func seenForLong() map[engine.Signal][]engine.GrowthSample {
	long := []engine.GrowthSample{{At: time.Date(1999, time.December, 31, 0, 0, 0, 0, time.UTC)}}
	return map[engine.Signal][]engine.GrowthSample{engine.NodeFSInodesFree: long, engine.ImageFSInodesFree: long}
}

// run runs a loop in a world together with f, in virtual time.
func run(t *testing.T, w *world, p Parts, f func(t *testing.T, k *Loop)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w.stays = make(chan struct{}) // has to be made in the bubble
		ctx, stop := context.WithCancel(t.Context())
		k := New(p)
		ended := make(chan struct{})
		go func() { defer close(ended); k.Run(ctx) }()
		f(t, k)
		stop()
		<-ended
	})
}

func equal(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s: %q, want %q", what, got, want)
	}
}
