package evict

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/enginetest"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/node"
)

// loopNode is all the parts of a loop: a node that has unused images and pods on one disk of 100 GiB,
// with a threshold at 10 GiB. Its sizes are in GiB.
type loopNode struct {
	available    int64
	images, pods map[string]int64
	dryRun       bool
	// collectAbove is the percentage of the disk above which images are collected; 0 for never. A
	// collection plans all images, and needs only two GiB.
	collectAbove int
	leftovers    map[engine.Reclaim]time.Duration
	log          *zap.Logger

	observeError, planError, deleteError, evictError error
	// deleting, unless nil, is called before each deletion, which it may fail.
	deleting func(context.Context) error
	// holds keeps evicted pods on the node while it is set.
	holds bool
	// taken is what the pod "second" writes while another pod is evicted.
	taken   int64
	remains Remains

	t    *testing.T
	loop *Loop
	// stop ends the loop and waits for it.
	stop func()

	// mu guards all fields while the loop runs.
	mu sync.Mutex
	// done is what was deleted, evicted and awaited, and records is what was reported as news.
	done    []string
	records []record.Record
	saved   []byte
}

// play runs a loop on the node together with a story, in virtual time.
func (n *loopNode) play(t *testing.T, story func()) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n.t = t
		n.start()
		defer func() { n.stop() }()
		story()
	})
}

func (n *loopNode) newLoop() *Loop {
	pause := NewPause("", nil, zap.NewNop())
	pause.state.Starting = false
	return NewLoop(Parts{
		Settings: control.Settings{Decider: "cleave", DryRun: n.dryRun, Evict: true},
		Node:     n, Reclaimer: n, Evictor: n, Memory: n, Pause: pause, Leftovers: n.leftovers, Log: cmp.Or(n.log, zap.NewNop()),
		Report: func(r control.Report) {
			if r.News {
				n.with(func() { n.records = append(n.records, r.Record) })
			}
		},
	})
}

// start starts a new loop, and lets it make its first pass.
func (n *loopNode) start() {
	ctx, cancel := context.WithCancel(n.t.Context())
	var running sync.WaitGroup
	n.loop, n.stop = n.newLoop(), func() { cancel(); running.Wait() }
	running.Go(func() { n.loop.Run(ctx) })
	synctest.Wait()
}

func (n *loopNode) with(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

func (n *loopNode) pause(on bool) {
	n.loop.Pause.update(func(s *PauseState) { *s = s.Set(on, time.Now()) })
}

// after lets time pass, and then checks all that was done so far.
func (n *loopNode) after(d time.Duration, want ...string) {
	n.t.Helper()
	time.Sleep(d) //nolint:forbidigo // in synctest
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Equal(n.done, want) {
		n.t.Errorf("done %q, want %q", n.done, want)
	}
}

// is checks the outcome of the last pass, that no eviction has failed, and which are in progress.
func (n *loopNode) is(want engine.Outcome, leaving ...string) {
	n.t.Helper()
	if s := n.loop.Status(); s.Pass.Decision.Outcome != want || !slices.Equal(s.Leaving, leaving) || s.Counts.EvictionsFailed > 0 {
		n.t.Errorf("%s with %q leaving, want %s with %q; counted %+v", s.Pass.Decision.Outcome, s.Leaving, want, leaving, s.Counts)
	}
}

func (n *loopNode) Poll() (*engine.Summary, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	fs := &engine.FSStats{Time: time.Now(), AvailableBytes: new(uint64(n.available << 30)), CapacityBytes: new(uint64(100 << 30))}
	return &engine.Summary{NodeFS: fs, ImageFS: fs, ContainerFS: fs}, nil
}

func (n *loopNode) Observe() (o node.Observation) {
	summary, err := n.Poll()
	n.mu.Lock()
	defer n.mu.Unlock()
	if o.Err = cmp.Or(err, n.observeError); o.Err != nil {
		return o
	}
	o.Input = engine.Input{Now: time.Now(), Layout: &engine.Detected{}, Summary: summary, Unattributed: enginetest.Attributed()}
	for uid, size := range n.pods {
		used := &engine.FSStats{Time: time.Now(), UsedBytes: new(uint64(size << 30))}
		o.Input.Pods = append(o.Input.Pods, engine.Pod{UID: uid, Namespace: "shop", Name: uid, Containers: []engine.Container{{Name: "c"}}})
		summary.Pods = append(summary.Pods, engine.PodStats{UID: uid, Containers: []engine.ContainerStats{{Name: "c", RootFS: used}}, EphemeralStorage: used})
	}
	at := engine.Threshold{Signal: engine.NodeFSAvailable, Value: engine.Value{Quantity: resource.NewQuantity(10<<30, resource.BinarySI)}}
	o.Config = engine.Config{Thresholds: []engine.Threshold{at}, TransitionPeriod: 5 * time.Minute, Options: engine.Cleave()}
	o.Config.Options.Forecast = false
	o.Images = garbage.ImagePolicy{HighPercent: cmp.Or(n.collectAbove, 100)}
	return o
}

// Plan picks images by name. They are also what a kind of leftovers finds.
func (n *loopNode) Plan(_ context.Context, t control.Target) (record.Step, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if t.Kind == engine.RemainingImages {
		t.Kind = engine.UnusedImages
	}
	step := record.Step{Kind: t.Kind}
	switch {
	case n.leftovers[t.Kind] > 0:
		t.NeedBytes = garbage.Everything
	case t.Kind != engine.UnusedImages || t.ByAge != nil:
		return record.Step{}, nil
	case t.Urgency == control.Routine:
		step.Images, t.NeedBytes = &record.ImageChoice{NeedBytes: 2 << 30}, garbage.Everything
	}
	for _, id := range slices.Sorted(maps.Keys(n.images)) {
		if t.NeedBytes > 0 {
			step.Items = append(step.Items, record.Item{ID: id, Rule: "GAP-25", ExpectedBytes: new(n.images[id] << 30)})
			t.NeedBytes -= n.images[id] << 30
		}
	}
	return step, n.planError
}

func (n *loopNode) Run(ctx context.Context, _ control.Target, step record.Step) (record.Step, error) {
	if n.deleting != nil {
		if err := n.deleting(ctx); err != nil {
			return step, err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.deleteError != nil {
		return step, n.deleteError
	}
	for i, item := range step.Items {
		step.Items[i].ActualBytes, step.Items[i].Note = new(n.images[item.ID]<<30), "a note"
		n.available, n.done = n.available+n.images[item.ID], append(n.done, "image "+item.ID)
		delete(n.images, item.ID)
	}
	return step, nil
}

func (n *loopNode) Evict(ctx context.Context, e engine.Eviction, _ bool) (*int64, error) {
	return n.end(ctx, "pod ", e.UID)
}

// Await finds that the eviction of the pod "untouched" has not begun.
func (n *loopNode) Await(ctx context.Context, e engine.Eviction, _ bool) (*int64, error) {
	if e.UID == "untouched" {
		return nil, control.ErrNotEvicted
	}
	return n.end(ctx, "await ", e.UID)
}

func (n *loopNode) end(ctx context.Context, how, uid string) (*int64, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for n.done = append(n.done, how+uid); n.holds && ctx.Err() == nil; n.mu.Lock() {
		n.mu.Unlock()
		time.Sleep(control.PollPeriod) //nolint:forbidigo // in synctest
	}
	if err := cmp.Or(ctx.Err(), n.evictError); err != nil {
		return nil, err
	}
	gained := n.pods[uid] - n.taken
	if n.available += gained; n.taken > 0 {
		n.pods["second"] += n.taken
	}
	delete(n.pods, uid)
	n.taken = 0
	return new(gained << 30), nil
}

func (n *loopNode) Remains(context.Context, engine.Eviction) Remains { return n.remains }

// Restore returns what was kept, or else a history in which the pods have filled the disk.
func (n *loopNode) Restore() (s control.Saved) {
	if n.saved != nil {
		if err := json.Unmarshal(n.saved, &s); err != nil {
			n.t.Error(err)
		}
	} else if o := n.Observe(); o.Err == nil {
		s.State = enginetest.Filled(o.Config, o.Input)
	}
	return s
}

func (n *loopNode) Keep(s control.Saved) {
	text, err := json.Marshal(s)
	if n.with(func() { n.saved = text }); err != nil {
		n.t.Error(err)
	}
}
