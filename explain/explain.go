// Package explain shows recorded decisions: it explains in sentences why they were made, and says
// whether this engine would decide the same again. It implements `cleave explain` and `cleave
// replay`. Of this module it imports records, the flight recorder that has them, the engine and
// pages of text.
package explain

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// others is how many pods that were not evicted are explained by default.
const others = 5

// Sentences explain a record. With a pod's name, "name" or "namespace/name", the sentences about
// pods concern only that one; there are none if the pod is not in the record.
func Sentences(r record.Record, pod string) []string {
	if gone := r.Departure; gone != nil {
		name := gone.Namespace + "/" + gone.Name
		if pod != "" && pod != gone.UID && pod != gone.Name && pod != name {
			return nil
		}
		_, text := departureText(r)
		if gone.Cause == engine.CameBack || requested(gone) && !gone.Evicted() {
			return []string{fmt.Sprintf("%s, %s: %s: %s", r.Input.Now.UTC().Format(time.RFC3339), r.Decider, name, text)}
		}
		return []string{fmt.Sprintf("%s, %s: %s, evicted for %s, %s", r.Input.Now.UTC().Format(time.RFC3339), r.Decider, name, gone.Cause, text)}
	}
	t := newExplainer(r)
	if pod != "" {
		for uid := range t.pods {
			if t.called(uid, pod) {
				t.only = append(t.only, uid)
			}
		}
		slices.Sort(t.only)
		if len(t.only) == 0 {
			return nil
		}
	}
	if c := r.Collection; c != nil {
		asked := ""
		if c.Asked {
			asked = " on request"
		}
		t.say("%s, %s: garbage collection of %s%s.", r.Input.Now.UTC().Format(time.RFC3339), r.Decider, c.Name, asked)
		t.reclaimed()
		return t.out
	}
	t.cause()
	t.reclaimed()
	t.evictions()
	return t.out
}

// IfShort explains a hypothetical decision of [engine.Config.IfShort]: which pod would be evicted
// if that filesystem were short and nothing could be reclaimed. With a pod's name, as in
// [Sentences], it concerns only that one, and there are no sentences if it is not ranked.
func IfShort(r record.Record, pod string) []string {
	t := newExplainer(r)
	if t.would = true; pod != "" {
		for _, ranked := range r.Decision.Ranking {
			if t.called(ranked.UID, pod) {
				t.only = append(t.only, ranked.UID)
			}
		}
		if len(t.only) == 0 {
			return nil
		}
	}
	t.say("%s.", shortage(r))
	t.evictions()
	return t.out
}

// Barred names the first pod that a record's decision has spared, and says why; empty if there is none.
func Barred(r record.Record) string {
	if len(r.Decision.Barred) == 0 {
		return ""
	}
	t, b := newExplainer(r), r.Decision.Barred[0]
	if b.UID == "" {
		return RateLimit(b)
	}
	return t.barred(b)
}

// barred says why a pod is not evicted. One that is ending is barred, too: its usage is gone, or its own
// eviction has used up a limit.
func (t *explainer) barred(b engine.Bar) string {
	if t.r.Leaving(b.UID) {
		return t.name(b.UID) + " is already being evicted"
	}
	return t.name(b.UID) + " stays: " + RateLimit(b)
}

// Standing says why a pod has its place in the ranking of a record; empty for a pod that is not
// ranked.
func Standing(r record.Record, uid string) string {
	t := newExplainer(r)
	for _, ranked := range r.Decision.Ranking {
		if ranked.UID == uid {
			return t.standing(ranked)
		}
	}
	return ""
}

func newExplainer(r record.Record) explainer {
	t := explainer{r: r, pods: map[string]*engine.Pod{}}
	for i := range r.Input.Pods {
		t.pods[r.Input.Pods[i].UID] = &r.Input.Pods[i]
	}
	return t
}

type explainer struct {
	r    record.Record
	pods map[string]*engine.Pod
	only []string
	// would says that the decision is hypothetical: the sentences say which pod would be evicted.
	would bool
	out   []string
}

func (t *explainer) say(format string, args ...any) {
	t.out = append(t.out, fmt.Sprintf(format, args...))
}

func (t *explainer) called(uid, name string) bool {
	p := t.pods[uid]
	return p != nil && (p.Name == name || p.Namespace+"/"+p.Name == name)
}

func (t *explainer) name(uid string) string {
	p := t.pods[uid]
	if p == nil {
		return uid
	}
	return strings.TrimPrefix(p.Namespace+"/"+p.Name, "/")
}

// cause says what was short.
func (t *explainer) cause() {
	d := t.r.Decision
	t.say("%s, %s: %s.", t.r.Input.Now.UTC().Format(time.RFC3339), t.r.Decider, situation(t.r))
	if d.Outcome != engine.Pressure || len(d.Due) < 2 {
		return
	}
	why := "the kubelet picks any one of them"
	if len(d.Choices) == 1 {
		why = "this one is the most urgent"
	}
	t.say("%d thresholds were met; %s.", len(d.Due), why)
}

// reclaimed says what was deleted and whether it was enough.
func (t *explainer) reclaimed() {
	d := t.r.Decision
	if d.Outcome == engine.Pressure && len(d.Reclaim) == 0 {
		t.say("Nothing can be reclaimed on that filesystem.") // REC-8
	}
	for _, s := range t.r.Steps {
		if len(s.Items) == 0 || len(t.only) > 0 { // a question about a pod needs no list of images
			t.say("Reclaim of %s.", stepText(s, d.Threshold.Signal))
		} else {
			t.say("Reclaim of %s: %s.", stepText(s, d.Threshold.Signal), items(s.Items))
		}
	}
	switch v := t.r.Verdict; {
	case v == nil:
	case v.Resolved:
		t.say("%s", resolutionOf(t.r).sentence)
	default:
		still := make([]string, len(v.Still))
		for i, th := range v.Still {
			still[i] = string(th.Signal)
		}
		t.say("Reclaim was not enough for %s.", strings.Join(slices.Compact(still), ", "))
	}
}

// items lists a few things with the reasons.
func items(list []record.Item) string {
	var parts []string
	for i, item := range list {
		if i == 3 {
			parts = append(parts, fmt.Sprintf("%d more", len(list)-i))
			break
		}
		why := item.Reason()
		if item.Note != "" && item.Note != record.TooSmall { // the step counts those
			why += ": " + item.Note
		}
		if item.Error != "" {
			why += "; failed: " + item.Error
		}
		parts = append(parts, item.ID+" ("+why+")")
	}
	return strings.Join(parts, ", ")
}

// evictions says which pods were evicted and why, and why others were not.
func (t *explainer) evictions() {
	d := t.r.Decision
	for _, e := range d.Limits {
		if t.about(e.UID) {
			t.say("%s is evicted: %s.", t.name(e.UID), OverLimit(e))
		}
	}
	if h := d.Hold; h != nil && h.NobodysBytes > max(0, h.GrewBytes) {
		t.say("Usage that is neither images nor a pod's grew by %s since %s, while other usage shrank%s.", amount(d.Threshold.Signal, h.NobodysBytes), h.Since.UTC().Format(time.TimeOnly), suspects(h.Who))
	} else if h != nil && h.NobodysBytes > 0 {
		t.say("Usage grew by %s since %s; %s of that is neither images nor a pod's%s.", amount(d.Threshold.Signal, h.GrewBytes), h.Since.UTC().Format(time.TimeOnly), amount(d.Threshold.Signal, h.NobodysBytes), suspects(h.Who))
	}
	causes, _ := t.causes()
	for _, g := range causes {
		if t.about(g.UID) {
			t.say("Cause: %s.", t.grown(g))
		}
	}
	for _, b := range d.Barred {
		if t.about(b.UID) && d.Victim == nil { // otherwise the ranking has it
			t.say("%s.", t.barred(b))
		}
	}
	if d.Outcome != engine.Pressure {
		return
	}
	if d.Victim == nil {
		sentence := "No pod was evicted: %s."
		if t.would {
			sentence = "No pod would be evicted: %s."
		}
		if !causeIsLeaving(t.r) || !t.about(d.Barred[0].UID) {
			t.say(sentence, NoVictim(d))
		}
		for i, r := range d.Ranking {
			switch asked := slices.Contains(t.only, r.UID); {
			case !asked && (!t.would || len(t.only) > 0 || i >= others || !t.bystander(r.UID)):
			case r.Critical && t.bar(r.UID) == nil:
				t.say("%s stays (rank %d): %s.", t.name(r.UID), i+1, protection(engine.CriticalPod))
			case t.would && t.bystander(r.UID):
				t.say("%s would be evicted only if it caused the shortage (rank %d of %d). %s", t.name(r.UID), i+1, len(d.Ranking), t.standing(r))
			default:
				t.say("%s has rank %d of %d. %s", t.name(r.UID), i+1, len(d.Ranking), t.standing(r))
			}
		}
		return
	}
	i := slices.IndexFunc(d.Ranking, func(r engine.Ranked) bool { return r.UID == d.Victim.UID })
	if i < 0 {
		return
	}
	victim := d.Ranking[i]
	lives := t.r.Verdict != nil && t.r.Verdict.Resolved
	if t.about(victim.UID) {
		verb := "is evicted"
		switch {
		case t.r.Leaving(victim.UID):
			verb = "is already being evicted"
		case lives:
			verb = "would have been next"
		case t.would, len(t.r.Evicted) == 0:
			verb = "would be evicted first"
		case t.r.Evicted[0].Refusable:
			verb = "is evicted unless a disruption budget forbids it"
		}
		t.say("%s %s (rank %d of %d). %s", t.name(victim.UID), verb, i+1, len(d.Ranking), t.standing(victim))
		t.out[len(t.out)-1] += t.growth(*d.Victim)
	}
	shown := 0
	for j, o := range d.Ranking {
		if j == i || !t.about(o.UID) || len(t.only) == 0 && shown >= others && t.bar(o.UID) == nil {
			continue
		}
		shown++
		if slices.ContainsFunc(d.Further, func(e engine.Eviction) bool { return e.UID == o.UID }) {
			t.say("%s goes together with %s (rank %d).", t.name(o.UID), t.name(victim.UID), j+1)
			continue
		}
		if t.r.Leaving(o.UID) {
			t.say("%s is already being evicted (rank %d).", t.name(o.UID), j+1)
			continue
		}
		t.say("%s stays (rank %d): %s", t.name(o.UID), j+1, t.why(victim, o, j < i))
	}
	if left := len(d.Ranking) - 1 - shown; left > 0 && len(t.only) == 0 {
		t.say("Not shown: %s; --pod NAME explains one.", termtext.Count(left, "more pod"))
	}
	for _, e := range t.r.Evicted {
		if t.about(e.UID) && e.ExpectedBytes != nil && e.ActualBytes != nil {
			t.say("Evicting %s freed %s (%s expected).", t.name(e.UID), size(*e.ActualBytes), size(*e.ExpectedBytes))
		}
	}
}

// growth says what the victim has written, if that is known.
func (t *explainer) growth(victim engine.Eviction) (text string) {
	_, assessed := t.causes() // then it is listed as a cause
	if grown, since := t.r.Config.Grown(t.r.Next, t.r.Input, t.r.Decision, victim.UID); grown > 0 && !assessed && t.r.Engine >= writersEngine {
		text = fmt.Sprintf(" It has grown by %s since %s.", amount(t.r.Decision.Threshold.Signal, grown), since.UTC().Format(time.TimeOnly))
	}
	if victim.LeavesData() {
		text += " It keeps writing to a hostPath or a local volume; that data stays."
	}
	return text
}

// writersEngine is the first version of the engine whose records have the history that [engine.Config.Grown] reads.
const writersEngine = 7

func (t *explainer) about(uid string) bool { return len(t.only) == 0 || slices.Contains(t.only, uid) }

// suspects names the users of a disk outside pods. Their figures are all that they hold, not their growth.
func suspects(list []engine.Suspect) string {
	if len(list) == 0 {
		return ""
	}
	names := make([]string, len(list))
	for i, s := range list {
		names[i] = fmt.Sprintf("%s holds %s", s.Name, size(s.Bytes))
	}
	return ". In total, " + strings.Join(names, ", ")
}

// standing says why a pod has its place.
func (t *explainer) standing(r engine.Ranked) string {
	if !r.Measured && !t.r.Config.Options.UnmeasuredIsZero { // RANK-8
		return "Its usage is unknown, and such pods are evicted first."
	}
	return fmt.Sprintf("It uses %s, at priority %d.", t.usage(r), r.Priority)
}

// usage compares a pod's usage with its request (RANK-9). Pods request no inodes and no processes.
func (t *explainer) usage(r engine.Ranked) string {
	s := t.r.Decision.Threshold.Signal
	used, request := amount(s, r.Usage.Value()), r.Usage.Value()-r.Over.Value()
	switch {
	case !r.Measured:
		return "an unknown amount"
	case s.Resource() == engine.Inodes && request > 0: // RANK-16
		return fmt.Sprintf("%s (the kubelet subtracts its request of %s, in bytes, from this count, so it ranks lower)", used, size(request))
	case s.Resource() == engine.Inodes, s.Resource() == engine.PIDs:
		return used
	case request == 0:
		return used + " without a request"
	case r.Exceeds:
		return fmt.Sprintf("%s, %s over its request", used, amount(s, r.Over.Value()))
	default:
		return used + ", within its request"
	}
}

// why says why a pod is ranked after the victim, or is ranked before it and stays.
func (t *explainer) why(victim, o engine.Ranked, before bool) string {
	switch {
	case o.Critical: // SYN-33
		return "static and critical pods are never evicted."
	case t.bar(o.UID) != nil:
		return RateLimit(*t.bar(o.UID)) + "."
	case t.bystander(o.UID):
		return fmt.Sprintf("it uses %s, and is not a cause.", t.usage(o))
	case before && o.Usage.Sign() > 0:
		return fmt.Sprintf("it uses %s, but %s fills the disk.", t.usage(o), t.name(victim.UID))
	case before:
		return "it has no measured usage on this filesystem."
	case !victim.Measured && o.Measured:
		return "pods with unknown usage are evicted first."
	case victim.Exceeds && !o.Exceeds:
		return fmt.Sprintf("it uses %s.", t.usage(o))
	case o.Priority != victim.Priority: // RANK-10
		return fmt.Sprintf("it has priority %d; %s has %d.", o.Priority, t.name(victim.UID), victim.Priority)
	case o.Group != victim.Group: // RANK-11
		return fmt.Sprintf("it uses %s; %s uses %s.", t.usage(o), t.name(victim.UID), t.usage(victim))
	default: // RANK-12
		return fmt.Sprintf("it ties with %s; cleave breaks ties by UID, the kubelet at random.", t.name(victim.UID))
	}
}
