package evict

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// routineImagesEvery is how often [Loop.RunImages] lists and collects images while no threshold is met.
const routineImagesEvery = time.Minute

// ImageDisk is a disk of images that the kubelet does not watch.
type ImageDisk interface {
	// Unwatched says whether that is so now. It does not block.
	Unwatched() bool
	// Rules are the kubelet's.
	Rules() (garbage.ImagePolicy, []engine.Threshold, error)
}

// RunImages runs without [Loop.Run] or beside a passive one, until ctx ends. While the disk is unwatched it deletes the unused
// images that the kubelet would delete for it (IGC-14, IGC-20), and does nothing else. Those that are too
// old are left to the kubelet, which needs no disk for that. [Status.Uncollected] says why it fails.
func (l *Loop) RunImages(ctx context.Context, disk ImageDisk) {
	l.running.Store(true)
	defer l.running.Store(false)
	c := imageCollector{loop: l, disk: disk}
	for ok := true; ok; ok = wait.For(ctx, control.CollectPeriod, nil) {
		problem := ""
		if !c.allowed() {
			c.metSince, c.routineAt = nil, time.Time{}
		} else if err := c.collect(ctx, time.Now()); err != nil && ctx.Err() == nil && c.allowed() {
			problem = err.Error()
		}
		if problem != "" && l.Status().Uncollected == "" {
			l.Log.Warn("collecting images failed", zap.String("reason", problem))
		}
		l.update(func(s *Status) { s.Uncollected = problem })
	}
}

// imageCollector is the state of [Loop.RunImages].
type imageCollector struct {
	loop *Loop
	disk ImageDisk
	// metSince has the thresholds that are met, by their text.
	metSince map[string]time.Time
	// routineAt is when the last routine collection began, and routineErr how it ended.
	routineAt  time.Time
	routineErr error
}

func (c *imageCollector) allowed() bool { return c.loop.MayAct() == nil && c.disk.Unwatched() }

func (c *imageCollector) collect(ctx context.Context, now time.Time) error {
	policy, thresholds, err := c.disk.Rules()
	if err != nil {
		return err
	}
	summary, err := c.loop.Node.Poll()
	if err != nil {
		return err
	}
	seen, as := summary.Observe(), record.Collection{Name: string(engine.UnusedImages)}
	if signal, due := c.due(thresholds, seen, now); due {
		_, err := c.loop.collect(ctx, as, c.allowed, control.Target{Kind: engine.RemainingImages, Signal: signal, NeedBytes: garbage.Everything, Urgency: control.Pressure})
		return err
	}
	if now.Sub(c.routineAt) >= routineImagesEvery {
		// With ages counted from the future no image is too old, so that the first target only records which are in use.
		c.routineAt = now
		_, c.routineErr = c.loop.collect(ctx, as, c.allowed, control.RoutineTargets(policy, seen, now.Add(routineImagesEvery))[0]...)
	}
	return c.routineErr
}

// due is a signal of the disk whose threshold has been met for its grace period.
func (c *imageCollector) due(thresholds []engine.Threshold, seen engine.Observations, now time.Time) (signal engine.Signal, due bool) {
	met := map[string]time.Time{}
	for _, t := range thresholds {
		o, ok := seen[t.Signal]
		if !ok || t.Signal != engine.ImageFSAvailable && t.Signal != engine.ImageFSInodesFree || !t.Met(o) {
			continue
		}
		since, ok := c.metSince[t.String()]
		if !ok {
			since = now
		}
		if met[t.String()] = since; now.Sub(since) >= t.Grace {
			signal, due = t.Signal, true
		}
	}
	c.metSince = met
	return signal, due
}
