// Package limits keeps containers' writable layers under their limits: it compares the wanted
// limits with those that the snapshotter reports, and has the snapshotter set those that differ.
// The wanted ones are those of the pods, or one for all.
//
// It compares the present state and remembers no earlier action: after a restart of any part, a
// lost call or a changed configuration the next check corrects the limits.
package limits

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/snapshot/split"
)

// Container is a container that may have a limit.
type Container struct {
	// ID is the container's ID, which is also the name of its snapshot.
	ID string
	// Name is its name in the pod; the following fields identify the pod.
	Name                          string
	PodUID, PodName, PodNamespace string
}

// Source returns how many bytes a container's writable layer may take, 0 for no limit. It returns
// false while that is unknown: then nothing is changed. Pods' own limits are one source. It must
// not block.
type Source interface {
	WritableLayer(c Container) (bytes uint64, known bool)
}

// Same is the Source that gives each container the same limit.
type Same uint64

var _ Source = Same(0)

// WritableLayer implements [Source].
func (s Same) WritableLayer(Container) (uint64, bool) { return uint64(s), true }

// Layers is the snapshotter's interface for writable layers.
type Layers interface {
	// Limits lists the layers that have a limit.
	Limits(ctx context.Context) ([]split.LayerLimit, error)
	// SetLimit sets a limit, or returns why it can't.
	SetLimit(ctx context.Context, r snapshotter.LimitRequest) (snapshotter.LimitAnswer, error)
}

const (
	// period is how often all containers are checked without a reason.
	period = time.Minute
	// gap is the shortest time between the starts of two checks, however many containers are
	// created.
	gap = 200 * time.Millisecond
	// firstRetry and lastRetry are the pauses after checks that failed.
	firstRetry = time.Second
	lastRetry  = time.Minute
	// lookLimit bounds a check.
	lookLimit = 30 * time.Second
	// roundBytes is by how much the kernel may round up a limit: the largest block of a filesystem.
	roundBytes = 64 << 10
)

// Options are the parts of a Controller; all are required.
type Options struct {
	// Containers lists the runtime's containers, without sandboxes.
	Containers func(ctx context.Context) ([]Container, error)
	Layers     Layers
	// Namespace is the containers' containerd namespace.
	Namespace string
	// Source returns the present limits; it is called once per check, and must not block.
	Source func() Source
	Log    *zap.Logger
}

// Controller sets limits.
type Controller struct {
	opt  Options
	wake chan struct{}

	mu     sync.Mutex
	status Status // guarded by mu
}

// Status is the state of the limits after the last check.
type Status struct {
	// At is the end of the last successful check, zero before the first.
	At time.Time `json:"at,omitzero"`
	// Limited counts containers whose layer has its wanted limit; Without those that should have
	// one and can't, because the layer was created without a project ID or is on another
	// snapshotter.
	Limited int `json:"limited"`
	Without int `json:"without"`
	// Set counts limits that were set or removed since the start.
	Set int `json:"set"`
	// Problem is why limits may not be as wanted, empty if they are.
	Problem string `json:"problem,omitempty"`
}

// New returns a Controller, which does nothing before Run.
func New(opt Options) *Controller { return &Controller{opt: opt, wake: make(chan struct{}, 1)} }

// Status returns the state of the limits.
func (k *Controller) Status() Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.status
}

// Created is called when a container was created. As an interceptor of the proxy it ignores the
// answer and leaves it unchanged.
func (k *Controller) Created(context.Context, []byte) ([]byte, error) {
	wait.Wake(k.wake) // one check is enough for all of them
	return nil, nil
}

// Run keeps limits until ctx ends.
func (k *Controller) Run(ctx context.Context) {
	retry := firstRetry
	for {
		began := time.Now()
		err := k.lookSafely(ctx)
		if ctx.Err() != nil {
			return
		}
		pause := period
		if err != nil {
			pause, retry = retry, min(2*retry, lastRetry)
		} else {
			retry = firstRetry
		}
		k.note(err)
		if !wait.For(ctx, gap-time.Since(began), nil) || !wait.For(ctx, pause, k.wake) {
			return
		}
	}
}

// note stores why limits are not as wanted, nil if they are, and logs it if it is new.
func (k *Controller) note(err error) {
	problem := ""
	if err != nil {
		problem = err.Error()
	}
	k.mu.Lock()
	changed := k.status.Problem != problem
	k.status.Problem = problem
	k.mu.Unlock()
	switch {
	case changed && problem != "":
		k.opt.Log.Warn("writable layers may not have their limits", zap.String("problem", problem))
	case changed:
		k.opt.Log.Info("writable layers have their limits again")
	}
}

// lookSafely turns a panic into an error: this must not take the proxy down.
func (k *Controller) lookSafely(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("setting limits panicked, report this as a bug of cleave: %v", r)
		}
	}()
	return k.look(ctx)
}

// look compares all limits once and sets those that differ.
func (k *Controller) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	containers, err := k.opt.Containers(ctx)
	if err != nil {
		return fmt.Errorf("list the containers that may have a limit: %w", err)
	}
	accounts, err := k.opt.Layers.Limits(ctx)
	if err != nil {
		return err
	}
	p := planned(containers, accounts, k.opt.Namespace, k.opt.Source())
	var errs []error
	for _, c := range p.changes {
		answer, err := k.opt.Layers.SetLimit(ctx, snapshotter.LimitRequest{Namespace: k.opt.Namespace, Snapshot: c.id, Bytes: c.bytes})
		switch {
		case err != nil:
			errs = append(errs, err)
			if ctx.Err() != nil {
				return errors.Join(errs...)
			}
		case answer.Limit != nil:
			k.opt.Log.Info("a writable layer's limit is set", zap.String("container_id", c.id), zap.Uint64("bytes", answer.Limit.LimitBytes))
			k.mu.Lock()
			k.status.Set++
			k.mu.Unlock()
			if c.bytes > 0 {
				p.limited++
			}
		case answer.Refused != "":
			errs = append(errs, errors.New(answer.Refused))
			p.without++
		}
	}
	k.mu.Lock()
	k.status.At, k.status.Limited, k.status.Without = time.Now(), p.limited, p.without
	k.mu.Unlock()
	return summary(errs)
}

// summary returns the first of many errors.
func summary(errs []error) error {
	if len(errs) < 2 {
		return errors.Join(errs...)
	}
	return fmt.Errorf("%w; and %d more", errs[0], len(errs)-1)
}

// change is a limit that differs.
type change struct {
	id    string
	bytes uint64
}

// plan is what a check has to do.
type plan struct {
	changes []change
	// limited counts containers that have their wanted limit, without those whose layers can't have
	// one.
	limited, without int
}

// planned compares. A name may have several accounts, of snapshots that are not cleaned up yet: if
// one differs, the limit is set again, on the newest.
func planned(containers []Container, accounts []split.LayerLimit, namespace string, source Source) plan {
	has := map[string][]split.LayerLimit{}
	for _, a := range accounts {
		if a.Namespace == namespace {
			has[a.Name] = append(has[a.Name], a)
		}
	}
	var p plan
	for _, c := range containers {
		want, known := source.WritableLayer(c)
		now, ok := has[c.ID]
		switch {
		case !known:
		case !ok && want > 0:
			p.without++
		case !ok:
		case slices.ContainsFunc(now, func(l split.LayerLimit) bool { return !meets(l.LimitBytes, split.Tighter(want, l.MaxBytes)) }):
			p.changes = append(p.changes, change{c.ID, want})
		case want > 0:
			p.limited++
		}
	}
	slices.SortFunc(p.changes, func(a, b change) int { return cmp.Compare(a.id, b.id) })
	return p
}

// meets says whether a limit is the wanted one, allowing for the kernel's rounding.
func meets(limit, want uint64) bool {
	if want == 0 || limit == 0 {
		return limit == want
	}
	return limit >= want && limit-want < roundBytes
}
