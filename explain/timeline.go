package explain

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Event is one event or decision.
type Event struct {
	At time.Time `json:"at"`
	// What is its kind: the outcome of a decision, "collected", "reclaimed", "enough", or a stage of an eviction:
	// "requested", "evicted", "gone" or "stays".
	What string `json:"what"`
	// Pod is namespace/name of the pod that it concerns, UID its UID; empty if it concerns none.
	Pod string `json:"pod,omitempty"`
	UID string `json:"uid,omitempty"`
	// Text is the description.
	Text string `json:"text"`
	// Rule is the rule or the option of the engine behind a decision.
	Rule string `json:"rule,omitempty"`
	// FreedBytes is what a reclaim has freed.
	FreedBytes int64 `json:"freedBytes,omitempty"`
	// Deleted is how many things it has deleted.
	Deleted int `json:"deleted,omitempty"`
}

// EventKey identifies an event that several sources have.
type EventKey struct {
	at              int64
	what, uid, text string
}

// keyTextBytes is how much of a text tells events apart: the history cuts long ones.
const keyTextBytes = 100

// Key returns the event's identity.
func (e Event) Key() EventKey {
	return EventKey{e.At.UnixNano(), e.What, e.UID, e.Text[:min(len(e.Text), keyTextBytes)]}
}

// Marked says that it changed the node: a deletion, an eviction or a start.
func (e Event) Marked() bool {
	return e.What == "evicted" || e.What == "started" || e.What == Lost || e.Deleted > 0
}

// Kinds of events that come from no record.
const (
	// Held says what an evicted pod had on the disk.
	Held = "held"
	// Lost says that an image which can't be pulled again was deleted.
	Lost = "lost"
)

// HeldBy says what the evicted pod with a UID had, by a list of events; empty if it is not known.
func HeldBy(events []Event, uid string) string {
	for _, e := range slices.Backward(events) {
		if e.What == Held && e.UID == uid {
			return e.Text
		}
	}
	return ""
}

// Timeline is a list of events, the oldest first.
type Timeline struct {
	Events []Event `json:"events"`
	// Note says why something is missing at the end; empty if nothing is missing.
	Note string `json:"note,omitempty"`
	// Unread is why the rest of the file was not read, which Note says too; nil if it was read to its end.
	Unread error `json:"-"`
}

// ReadTimeline makes a timeline from a file of records, or a flight recorder's file. since leaves
// out older events; with a pod's name, "name" or "namespace/name", or its UID, only its events are
// included.
func ReadTimeline(file string, since time.Time, pod string) (Timeline, error) {
	return VisitTimeline(file, since, pod, func(record.Record) {})
}

// VisitTimeline is [ReadTimeline] that also visits each record: a pipe can be read only once.
func VisitTimeline(file string, since time.Time, pod string, visit func(record.Record)) (t Timeline, _ error) {
	var note strings.Builder
	err := each(termtext.NewWriter(&note), file, func(r record.Record, _ int) error {
		visit(r)
		for _, e := range Events(r) {
			if e.concerns(since, pod) {
				t.Events = append(t.Events, e)
			}
		}
		return nil
	})
	if err != nil && len(t.Events) > 0 { // the events before the error are good
		note.WriteString(err.Error())
		t.Unread, err = err, nil
	}
	if errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("%w: decisions are recorded only with reclaim.enabled", err)
	}
	t.Note = strings.TrimSpace(note.String())
	slices.SortStableFunc(t.Events, func(a, b Event) int { return a.At.Compare(b.At) })
	return t, err
}

// Events are the events in one record.
func Events(r record.Record) (out []Event) {
	if gone := r.Departure; gone != nil {
		what, text := departureText(r)
		pod := gone.Namespace + "/" + gone.Name
		if requested(gone) && gone.Evicted() {
			out = []Event{{At: gone.Told, What: "evicted", UID: gone.UID, Pod: pod, Text: evictedFor(gone.Cause, gone.LeavesData, gone.ExpectedBytes)}}
		}
		return append(out, Event{At: r.Input.Now, What: what, UID: gone.UID, Pod: pod, Text: text})
	}
	d := r.Decision
	add := func(at time.Time, what, text string) { out = append(out, Event{At: at, What: what, Text: text}) }
	if c := r.Collection; c != nil {
		text := c.Name
		if c.Asked {
			text += ", on request"
		}
		add(r.Input.Now, "collected", text)
	} else {
		out = append(out, Event{At: r.Input.Now, What: string(d.Outcome), Text: situation(r) + spared(r), Rule: d.Rule})
	}
	for _, s := range r.Steps {
		text := stepText(s, d.Threshold.Signal) + deletedFiles(s)
		if i := slices.IndexFunc(s.Items, func(i record.Item) bool { return i.Error != "" }); i >= 0 {
			text += ": " + s.Items[i].Error
		}
		out = append(out, Event{At: r.Input.Now, What: "reclaimed", Text: text, Deleted: s.Deleted(), FreedBytes: freedBytes(s)})
	}
	if r.Verdict != nil && r.Verdict.Resolved {
		add(r.Input.Now, "enough", resolutionOf(r).event)
	}
	for _, gone := range r.Evicted {
		e := Event{At: gone.At, What: "evicted", UID: gone.UID, Text: evictionText(r, gone)}
		switch {
		case gone.ActualBytes != nil: // a simulation records the result here, and no departure
		case gone.Refusable:
			e.What, e.Text = "requested", "is to be evicted unless a disruption budget forbids it"
		case gone.Requested:
			e.What, e.Text = "requested", "is to be evicted "+e.Text
		}
		for _, p := range r.Input.Pods {
			if p.UID == gone.UID {
				e.Pod = p.Namespace + "/" + p.Name
			}
		}
		out = append(out, e)
	}
	return out
}

// spared says why a shortage that reclaim did not end has evicted no pod.
func spared(r record.Record) string {
	switch d := r.Decision; {
	case d.Outcome != engine.Pressure, len(r.Evicted) > 0, r.Verdict != nil && r.Verdict.Resolved:
	case d.Victim != nil && r.Leaving(d.Victim.UID):
		return fmt.Sprintf("; %s/%s is already being evicted", d.Victim.Namespace, d.Victim.Name)
	case d.Victim != nil && r.Verdict == nil && slices.ContainsFunc(r.Steps, mayFree): // a dry run, or a reclaim that failed
		return fmt.Sprintf("; %s/%s would be evicted if deleting is not enough", d.Victim.Namespace, d.Victim.Name)
	case d.Victim != nil:
		return fmt.Sprintf("; %s/%s would be evicted", d.Victim.Namespace, d.Victim.Name)
	case causeIsLeaving(r):
		return "; " + Barred(r)
	case d.NoVictim != "":
		return "; no pod is evicted: " + WhyNoVictim(r)
	}
	return ""
}

// mayFree says that a step has found something to delete, or could not tell.
func mayFree(s record.Step) bool { return len(s.Items) > 0 || s.Error != "" }

// freedBytes is what a step has freed, without what others have deleted meanwhile.
func freedBytes(s record.Step) (bytes int64) {
	for _, i := range s.Items {
		bytes += i.FreedBytes()
	}
	return bytes
}

// stepText says what a step has deleted for a signal. How many inodes that has freed is not recorded.
func stepText(s record.Step, signal engine.Signal) string {
	var failed, small int
	var expected int64
	for _, i := range s.Items {
		if i.Error != "" {
			failed++
		}
		if i.Note == record.TooSmall {
			small++
		}
		if i.ExpectedBytes != nil {
			expected += *i.ExpectedBytes
		}
	}
	if s.Error != "" {
		return fmt.Sprintf("%s: none deleted: %s", s.Kind, s.Error)
	}
	if len(s.Items) == 0 {
		return fmt.Sprintf("%s: nothing to delete", s.Kind)
	}
	text := fmt.Sprintf("%s: %d of %d deleted", s.Kind, s.Deleted(), len(s.Items))
	if signal.Resource() != engine.Inodes {
		text += fmt.Sprintf(", %s freed, %s expected", size(freedBytes(s)), size(expected))
	}
	if failed > 0 {
		text += fmt.Sprintf(", %d failed", failed)
	}
	if small > 0 {
		text += fmt.Sprintf(", %d %s", small, record.TooSmall)
	}
	return text
}

// deletedFiles names the first files of the host that a step has deleted: unlike images, they can't be
// fetched again.
func deletedFiles(s record.Step) string {
	const most = 3
	if s.Kind != engine.HostFiles || s.Deleted() == 0 {
		return ""
	}
	var names []string
	for _, i := range s.Items {
		if i.ActualBytes != nil && len(names) < most {
			names = append(names, i.ID)
		}
	}
	if more := s.Deleted() - most; more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return " (" + strings.Join(names, ", ") + ")"
}

func evictionText(r record.Record, gone record.Evicted) string {
	d := r.Decision
	cause, stays := engine.Cause(d.Threshold.Signal), d.Victim != nil && d.Victim.UID == gone.UID && d.Victim.LeavesData()
	for _, e := range slices.Concat(d.Limits, d.Further) {
		if e.UID == gone.UID {
			cause, stays = e.Cause, e.LeavesData()
		}
	}
	text := evictedFor(cause, stays, gone.ExpectedBytes)
	if gone.Error != "" {
		text += ", eviction failed: " + gone.Error
	}
	return text
}

func evictedFor(cause engine.Cause, leavesData bool, usedBytes *int64) string {
	switch {
	case leavesData:
		return fmt.Sprintf("for %s, to stop its writes to a hostPath or local volume", cause)
	case usedBytes != nil:
		return fmt.Sprintf("for %s, used %s", cause, size(*usedBytes))
	}
	return "for " + string(cause)
}

// requested says that the record of the decision has not called the pod evicted.
func requested(gone *record.Departure) bool { return gone.Requested || gone.Refusable }

// departureText says how an eviction ended.
func departureText(r record.Record) (what, text string) {
	gone := r.Departure
	if gone.Cause == engine.CameBack {
		if gone.Error != "" {
			return "waits", "can't start here, and sending it back to the scheduler failed: " + gone.Error
		}
		return "turned away", "was evicted while it was pending, so that a replacement can be scheduled elsewhere"
	}
	if gone.Needless {
		return "gone", "has ended anyway, so the request had no effect"
	}
	if requested(gone) && gone.Error != "" {
		return "stays", "keeps running: " + gone.Error
	}
	after := fmt.Sprintf("after its eviction at %s", gone.Told.UTC().Format(time.RFC3339))
	if took := r.Input.Now.Sub(gone.Told); took >= 0 && took < 24*time.Hour { // otherwise the clock was set
		after = fmt.Sprintf("%s after its eviction", took.Round(100*time.Millisecond))
	}
	if gone.Error != "" {
		return "stays", "still running " + after + ": " + gone.Error
	}
	if had := sizesOf(gone); len(had) > 0 {
		after += "; it had " + strings.Join(had, ", ")
	}
	return "gone", "ended " + after
}

// sizesOf says what an evicted pod had on the short disk. That is not what was freed: the kubelet deletes a pod's files
// after the pod has ended, and may fail to.
func sizesOf(gone *record.Departure) (had []string) {
	if engine.Signal(gone.Cause).Resource() == engine.Inodes {
		return nil
	}
	if gone.ExpectedBytes != nil {
		had = append(had, size(*gone.ExpectedBytes)+" when it was chosen")
	}
	if gone.ActualBytes != nil {
		had = append(had, size(*gone.ActualBytes)+" at its end")
	}
	return had
}

// leastTogether is from how many foreseen shortages in a row they are one line.
const leastTogether = 3

// together makes one event of many foreseen shortages in a row, with what was reclaimed for them.
func together(events []Event) (out []Event) {
	for len(events) > 0 {
		run, times, freed, threshold := 0, 0, int64(0), ""
		for _, e := range events {
			about, _, _ := strings.Cut(e.Text, ":")
			if e.What == string(engine.Foreseen) && (threshold == "" || about == threshold) {
				threshold = about
				times++
			} else if run == 0 || e.What != "reclaimed" && e.What != "enough" && e.What != string(engine.Calm) {
				break
			}
			freed += e.FreedBytes
			run++
		}
		if times < leastTogether {
			run = max(run, 1)
			out = append(out, events[:run]...)
		} else {
			one := events[0]
			one.Text = fmt.Sprintf("%s: nearly short %d times until %s", threshold, times, events[run-1].At.UTC().Format(time.TimeOnly))
			if engine.Signal(threshold).Resource() != engine.Inodes {
				one.Text += ", " + size(freed) + " freed in all"
			}
			out = append(out, one)
		}
		events = events[run:]
	}
	return out
}

// With adds events to a timeline, from a time on, and only those about a pod if one is named as for
// [ReadTimeline]. It adds no event twice.
func (t Timeline) With(events []Event, since time.Time, pod string) Timeline {
	t.Events = slices.Clone(t.Events)
	there := map[EventKey]bool{}
	for _, e := range t.Events {
		there[e.Key()] = true
	}
	for _, e := range events {
		if e.concerns(since, pod) && !there[e.Key()] {
			there[e.Key()] = true
			t.Events = append(t.Events, e)
		}
	}
	slices.SortStableFunc(t.Events, func(a, b Event) int { return a.At.Compare(b.At) })
	return t
}

func (e Event) concerns(since time.Time, pod string) bool {
	return !e.At.Before(since) && (pod == "" || e.UID == pod || e.Pod == pod || strings.HasSuffix(e.Pod, "/"+pod))
}

// WriteText prints a timeline in readable form. It may contain text from API servers, runtimes and
// foreign files: none of that can start a new line or control the terminal.
func (t Timeline) WriteText(w io.Writer, _ time.Time) error {
	out := termtext.NewWriter(w)
	if len(t.Events) == 0 {
		out.Printf("No events found.\n")
	}
	var last time.Time
	for _, e := range together(t.Events) {
		at := ""
		if !e.At.Equal(last) {
			at, last = e.At.UTC().Format(time.RFC3339), e.At
		}
		what := e.Text
		if who := cmp.Or(e.Pod, e.UID); who != "" {
			what = who + " " + what
		}
		kind := e.What
		if kind == Held {
			kind = "had" // a pod that is held may not start
		}
		out.Printf("%-20s  %-9s  %s\n", at, termtext.Name(kind), termtext.Name(what))
	}
	if t.Note != "" {
		out.Printf("! %s\n", termtext.Name(t.Note))
	}
	return out.Err()
}
