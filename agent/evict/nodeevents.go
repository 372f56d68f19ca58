package evict

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/agent/evict/pressure"
	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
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

// reporter reports the state of this node's disks to the cluster. Nothing waits for it.
type reporter struct {
	events     eventWriter // nil if none are sent
	counters   func() report.EventCounters
	conditions conditions                               // updates them, or only removes those of an earlier process
	taint      func(ctx context.Context, on bool) error // likewise; nil for an identity without the right
	// keepConditions and keepTaint say which of the two are configured.
	keepConditions, keepTaint bool
	// allEvents says that kube.events is on. Otherwise only owners are told of pods that were ended.
	allEvents bool
	log       *zap.Logger
	woken     chan struct{}

	mu     sync.Mutex
	disks  pressure.State // guarded by mu
	status ReportStatus   // guarded by mu

	// Used by run only.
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

// newReporter prepares the configured reports.
func newReporter(client *kube.Client, cfg config.Config, log *zap.Logger) *reporter {
	acts := cfg.Mode == config.ModeCRI
	t := &reporter{
		conditions: report.NewConditions(client), keepConditions: cfg.Kube.Conditions, keepTaint: cfg.Kube.Taint && acts,
		allEvents: cfg.Kube.Events, log: log, woken: make(chan struct{}, 1),
	}
	if cfg.Kube.Events || evictsByAPI(cfg) {
		e := report.NewEvents(client, client.Node())
		t.events, t.counters = e, e.Counters
	}
	if client.ServiceAccount() {
		t.taint = func(ctx context.Context, on bool) error { return report.Taint(ctx, client, true, on) }
	}
	return t
}

// sendEvent queues an event.
func (t *reporter) sendEvent(e report.Event) {
	if t != nil && t.events != nil && (t.allEvents || e.Reason == report.Evicted || e.Reason == report.TurnedAway) {
		t.events.Tell(e)
	}
}

// update sets the present state of the filesystems.
func (t *reporter) update(p pressure.State) {
	if t == nil {
		return
	}
	t.mu.Lock()
	t.disks = p
	t.mu.Unlock()
	select {
	case t.woken <- struct{}{}:
	default:
	}
}

// run reports until ctx ends; then it clears what is no longer kept up to date.
func (t *reporter) run(ctx context.Context) {
	var parts sync.WaitGroup
	defer parts.Wait()
	if t.events != nil {
		parts.Go(func() { _ = t.events.Run(ctx) }) //nolint:errcheck // it ends with ctx, and counts its own failures
	}
	rest := leftover{clear: func() error { return t.clear(ctx, !t.keepConditions, !t.keepTaint) }}
	t.note(rest.look(time.Now()))
	tick := time.NewTicker(reportEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportGrace)
			defer cancel()
			if err := t.withdraw(closing); err != nil {
				t.log.Warn("removing the node's conditions and taint failed", zap.Error(err))
			}
			return
		case <-t.woken:
		case <-tick.C:
		}
		err := rest.look(time.Now())
		if t.keepConditions || t.keepTaint {
			err = errors.Join(err, t.keep(ctx))
		}
		t.note(err)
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

func (l *leftover) look(now time.Time) error {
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
func (t *reporter) withdraw(ctx context.Context) error {
	t.mu.Lock()
	looked := !t.disks.At.IsZero()
	t.mu.Unlock()
	return t.clear(ctx, looked && t.keepConditions, looked && t.keepTaint && (t.tainted == nil || *t.tainted))
}

// clear removes conditions and the taint, also those of an earlier process.
func (t *reporter) clear(ctx context.Context, conditions, taint bool) error {
	var errs []error
	if conditions {
		errs = append(errs, t.conditions.Clear(ctx))
	}
	if taint && t.taint != nil {
		errs = append(errs, t.taint(ctx, false))
	}
	err := errors.Join(errs...)
	if !t.keepConditions && !t.keepTaint && kube.Denied(err) {
		return nil // without the right, no taint was ever set
	}
	return err
}

// keep writes the state of the filesystems.
func (t *reporter) keep(ctx context.Context) error {
	t.mu.Lock()
	p := t.disks
	t.mu.Unlock()
	if p.At.IsZero() {
		return nil
	}
	if time.Since(p.At) > reportMaxAge {
		return fmt.Errorf("no observation of the disks since %s: node conditions are stale", p.At.UTC().Format(time.TimeOnly))
	}
	var errs []error
	for _, f := range p.Filesystems {
		if name, ok := conditionOf[f.Role]; ok && t.keepConditions {
			errs = append(errs, t.conditions.Set(ctx, name, f.Short, f.Text))
		}
	}
	on, was := len(p.Hard()) > 0, t.tainted
	switch {
	case !t.keepTaint:
	case t.taint == nil:
		errs = append(errs, fmt.Errorf("taint the node: %w", report.ErrIdentity))
	case t.tainted == nil || *t.tainted != on || time.Since(t.taintedAt) >= taintEvery:
		if err := t.taint(ctx, on); err != nil {
			t.tainted = nil // the API server may have accepted it all the same
			errs = append(errs, err)
			break
		}
		if on && (was == nil || !*was) {
			t.log.Warn("node tainted: a disk is full", zap.String("filesystem", string(p.Hard()[0].Role)), zap.String("reason", p.Hard()[0].Text))
		}
		t.tainted, t.taintedAt = &on, time.Now()
	}
	return errors.Join(errs...)
}

var conditionOf = map[fsstats.Role]report.Filesystem{fsstats.NodeFS: report.NodeFS, fsstats.ImageFS: report.ImageFS, fsstats.ContainerFS: report.ContainerFS}

// note keeps an error for the status, and logs it if it is new.
func (t *reporter) note(err error) {
	t.mu.Lock()
	before := t.status.Problems
	t.status = ReportStatus{Tainted: t.tainted}
	if err != nil {
		t.status.Problems = []string{err.Error()}
	}
	t.mu.Unlock()
	if err != nil && (len(before) == 0 || before[0] != err.Error()) {
		t.log.Warn("reporting the node's disks to the cluster failed", zap.Error(err))
	}
}

// Status is what was last reported.
func (t *reporter) Status() *ReportStatus {
	if t == nil || t.events == nil && !t.keepConditions && !t.keepTaint {
		return nil
	}
	t.mu.Lock()
	s := t.status
	t.mu.Unlock()
	if t.counters != nil {
		c := t.counters()
		s.Events = &c
	}
	return &s
}

func (s *ReportStatus) writeText(out *page.Writer) {
	if s == nil {
		return
	}
	if s.Tainted != nil && *s.Tainted {
		out.Printf("! The node is tainted %s:NoSchedule: a disk is full.\n", report.TaintKey)
	}
	problems := s.Problems
	if s.Events != nil && s.Events.Problem != "" {
		problems = append(problems[:len(problems):len(problems)], s.Events.Problem)
	}
	for _, p := range problems {
		out.Printf("! Reporting to the cluster failed: %s\n", p)
	}
}
