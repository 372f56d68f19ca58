package simulate

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/config/strict"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/view/outcome"
	"github.com/cleave-cri/cleave/internal/view/webpage"
	"github.com/cleave-cri/cleave/lab/scenario"
)

// Options configure how a scenario is played and shown.
type Options struct {
	// Profile is kubelet or cleave.
	Profile string
	// Compare plays both profiles and shows the difference.
	Compare bool
	// JSON shows results as JSON.
	JSON bool
	// YAML shows results as YAML, with the keys of JSON.
	YAML bool
	// Record, if not nil, receives the records of the decisions.
	Record io.Writer
	// HTML, if not empty, is the file to write the page to.
	HTML string
}

// ErrUnexpected says that an outcome differs from the scenario's expectations; the page has the
// differences.
var ErrUnexpected = errors.New("the outcome differs from the scenario's expectations")

// Outcome is one run with its differences from the expectations.
type Outcome struct {
	Result *sim.Result
	// Expected says that the scenario has expectations for this profile.
	Expected   bool
	Unexpected []string `json:",omitempty"`
	// Doubts name thresholds in the scenario that are probably not what was meant.
	Doubts []string `json:",omitempty"`
	// Settings describe what the scenario sets for this profile alone.
	Settings []string `json:",omitempty"`
}

// Play plays a scenario under a profile, and keeps the records of the decisions: on a node of 2,000
// pods they take gigabytes.
func Play(s *scenario.Scenario, profile sim.Profile) (Outcome, error) {
	return play(s, profile, sim.PlayRecorded)
}

func play(s *scenario.Scenario, profile sim.Profile, with func(*sim.World, sim.Profile) (*sim.Result, error)) (Outcome, error) {
	result, err := with(World(s), profile)
	if err != nil {
		return Outcome{}, err
	}
	expect, ok := s.Expect[string(profile)]
	return Outcome{Result: result, Expected: ok, Unexpected: Check(expect, result), Doubts: s.Doubts, Settings: ownSettings(s, profile)}, nil
}

// Run plays a scenario file or a built-in example, and shows the outcome. The error is
// ErrUnexpected if that differs from the scenario's expectations.
func Run(w io.Writer, file string, o Options) error {
	profiles := []sim.Profile{sim.Profile(o.Profile)}
	switch {
	case o.Compare:
		profiles = []sim.Profile{sim.KubeletProfile, sim.CleaveProfile}
	case o.Profile != string(sim.KubeletProfile) && o.Profile != string(sim.CleaveProfile):
		return fmt.Errorf("--profile %q: choose kubelet or cleave", o.Profile)
	}
	s, err := scenario.SimulatorExamples.Load(file)
	if err != nil {
		return err
	}
	var outcomes []Outcome
	with := sim.Play
	if o.Record != nil {
		with = sim.PlayRecorded
	}
	for _, profile := range profiles {
		outcome, err := play(s, profile, with)
		if err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		outcomes = append(outcomes, outcome)
	}
	if o.Record != nil {
		if err := writeRecords(o.Record, outcomes); err != nil {
			return err
		}
	}
	if o.HTML != "" {
		if err := writeHTML(o.HTML, s, profiles); err != nil {
			return err
		}
	}
	out := termtext.NewWriter(w)
	for _, doubt := range s.Doubts {
		if !o.JSON && !o.YAML {
			out.Printf("WARNING: %s\n\n", termtext.Name(doubt))
		}
	}
	switch {
	case o.JSON:
		encoder := json.NewEncoder(out)
		encoder.SetIndent("", "  ")
		if err := encoder.Encode(outcomes); err != nil {
			return fmt.Errorf("show results: %w", err)
		}
	case o.YAML:
		if err := termtext.YAML(out, outcomes); err != nil {
			return fmt.Errorf("show results: %w", err)
		}
	case o.Compare:
		writeComparison(out, s, outcomes)
	default:
		writeTimeline(out, s, outcomes[0])
	}
	if err := out.Err(); err != nil {
		return err
	}
	for _, outcome := range outcomes {
		if len(outcome.Unexpected) > 0 {
			return fmt.Errorf("%s under the %s profile: %w: %s", file, outcome.Result.Profile, ErrUnexpected, strings.Join(strict.Abridge(outcome.Unexpected), "; "))
		}
	}
	return nil
}

func writeRecords(w io.Writer, outcomes []Outcome) error {
	var line []byte
	for _, o := range outcomes {
		for _, r := range o.Result.Records {
			var err error
			if line, err = record.Append(line[:0], r); err != nil {
				return err
			}
			if _, err := w.Write(line); err != nil {
				return fmt.Errorf("write records: %w", err)
			}
		}
	}
	return nil
}

// mostLines is the highest number of lines shown of a timeline.
const mostLines = 80

func writeTimeline(w *termtext.Writer, s *scenario.Scenario, o Outcome) {
	r := o.Result
	w.Printf("%s\n%s under the %s profile\n\n", termtext.Name(s.Title), s.Lasts, r.Profile)
	writeSettings(w, o.Settings)
	lines := timeline(r.Events)
	for i, l := range lines {
		if i == mostLines {
			w.Printf("%10s  %d more; --json has all\n", "…", len(lines)-i)
			break
		}
		w.Printf("%10s  %-8s %s\n", l.at, l.by, l.text)
	}
	if len(lines) == 0 {
		w.Printf("no events\n")
	}
	w.Printf("\n")
	for _, f := range Summary(r) {
		w.Printf("%-28s %s\n", f.Label, f.Text)
	}
	writeExpectations(w, []Outcome{o})
}

func writeExpectations(w *termtext.Writer, outcomes []Outcome) {
	for _, o := range outcomes {
		switch {
		case len(o.Unexpected) > 0:
			for _, line := range strict.Abridge(o.Unexpected) {
				w.Printf("\nNOT AS EXPECTED (%s): %s\n", o.Result.Profile, line)
			}
		case o.Expected:
			w.Printf("\nas expected (%s)\n", o.Result.Profile)
		}
	}
}

// writeComparison shows where the outcomes of both profiles differ.
func writeComparison(w *termtext.Writer, s *scenario.Scenario, outcomes []Outcome) {
	w.Printf("%s\n\n", termtext.Name(s.Title))
	writeSettings(w, outcomes[1].Settings)
	a, b := Summary(outcomes[0].Result), Summary(outcomes[1].Result)
	names := make([]string, 0, len(a))
	for _, f := range slices.Concat(a, b) {
		if !slices.Contains(names, f.Label) {
			names = append(names, f.Label)
		}
	}
	value := func(list []webpage.Line, name string) string {
		for _, f := range list {
			if f.Label == name {
				return f.Text
			}
		}
		return "-"
	}
	width := len("kubelet")
	for _, name := range names {
		width = max(width, len([]rune(value(a, name))))
	}
	width = min(width, 48)
	w.Printf("  %-28s %-*s %s\n", "", width, "kubelet", "cleave")
	for _, name := range names {
		mark := " "
		if value(a, name) != value(b, name) {
			mark = "*"
		}
		w.Printf("%s %-28s %-*s %s\n", mark, name, width, value(a, name), value(b, name))
	}
	writeExpectations(w, outcomes)
}

type line struct{ at, by, text string }

// timeline converts events to lines; the same event for several things at once is one line.
func timeline(events []sim.Event) []line {
	var out []line
	for i := 0; i < len(events); {
		e, j := events[i], end(events, i)
		l := line{at: clock(e.At), by: e.By, text: sentence(events[i:j])}
		// Repetitions are shown once.
		k, more := j, 0
		for again := end(events, k); k < len(events) && alike(e, events[k]); again = end(events, k) {
			k, more = again, more+1
		}
		if more > 2 {
			l.text += fmt.Sprintf("; repeated %d times until %s", more+1, clock(events[k-1].At))
			j = k
		}
		out = append(out, l)
		i = j
	}
	return out
}

// end is the index after the events that are shown together with event i.
func end(events []sim.Event, i int) int {
	j := i + 1
	for j < len(events) && together(events[i], events[j]) {
		j++
	}
	return j
}

// alike says whether b repeats a later.
func alike(a, b sim.Event) bool {
	return a.By == b.By && a.What == b.What && a.Rule == b.Rule && a.Subject == b.Subject && a.Detail == b.Detail
}

func together(a, b sim.Event) bool {
	return a.At == b.At && a.By == b.By && a.What == b.What && a.Rule == b.Rule && a.Detail == b.Detail
}

func clock(d time.Duration) string { return d.Round(time.Second / 10).String() }

// sentence describes events of one kind at one time.
func sentence(events []sim.Event) string {
	e := events[0]
	subjects := make([]string, 0, len(events))
	var bytes int64
	for _, one := range events {
		subjects = append(subjects, one.Subject)
		bytes += one.Bytes
	}
	who := outcome.Counted(subjects)
	size := termtext.Bytes(uint64(max(0, bytes)))
	switch e.What {
	case sim.ThresholdDue:
		return fmt.Sprintf("%s is short: %s available, less than %s", who, inUnit(e, e.Bytes), inUnit(e, e.Wanted))
	case sim.PressureOver:
		return "pressure is over"
	case sim.ReclaimForeseen:
		return fmt.Sprintf("%s will be short in %s: %s available, %s needed; reclaim begins", who, e.Detail, inUnit(e, e.Bytes), inUnit(e, e.Wanted))
	case sim.ImageRemoved:
		return fmt.Sprintf("deletes images %s: %s", who, size)
	case sim.DeadRemoved:
		return fmt.Sprintf("deletes dead containers %s: %s", who, size)
	case sim.LogRemoved:
		return fmt.Sprintf("deletes rotated logs of %s: %s", who, size)
	case sim.NotRemoved:
		return fmt.Sprintf("could not delete %s: %s", who, e.Detail)
	case sim.PodEvicted:
		return fmt.Sprintf("evicts %s because of %s; it has %s", who, e.Detail, size)
	case sim.PodRejected:
		return "rejects " + who
	case sim.PodHeld:
		return "keeps " + who + " from starting"
	case sim.PodAnew:
		return fmt.Sprintf("%s is recreated", who)
	case sim.VictimLives:
		return fmt.Sprintf("%s is not evicted: the reclaim was enough for %s", who, e.Detail)
	case sim.HeldBack:
		if e.Wanted > 0 {
			return fmt.Sprintf("evicts no pod: %s of the growth of %s have no known owner, perhaps %s", size, termtext.Bytes(uint64(e.Wanted)), e.Detail)
		}
		return fmt.Sprintf("evicts no pod%s: %s", about(e.Subject), e.Detail)
	case sim.NoSpace:
		return fmt.Sprintf("no space for %s", who)
	case sim.PullRefused:
		return fmt.Sprintf("refused to pull %s: its download can't fit", who)
	case sim.PullFailed:
		return fmt.Sprintf("no space to pull %s for %s", who, e.Detail)
	case sim.NotRotated:
		return fmt.Sprintf("could not rotate the log of %s", who)
	case sim.KubeletWaited:
		if e.Rule == string(control.Relieved) || e.Rule == string(control.Corrected) {
			return "the kubelet has waited " + e.Detail + ", and the shortage is over"
		}
		if e.Rule == string(control.Deferred) {
			return "the kubelet drops a pass, since the shortage may yet end by itself"
		}
		return "the kubelet has waited " + e.Detail + ", and now acts itself"
	case sim.Blind:
		return "has no figures and decides nothing"
	case sim.Restarted:
		return "restarts and loses its history"
	default:
		return strings.Join(slices.DeleteFunc([]string{string(e.What), who, e.Detail}, func(s string) bool { return s == "" }), " ")
	}
}

func about(subject string) string {
	if subject == "" {
		return ""
	}
	return ", not even " + subject
}

// inUnit formats a number in the unit of an event's signal.
func inUnit(e sim.Event, n int64) string {
	if strings.Contains(e.Subject, "inodesFree") {
		return fmt.Sprintf("%d inodes", n)
	}
	return termtext.Bytes(uint64(max(0, n)))
}
