package loop

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// Status is what a loop did last, for status pages and metrics. It is immutable once returned.
type Status struct {
	// LookedAt is when the last pass took place, nil before the first.
	LookedAt *time.Time `json:"lookedAt,omitempty"`
	// Outcome, Rule and Threshold are the result of that pass.
	Outcome   engine.Outcome `json:"outcome,omitempty"`
	Rule      string         `json:"rule,omitempty"`
	Threshold string         `json:"threshold,omitempty"`
	// Thresholds are the present thresholds, as text.
	Thresholds []string `json:"thresholds,omitempty"`
	// Overlaps are thresholds for which no pod is evicted, because the kubelet's are as high.
	Overlaps []string `json:"overlaps,omitempty"`
	// Missing are signals for which there is no threshold at the moment.
	Missing []engine.Signal `json:"missing,omitempty"`
	// Leaving are the pods that are being evicted.
	Leaving []string `json:"leaving,omitempty"`
	// Held says why no pod is evicted although space is short: a reclaim that failed, or a fact
	// that is not known yet; empty otherwise.
	Held string `json:"held,omitempty"`
	// Paused says why nothing is deleted and no pod evicted at the moment, whatever is decided;
	// empty if nothing is paused.
	Paused string `json:"paused,omitempty"`
	// Problem says why nothing could be decided; empty if something was.
	Problem string `json:"problem,omitempty"`
	// Notes are the last deletions that did not free the expected space, with what holds it as far
	// as that is known; newest last.
	Notes []Note `json:"notes,omitempty"`
	// Coming are the hard thresholds that will be met within a day at the present speed, soonest
	// first.
	Coming []engine.Coming `json:"coming,omitempty"`
	// Counts since the start.
	Counts Counts `json:"counts"`
	// Last is the last pass in which something was done or decided anew; nil before that.
	Last *record.Record `json:"-"`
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

// noted is s with the notes of a step. Differences due to other writers are left out.
func (s Status) noted(step record.Step) Status {
	for _, i := range step.Items {
		if i.Note != "" && !i.OthersWrote {
			s.Notes = append(slices.Clone(s.Notes[max(0, len(s.Notes)+1-keptNotes):]), Note{At: time.Now(), Kind: step.Kind, ID: i.ID, Text: i.Note})
		}
	}
	return s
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
		c.GainedBytes += *i.ActualBytes
		rule.GainedBytes += max(0, *i.ActualBytes)
		if i.ExpectedBytes != nil {
			c.ExpectedBytes += *i.ExpectedBytes
			rule.ExpectedBytes += *i.ExpectedBytes
		}
	}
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

// forecastFor is how far ahead shortages are predicted.
const forecastFor = 24 * time.Hour

// causeOf is the cause of a pod's eviction.
func causeOf(d engine.Decision, uid string) engine.Cause {
	for _, e := range slices.Concat(d.Limits, d.Further) {
		if e.UID == uid {
			return e.Cause
		}
	}
	if d.Victim != nil && d.Victim.UID == uid {
		return d.Victim.Cause
	}
	return engine.Cause(d.Threshold.Signal)
}

// tidied counts, logs and records the outcome of a collection. asked says that it was requested.
func (k *Loop) tidied(c Collector, step record.Step, asked bool) {
	if k.counted(c, step, asked) {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.status = k.status.noted(step)
	}
}

// counted records and counts a collection, and reports whether it deleted anything.
func (k *Loop) counted(c Collector, step record.Step, asked bool) bool {
	if len(step.Items) > 0 && k.parts.Record != nil {
		k.parts.Record(record.Record{
			Format: record.Format, Engine: engine.Version, Decider: k.parts.Decider, Input: engine.Input{Now: time.Now()},
			Steps: []record.Step{step}, Collection: &record.Collection{Name: c.Name(), Asked: asked},
		}, gone(step))
	}
	var n Counts
	n.add(step)
	if n.Deleted == 0 {
		return false
	}
	k.parts.Log.Info("garbage collected", zap.String("what", c.Name()), zap.Int64("deleted", n.Deleted), zap.Int64("bytes", n.GainedBytes))
	k.mu.Lock()
	defer k.mu.Unlock()
	k.status.Counts.add(step)
	return true
}

// besides counts and records the outcome of a reclaim on another filesystem than the one that a
// pass is about.
func (k *Loop) besides(r record.Record, acted bool) {
	if acted && k.parts.Record != nil {
		k.parts.Record(r, acted)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, step := range r.Steps {
		k.status.Counts.add(step)
		k.status = k.status.noted(step)
	}
	if acted {
		k.status.Counts.Acted++
	}
}

// Status returns the present state. It does not block.
func (k *Loop) Status() Status {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.status
	s.Paused = k.parts.Pause.Why()
	return s
}

// blind records that nothing could be decided.
func (k *Loop) blind(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.status.Problem != err.Error() {
		k.parts.Log.Warn("reclaim and eviction can't decide", zap.Error(err))
	}
	k.status.Problem = err.Error()
	k.last = nil
}

// IfShort says for each filesystem which pod would be evicted first if it were short and nothing
// could be reclaimed, by the figures of the last pass: records of hypothetical decisions. There are
// none before a pass, and while nothing can be decided. It does not block.
func (k *Loop) IfShort() (out []record.Record) {
	k.mu.Lock()
	last := k.last
	k.mu.Unlock()
	if last == nil {
		return nil
	}
	for _, d := range last.Config.IfShort(last.Next, last.Input) {
		r := *last
		r.Decision = d
		out = append(out, r)
	}
	return out
}

// note stores the result of a pass, and records it if it is new.
func (k *Loop) note(setup Setup, in engine.Input, r record.Record, acted bool) {
	d := r.Decision
	// The value of a threshold that is about to be met changes with each pass, and is no news. Nor is
	// it which of the signals of one disk comes first.
	if s := d.Threshold.Signal; r.Next.Layout == nil || s.Resource() != k.about.Resource() || !r.Next.Layout.WithThirdDisk().Together(s, k.about) {
		k.about = s
	}
	said := fmt.Sprint(d.Outcome, d.Rule, k.about, d.Threshold.Grace, d.NoVictim, r.Verdict != nil && r.Verdict.Resolved)
	news := acted || said != k.said && (k.said != "" || d.Outcome != engine.Calm)
	k.said = said
	if news && k.parts.Record != nil {
		k.parts.Record(r, acted)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.status
	if s.Problem != "" {
		k.parts.Log.Info("reclaim and eviction work again")
	}
	s.LookedAt, s.Outcome, s.Rule, s.Threshold, s.Problem = &in.Now, d.Outcome, d.Rule, "", ""
	if d.Outcome == engine.Pressure || d.Outcome == engine.Foreseen {
		s.Threshold = d.Threshold.String()
	}
	s.Thresholds, s.Overlaps, s.Missing, s.Leaving, s.Held = nil, nil, setup.Missing, nil, k.held
	for _, t := range setup.Config.Thresholds {
		s.Thresholds = append(s.Thresholds, t.String())
	}
	for _, o := range setup.Overlaps {
		s.Overlaps = append(s.Overlaps, o.String())
	}
	for uid := range k.leaving {
		s.Leaving = append(s.Leaving, uid)
	}
	s.Coming = nil
	if in.Summary != nil {
		s.Coming = setup.Config.Coming(k.state.Trend, k.state, in.Summary.Observe(), in.Now, forecastFor)
	}
	s.Counts.Passes++
	s.Counts.Outcomes = plus(s.Counts.Outcomes, d.Outcome)
	s.Counts.Evicted += int64(len(r.Evicted))
	for _, e := range r.Evicted {
		s.Counts.Causes = plus(s.Counts.Causes, causeOf(d, e.UID))
	}
	for _, step := range r.Steps {
		s.Counts.add(step)
		s = s.noted(step)
	}
	if acted {
		s.Counts.Acted++
	}
	if news {
		s.Last = &r
	}
	k.status = s
	k.last = &record.Record{Format: record.Format, Engine: engine.Version, Decider: k.parts.Decider, Config: setup.Config, Input: in, Next: k.state}
}
