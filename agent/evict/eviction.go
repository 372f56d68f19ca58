package evict

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.uber.org/zap"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/evict/loop"
	"github.com/cleave-cri/cleave/agent/evict/standalone"
	"github.com/cleave-cri/cleave/agent/kubeletapi"
	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/evict"
	"github.com/cleave-cri/cleave/kube/report"
)

// Evict implements [loop.Evictor].
func (d *Evictor) Evict(ctx context.Context, e engine.Eviction, hard bool) (gainedBytes *int64, _ error) {
	d.keepLogs(ctx, e)
	if d.cfg.Reclaim.EvictBy == config.EvictStandalone {
		err := d.standalone.Evict(ctx, e, hard)
		if errors.Is(err, standalone.ErrGone) {
			err = fmt.Errorf("%w: %w", loop.ErrGone, err)
		}
		return nil, err
	}
	c, s := d.cluster.Load(), d.kubelet.Load()
	if c == nil || s == nil {
		return nil, errors.New("evict a pod: no API server configured")
	}
	if !kubeletapi.Runs(s) {
		// The API server would mark one pod after the other as deleted, and none would end.
		return nil, fmt.Errorf("evict %s/%s: the kubelet (process %d) does not run, and only it ends pods", e.Namespace, e.Name, s.PID)
	}
	known, ok := c.view().Pod(e.UID, e.Namespace, e.Name)
	if !ok {
		// It was ranked a moment ago.
		return nil, fmt.Errorf("evict %s/%s: %w: the API server knows no pod with UID %s any more", e.Namespace, e.Name, loop.ErrGone, e.UID)
	}
	on := report.Pod(e.Namespace, e.Name, e.UID)
	note := evictionNote(e, d.verdict, d.usage(ctx, e))
	d.sendEvent(report.Event{Reason: report.Evicting, Warning: true, On: on, Note: note})
	evictor := evict.New(c.client, evict.Options{Bytes: d.bytesBack(engine.Signal(e.Cause)), Runtime: d.runtime, Accepted: func() {
		for _, event := range evictedEvents(known.Pod, engine.Signal(e.Cause).Resource(), c.client.Node(), note) {
			d.sendEvent(event)
		}
	}})
	outcome, err := evictor.Evict(ctx, evict.Order{Pod: *known.Pod, Hard: hard, MaxGraceSeconds: s.EvictionMaxPodGraceSeconds.Value, Message: note})
	if errors.Is(err, evict.ErrBudget) || errors.Is(err, evict.ErrGrace) {
		d.sendEvent(report.Event{Reason: report.EvictionRefused, Warning: true, On: on, Note: err.Error()})
	}
	if errors.Is(err, evict.ErrNotThis) {
		err = fmt.Errorf("%w: %w", loop.ErrGone, err)
	}
	return d.ended(e, outcome, err)
}

// usage says where a pod that is about to be evicted has its data on the short filesystem.
func (d *Evictor) usage(ctx context.Context, e engine.Eviction) string {
	signal := engine.Signal(e.Cause)
	f, err := d.free(roleOf(signal))
	if err != nil || d.podUsage == nil {
		return ""
	}
	return d.podUsage(ctx, e.UID, f.Device, signal.Resource() == engine.Inodes)
}

// ended logs and reports the outcome of an eviction.
func (d *Evictor) ended(e engine.Eviction, outcome evict.Outcome, err error) (gainedBytes *int64, _ error) {
	if err == nil {
		d.log.Info("pod evicted", zap.String("pod", e.Namespace+"/"+e.Name), zap.Any("outcome", outcome))
	}
	if r := outcome.Released; r != nil && r.Measured {
		gained := toInt64(r.Bytes)
		gainedBytes = &gained
	}
	return gainedBytes, err
}

// awaitCluster is how long an eviction from before the start waits for the API server to be known.
const awaitCluster = time.Minute

// Await implements [loop.Evictor].
func (d *Evictor) Await(ctx context.Context, e engine.Eviction, hard bool) (gainedBytes *int64, _ error) {
	if d.cfg.Reclaim.EvictBy == config.EvictStandalone {
		return nil, loop.ErrNotTold // only cleave ends such a pod, and it decides that anew
	}
	limit := time.Now().Add(awaitCluster)
	for d.cluster.Load() == nil {
		if time.Now().After(limit) || !wait.For(ctx, takeOverEvery, nil) {
			return nil, fmt.Errorf("wait for %s/%s: no API server configured", e.Namespace, e.Name)
		}
	}
	order := evict.Order{Pod: kube.Pod{UID: e.UID, APIUID: e.UID, Namespace: e.Namespace, Name: e.Name, GraceSeconds: &e.GraceSeconds}, Hard: hard, MaxGraceSeconds: math.MaxInt32}
	outcome, err := evict.New(d.cluster.Load().client, evict.Options{Bytes: d.bytesBack(engine.Signal(e.Cause)), Runtime: d.runtime}).Await(ctx, order)
	if errors.Is(err, evict.ErrNotTold) {
		err = fmt.Errorf("%w: %w", loop.ErrNotTold, err)
	}
	return d.ended(e, outcome, err)
}

// bytesBack measures the space that a pod's eviction frees on the filesystem of a signal, nil if
// nothing is known of that now.
func (d *Evictor) bytesBack(signal engine.Signal) evict.Bytes {
	before, err := d.free(roleOf(signal))
	if err != nil {
		return nil
	}
	return bytesBack{runtime: d.standalone.Runtime, before: before.AvailableBytes, available: func() (uint64, error) {
		f, err := d.free(roleOf(signal))
		return f.AvailableBytes, err
	}}
}

const (
	// bytesWait is how long the removal of an evicted pod's containers may take. The kubelet
	// removes them as soon as it sees that the pod is deleted; a late removal does not make the
	// eviction a failure.
	bytesWait = 10 * time.Second
	// bytesEvery is how often the runtime is polled meanwhile.
	bytesEvery = 250 * time.Millisecond
)

// bytesBack waits until the runtime has no container of a pod any more, and reports how much
// available space the filesystem has gained.
type bytesBack struct {
	runtime runtimeapi.RuntimeServiceClient
	// available returns the space available on the filesystem that the pod was evicted for; before
	// is the value when the eviction began.
	available func() (uint64, error)
	before    uint64
}

var _ evict.Bytes = bytesBack{}

// Await implements [evict.Bytes]. Writes and deletions by other processes are included. Containers
// that remain are no error, but then nothing is measured.
func (b bytesBack) Await(ctx context.Context, uid string) (evict.Released, error) {
	limit, cancel := context.WithTimeout(ctx, bytesWait)
	defer cancel()
	for {
		list, err := b.runtime.ListContainers(limit, containersOf(uid))
		if err == nil && len(list.GetContainers()) == 0 {
			break
		}
		timer := time.NewTimer(bytesEvery)
		select {
		case <-timer.C:
		case <-limit.Done():
			timer.Stop()
			if errors.Is(ctx.Err(), context.Canceled) {
				return evict.Released{}, ctx.Err()
			}
			return evict.Released{}, nil // also when the time for the whole eviction is up: the pod is gone
		}
	}
	now, err := b.available()
	if err != nil {
		return evict.Released{}, nil //nolint:nilerr // the pod is gone; only the freed space is unknown
	}
	return evict.Released{Bytes: now - min(b.before, now), Measured: true}, nil
}
