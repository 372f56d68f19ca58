package peaks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// sampleEvery is how often pods' usage is checked: as often as the figure of a writing pod can
	// change.
	sampleEvery = time.Second
	// saveEvery is how often peaks are saved, if there are new ones.
	saveEvery = 30 * time.Second
	// saveLimit is how long a handover waits for a disk that may hang.
	saveLimit = 5 * time.Second
)

// Watcher keeps a store up to date. It needs no API server: it reads the specs of pods only while they are watched anyway.
type Watcher struct {
	node     node.Live
	stateDir string
	log      *zap.Logger
	store    *Store
	// restored is closed after the first attempt to read the files.
	restored chan struct{}
}

// NewWatcher returns a Watcher that has to be run. Without a state folder it remembers only until it ends.
func NewWatcher(n node.Live, stateDir string, log *zap.Logger) *Watcher {
	return &Watcher{node: n, stateDir: stateDir, log: log, store: newStore(), restored: make(chan struct{})}
}

// Run records the peaks of pods' usage until ctx ends. It goes on in memory while the files can't be written.
func (w *Watcher) Run(ctx context.Context) {
	opened, logged := false, ""
	persist := func() {
		var err error
		if opened {
			err = w.store.Save()
		} else if w.stateDir != "" {
			err = w.store.Open(w.stateDir)
			if opened = err == nil; w.store.Note() != "" {
				w.log.Warn("saved peak usage of workloads lost", zap.String("reason", w.store.Note()))
			}
		}
		if err != nil && err.Error() != logged {
			w.log.Warn("saving the peak usage of workloads failed", zap.Error(err))
		}
		logged = fmt.Sprint(err)
	}
	persist()
	close(w.restored)
	for state, saved := w.node.State(), time.Now(); state.AwaitNext(ctx, sampleEvery); {
		state = w.node.State()
		if w.sample(state, state.KubePods); time.Since(saved) >= saveEvery {
			saved = time.Now()
			persist()
		}
	}
	if err := errors.Join(w.store.Save(), w.store.Close()); err != nil {
		w.log.Warn("saving the peak usage of workloads failed", zap.Error(err))
	}
}

func (w *Watcher) sample(state *node.State, view kube.View) {
	w.store.Add(uses(state.Pods, state.Workloads.Sandboxes, view), time.Now())
	w.store.noteEvictions(evicted(state.Pods, view))
}

// Current returns the store, with the present usage in it. w may be nil.
func (w *Watcher) Current(ctx context.Context) (*Store, error) {
	if w == nil {
		return nil, errors.New("peaks are recorded only while `cleave serve` runs")
	}
	if !wait.On(ctx, w.restored) {
		return nil, fmt.Errorf("read the peaks in %s: %w", w.stateDir, ctx.Err())
	}
	w.sample(w.node.State(), w.node.Pods())
	return w.store, nil
}

// Save saves the peaks for a process that starts while this one still runs.
func (w *Watcher) Save(ctx context.Context) error { return wait.Within(ctx, saveLimit, w.store.Save) }

// evicted returns the UIDs of the pods that were evicted for storage.
func evicted(pods []node.PodUsage, view kube.View) (uids []string) {
	for _, p := range pods {
		if known, ok := view.Pod(p.UID, p.Namespace, p.Name); ok && (known.Pod.Evicted || known.Pod.OverLimit || known.Pod.Marked) {
			uids = append(uids, p.UID)
		}
	}
	return uids
}

// uses combines pods' usage with their specifications, the newest pod last. Pods that are not measured are left out.
func uses(held []node.PodUsage, sandboxes []node.Sandbox, view kube.View) (out []Use) {
	sandboxOf := map[string]*node.Sandbox{}
	for i := range sandboxes {
		sandboxOf[sandboxes[i].UID] = &sandboxes[i]
	}
	created := map[string]time.Time{}
	for _, pod := range held {
		if pod.Kubelet == nil {
			continue
		}
		u := measured(pod)
		if s := sandboxOf[pod.UID]; s != nil {
			u.Workload, created[pod.UID] = s.Workload, s.CreatedAt
		}
		known, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
		if u.SpecUnknown = !ok || len(known.Pod.Faults) > 0; !u.SpecUnknown {
			u.Workload = cmp.Or(u.Workload, lasting(known.Pod.Owner, created[pod.UID]))
			spec := node.Pod(known.Pod, false)
			if requests(&spec) {
				request := spec.Request(engine.EphemeralStorage)
				u.RequestBytes = new(request.Value())
			}
			u.ExtraRequestBytes = extraRequest(&spec)
			if limit := spec.Limit(); limit != nil {
				u.LimitBytes = new(limit.Value())
			}
		}
		u.Workload = cmp.Or(u.Workload, "Pod "+pod.Namespace+"/"+pod.Name)
		out = append(out, u)
	}
	slices.SortStableFunc(out, func(a, b Use) int { return created[a.UID].Compare(created[b.UID]) })
	return out
}

// measured is the usage of a pod and its parts.
func measured(pod node.PodUsage) Use {
	u := Use{UID: pod.UID, Bytes: pod.Kubelet.Bytes, Containers: map[string]uint64{}, EmptyDirs: map[string]uint64{}}
	for _, c := range pod.Containers {
		if layer := c.Layer.Sum(); c.Running && layer != nil {
			u.Containers[c.Name] += layer.Bytes
			if logs := c.LogFiles.Sum(); logs != nil {
				u.Containers[c.Name] += logs.Bytes
				u.LogBytes += logs.Bytes
			}
		}
	}
	for _, dir := range pod.EmptyDirs() {
		if sum := (node.Ledger{dir}).Sum(); sum != nil {
			u.EmptyDirs[path.Base(dir.Key.Part)] = sum.Bytes
		}
	}
	return u
}

// extraRequest is the ephemeral storage that the pod's devices add to its request.
func extraRequest(p *engine.Pod) int64 {
	if p.Extra == nil || p.Extra.Requests.EphemeralStorage == nil {
		return 0
	}
	return p.Extra.Requests.EphemeralStorage.Value()
}

// requests says whether any container or device requests ephemeral storage.
func requests(p *engine.Pod) bool {
	if extraRequest(p) > 0 {
		return true
	}
	return slices.ContainsFunc(slices.Concat(p.Containers, p.InitContainers), func(c engine.Container) bool { return c.Requests.EphemeralStorage != nil })
}
