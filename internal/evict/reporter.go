package evict

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/evict/pressure"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
)

const (
	// reportEvery is how often conditions and the taint are refreshed when nothing changes.
	reportEvery = time.Minute
	// taintEvery is how often the taint is checked: others may change it.
	taintEvery = 5 * time.Minute
	// reportMaxAge is how old the result of a pass may be when it is reported: a pass that deletes
	// takes some minutes.
	reportMaxAge = 10 * time.Minute
	// reportGrace is how long shutdown waits until conditions and the taint are removed.
	reportGrace = 2 * time.Second
)

// Reporter reports the state of this node's disks to the cluster. Nothing waits for it.
type Reporter struct {
	events     eventWriter // nil if none are sent
	counters   func() report.EventCounters
	conditions conditions                               // updates them, or only removes those of an earlier process
	taint      func(ctx context.Context, on bool) error // likewise; nil for an identity without the right
	// keepConditions and keepTaint say which of the two are configured.
	keepConditions, keepTaint bool
	// allEvents says that kube.events is on. Otherwise only owners are told, of pods that were ended or fill a disk.
	allEvents bool
	log       *zap.Logger
	woken     chan struct{}

	disks atomic.Pointer[pressure.State] // nil before the first pass

	mu     sync.Mutex
	status ReportStatus // guarded by mu

	// Used by Run only.
	tainted   *bool // nil while unknown
	taintedAt time.Time
}

// eventWriter writes events to the cluster; report.Events does.
type eventWriter interface {
	Tell(report.Event)
	Run(ctx context.Context) error
}

// conditions writes conditions of the node; report.Conditions implements it.
type conditions interface {
	Set(ctx context.Context, f report.Filesystem, pressure bool, message string) error
	Clear(ctx context.Context) error
}

// ReportStatus is what was last reported to the cluster.
type ReportStatus struct {
	// Events is nil where none are written.
	Events *report.EventCounters `json:"events,omitempty"`
	// Tainted is whether the node has the taint, nil if cleave does not manage it or the state is
	// unknown.
	Tainted *bool `json:"tainted,omitempty"`
	// Problems are the reports that failed; empty if none did.
	Problems []string `json:"problems,omitempty"`
}

// NewReporter prepares the configured reports.
func NewReporter(client *kube.Client, cfg config.Config, log *zap.Logger) *Reporter {
	acts := cfg.Mode == config.ModeCRI
	r := &Reporter{
		conditions: report.NewConditions(client), keepConditions: cfg.Kube.Conditions, keepTaint: cfg.Kube.Taint && acts,
		allEvents: cfg.Kube.Events, log: log, woken: make(chan struct{}, 1),
	}
	if cfg.Kube.Events || evictsByAPI(cfg) {
		e := report.NewEvents(client, client.Node())
		r.events, r.counters = e, e.Counters
	}
	if client.ServiceAccount() {
		r.taint = func(ctx context.Context, on bool) error {
			return report.Taint(ctx, client, cfg.Kube.TaintStyle, true, on)
		}
	}
	return r
}

// Send queues an event.
func (r *Reporter) Send(e report.Event) {
	if r != nil && r.events != nil && (r.allEvents || e.Reason == report.Evicted || e.Reason == report.TurnedAway || e.Reason == report.PodWriter) {
		r.events.Tell(e)
	}
}

// Update sets the present state of the filesystems.
func (r *Reporter) Update(p pressure.State) {
	if r == nil {
		return
	}
	r.disks.Store(&p)
	wait.Wake(r.woken)
}

// Run reports until ctx ends; then it clears what is no longer kept up to date.
func (r *Reporter) Run(ctx context.Context) {
	var parts sync.WaitGroup
	defer parts.Wait()
	if r.events != nil {
		parts.Go(func() { _ = r.events.Run(ctx) }) //nolint:errcheck // it ends with ctx, and counts its own failures
	}
	rest := leftover{clear: func() error { return r.clear(ctx, !r.keepConditions, !r.keepTaint) }}
	r.note(rest.retry(time.Now()))
	for wait.For(ctx, reportEvery, r.woken) {
		err := rest.retry(time.Now())
		if r.keepConditions || r.keepTaint {
			err = errors.Join(err, r.keep(ctx))
		}
		r.note(err)
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportGrace)
	defer cancel()
	if err := r.withdraw(closing); err != nil {
		r.log.Warn("removing the node's conditions and taint failed", zap.Error(err))
	}
}

// leftover is a condition or taint that an earlier process maintained and this one does not.
// Clearing it is retried until it succeeds: the API server may be unreachable at the start.
type leftover struct {
	clear func() error
	done  bool
	next  time.Time
	err   error
}

func (l *leftover) retry(now time.Time) error {
	if l.done || now.Before(l.next) {
		return l.err
	}
	err := l.clear()
	if l.done = err == nil || kube.Denied(err); l.done {
		l.err = nil
		return err // a missing right is reported once
	}
	l.err, l.next = err, now.Add(reportEvery)
	return err
}

// withdraw clears what this process has set, also if the API server's answer was lost. A process
// that never looked at the disks has set nothing: another process may have.
func (r *Reporter) withdraw(ctx context.Context) error {
	looked := r.disks.Load() != nil
	return r.clear(ctx, looked && r.keepConditions, looked && r.keepTaint && (r.tainted == nil || *r.tainted))
}

// clear removes conditions and the taint, also those of an earlier process.
func (r *Reporter) clear(ctx context.Context, conditions, taint bool) error {
	var errs []error
	if conditions {
		errs = append(errs, r.conditions.Clear(ctx))
	}
	if taint && r.taint != nil {
		errs = append(errs, r.taint(ctx, false))
	}
	err := errors.Join(errs...)
	if !r.keepConditions && !r.keepTaint && kube.Denied(err) {
		return nil // without the right, no taint was ever set
	}
	return err
}

// keep writes the state of the filesystems.
func (r *Reporter) keep(ctx context.Context) error {
	p := r.disks.Load()
	if p == nil {
		return nil
	}
	if time.Since(p.At) > reportMaxAge {
		return fmt.Errorf("no observation of the disks since %s: node conditions are stale", p.At.UTC().Format(time.TimeOnly))
	}
	var errs []error
	for _, f := range p.Filesystems {
		if name, ok := conditionOf[f.Role]; ok && r.keepConditions {
			errs = append(errs, r.conditions.Set(ctx, name, f.Short, f.Text))
		}
	}
	on, was := len(p.Hard()) > 0, r.tainted
	switch {
	case !r.keepTaint:
	case r.taint == nil:
		errs = append(errs, fmt.Errorf("taint the node: %w", report.ErrIdentity))
	case r.tainted == nil || *r.tainted != on || time.Since(r.taintedAt) >= taintEvery:
		if err := r.taint(ctx, on); err != nil {
			r.tainted = nil // the API server may have accepted it all the same
			errs = append(errs, err)
			break
		}
		if on && (was == nil || !*was) {
			r.log.Warn("node tainted: a disk is full", zap.String("filesystem", string(p.Hard()[0].Role)), zap.String("reason", p.Hard()[0].Text))
		}
		r.tainted, r.taintedAt = &on, time.Now()
	}
	return errors.Join(errs...)
}

var conditionOf = map[fsstats.Role]report.Filesystem{fsstats.NodeFS: report.NodeFS, fsstats.ImageFS: report.ImageFS, fsstats.ContainerFS: report.ContainerFS}

// note keeps an error for the status, and logs it if it is new.
func (r *Reporter) note(err error) {
	r.mu.Lock()
	before := r.status.Problems
	r.status = ReportStatus{Tainted: r.tainted}
	if err != nil {
		r.status.Problems = []string{err.Error()}
	}
	r.mu.Unlock()
	if err != nil && (len(before) == 0 || before[0] != err.Error()) {
		r.log.Warn("reporting the node's disks to the cluster failed", zap.Error(err))
	}
}

// Status is what was last reported.
func (r *Reporter) Status() *ReportStatus {
	if r == nil || r.events == nil && !r.keepConditions && !r.keepTaint {
		return nil
	}
	r.mu.Lock()
	s := r.status
	r.mu.Unlock()
	if r.counters != nil {
		s.Events = new(r.counters())
	}
	return &s
}
