package evict

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/node"
)

// Status is what a loop did last. It is immutable once returned.
type Status struct {
	Settings control.Settings
	// Pass is the record of the last pass, nil before the first; Missing and LeftOut are those of its
	// [node.Observation], and Held is that of its [control.Report].
	Pass    *record.Record
	Missing []engine.Signal
	LeftOut []node.Unranked
	Held    string
	// Config and Engine are the engine's present configuration and state, and Leaving are the pods that are being evicted.
	// They may be newer than Pass.
	Config  engine.Config
	Engine  engine.State
	Leaving []string
	// Problem says why nothing could be decided since that pass; empty if something was.
	Problem string
	// Uncollected says why [Loop.RunImages] fails; empty if it does not.
	Uncollected string
	// Notes are the last deletions that did not free the expected space; newest last.
	Notes []Note
	// Counts are those since the start.
	Counts Counts
}

// keptNotes is how many notes a status keeps.
const keptNotes = 3

// Note is a finding about something that was deleted.
type Note struct {
	At   time.Time      `json:"at"`
	Kind engine.Reclaim `json:"kind"`
	ID   string         `json:"id"`
	Text string         `json:"text"`
}

// Counts count what a loop did.
type Counts struct {
	Passes, Acted, Deleted, Evicted int64
	ExpectedBytes, GainedBytes      int64
	// EvictionsFailed counts pods that stayed despite their eviction.
	EvictionsFailed int64
	// Outcomes count passes by outcome, Causes evictions by cause. Neither is changed once
	// returned.
	Outcomes map[engine.Outcome]int64
	Causes   map[engine.Cause]int64
	// Rules count deletions, ordered by kind and rule; they are not changed either.
	Rules []RuleCount
}

// RuleCount counts the deletions of one kind by one rule.
type RuleCount struct {
	Kind engine.Reclaim
	Rule string
	// Failed counts items that are still there.
	Deleted, Failed            int64
	ExpectedBytes, GainedBytes int64
}

// add counts the outcome of a step.
func (c *Counts) add(step record.Step) {
	for _, i := range step.Items {
		if i.ActualBytes == nil && i.Error == "" {
			continue
		}
		rule := c.rule(step.Kind, i.Rule)
		if i.Error != "" {
			rule.Failed++
		}
		if i.ActualBytes == nil {
			continue
		}
		c.Deleted++
		rule.Deleted++
		c.GainedBytes += i.FreedBytes()
		rule.GainedBytes += i.FreedBytes()
		if i.ExpectedBytes != nil {
			c.ExpectedBytes += *i.ExpectedBytes
			rule.ExpectedBytes += *i.ExpectedBytes
		}
	}
}

func (c *Counts) evicted(cause engine.Cause) {
	c.Evicted, c.Causes = c.Evicted+1, plus(c.Causes, cause)
}

// rule is the count of a kind and rule, in a copy of the list.
func (c *Counts) rule(kind engine.Reclaim, rule string) *RuleCount {
	c.Rules = slices.Clone(c.Rules)
	at, there := slices.BinarySearchFunc(c.Rules, RuleCount{Kind: kind, Rule: rule}, func(a, b RuleCount) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Rule, b.Rule))
	})
	if !there {
		c.Rules = slices.Insert(c.Rules, at, RuleCount{Kind: kind, Rule: rule})
	}
	return &c.Rules[at]
}

// plus is a copy of a map of counts with one more.
func plus[K comparable](m map[K]int64, key K) map[K]int64 {
	m = maps.Clone(m)
	if m == nil {
		m = map[K]int64{}
	}
	m[key]++
	return m
}

// Status returns the present state. It does not block.
func (l *Loop) Status() Status {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.status
}

func (l *Loop) update(change func(*Status)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.status)
}

// noteProblem records that nothing could be decided.
func (l *Loop) noteProblem(err error) {
	if l.Status().Problem != err.Error() {
		l.Log.Warn("reclaim and eviction can't decide", zap.Error(err))
		l.update(func(s *Status) { s.Problem = err.Error() })
	}
}

func (l *Loop) notePass(r control.Report, o node.Observation, state control.State) {
	if l.Status().Problem != "" {
		l.Log.Info("reclaim and eviction work again")
	}
	l.update(func(s *Status) {
		s.Pass, s.Missing, s.LeftOut, s.Held, s.Problem = &r.Record, o.Missing, o.LeftOut, r.Held, ""
		s.follow(state)
		s.Counts.Passes++
		s.Counts.Outcomes = plus(s.Counts.Outcomes, r.Record.Decision.Outcome)
	})
}

func (s *Status) follow(state control.State) {
	s.Config, s.Engine, s.Leaving = state.Config(), state.Engine(), state.Leaving()
}

// report counts and logs a report, and passes it on.
func (l *Loop) report(report control.Report) {
	r := report.Record
	failed := r.Departure != nil && r.Departure.Error != "" && !r.Departure.Refused
	l.update(func(s *Status) {
		if d := r.Departure; d != nil && d.Evicted() {
			s.Counts.evicted(d.Cause)
		}
		for _, step := range r.Steps {
			if s.Counts.add(step); l.Leftovers[step.Kind] == 0 { // leftovers' notes are no warnings
				s.note(step)
			}
		}
		if report.Acted && r.Pass() {
			s.Counts.Acted++
		}
		if failed {
			s.Counts.EvictionsFailed++
		}
	})
	switch {
	case failed:
		l.Log.Error("eviction failed, pod still running", zap.String("uid", r.Departure.UID), zap.String("error", r.Departure.Error))
	case r.Departure != nil && r.Departure.Refused:
		l.Log.Warn("a disruption budget refused an eviction", zap.String("uid", r.Departure.UID))
	case r.Collection != nil && report.Acted:
		l.Log.Info("garbage collected", zap.String("what", r.Collection.Name), zap.Int("deleted", r.Steps[0].Deleted()), zap.Int64("bytes", r.Steps[0].FreedBytes()))
	}
	l.Report(report)
}

// note adds the notes of a step. Differences due to other writers are left out, and so are skipped items.
func (s *Status) note(step record.Step) {
	for _, i := range step.Items {
		if i.Note != "" && i.Note != record.TooSmall && !i.OthersWrote {
			s.Notes = append(slices.Clone(s.Notes[max(0, len(s.Notes)+1-keptNotes):]), Note{At: time.Now(), Kind: step.Kind, ID: i.ID, Text: i.Note})
		}
	}
}
