package explain

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// day has the records of a day: a collection, and a pass in which too little could be deleted and a
// pod was evicted.
func day(t *testing.T) (file string, noon time.Time) {
	t.Helper()
	noon = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	bytes := func(n int64) *int64 { return &n }
	records := []record.Record{
		{
			Format: record.Format, Engine: engine.Version, Decider: "cleave", Input: engine.Input{Now: noon.Add(-time.Hour)}, Collection: &record.Collection{Name: "unused images", Asked: true},
			Steps: []record.Step{{Kind: engine.UnusedImages, Items: []record.Item{{ID: "a", Rule: "GAP-25", ExpectedBytes: bytes(2 << 20), ActualBytes: bytes(1 << 20)}, {ID: "b", Rule: "GAP-25", Error: "it is in use"}}}},
		},
		{
			Format: record.Format, Engine: engine.Version, Decider: "cleave",
			Input:    engine.Input{Now: noon, Pods: []engine.Pod{{UID: "u1", Namespace: "shop", Name: "web"}}},
			Decision: engine.Decision{Outcome: engine.Pressure, Threshold: engine.Threshold{Signal: engine.NodeFSAvailable}, Victim: &engine.Eviction{UID: "u1", Namespace: "shop", Name: "web", Cause: "nodefs.available"}},
			Steps:    []record.Step{{Kind: engine.DeadContainers}},
			Evicted:  []record.Evicted{{UID: "u1", At: noon.Add(time.Second), ExpectedBytes: bytes(3 << 30)}, {UID: "u9", At: noon.Add(2 * time.Second)}},
		},
	}
	file, _ = written(t, records...)
	return file, noon
}

func TestTimeline(t *testing.T) {
	t.Parallel()
	file, noon := day(t)
	all, err := ReadTimeline(file, time.Time{}, "")
	if err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	if err := all.WriteText(&got, noon); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"2026-05-01T11:00:00Z  collected  unused images, on request\n",
		"                      reclaimed  " + string(engine.UnusedImages) + ": 1 of 2 deleted, 1.0Mi freed, 2.0Mi expected, 1 failed: it is in use\n",
		"2026-05-01T12:00:00Z  pressure   nodefs.available",
		"                      reclaimed  " + string(engine.DeadContainers) + ": nothing to delete\n",
		"2026-05-01T12:00:01Z  evicted    shop/web for nodefs.available, used 3.0Gi\n",
		"2026-05-01T12:00:02Z  evicted    u9 for nodefs.available\n",
	} {
		if !strings.Contains(got.String(), want) {
			t.Errorf("%q is missing:\n%s", want, got.String())
		}
	}
	for _, tc := range []struct {
		name  string
		since time.Time
		pod   string
		want  []string
	}{
		{"since", noon, "", []string{"pressure", "reclaimed", "evicted", "evicted"}},
		{"pod", time.Time{}, "web", []string{"evicted"}}, {"pod in a namespace", time.Time{}, "shop/web", []string{"evicted"}}, {"UID", time.Time{}, "u9", []string{"evicted"}},
		{"part of a name", time.Time{}, "eb", nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			part, err := ReadTimeline(file, tc.since, tc.pod)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, e := range part.Events {
				got = append(got, e.What)
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// A file that ends within a record is reported as such; for a missing file the
// error says what to do.
func TestTimelineOfOddFiles(t *testing.T) {
	t.Parallel()
	file, _ := day(t)
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, text[:len(text)-20], 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := ReadTimeline(file, time.Time{}, ""); err != nil || !strings.Contains(got.Note, "not whole") || len(got.Events) != 2 {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := ReadTimeline(filepath.Join(t.TempDir(), "none"), time.Time{}, ""); err == nil || !strings.Contains(err.Error(), "reclaim.enabled") {
		t.Errorf("got %v", err)
	}
}

func TestAStepSaysWhatItSkipped(t *testing.T) {
	t.Parallel()
	step := record.Step{Kind: engine.OldLogs, Items: []record.Item{{ID: "a", Note: record.TooSmall}, {ID: "b"}}}
	if got, want := stepText(step, engine.NodeFSAvailable), "old logs: 0 of 2 deleted, 0 freed, 0 expected, 1 skipped as too small to help"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A dry run deletes nothing, so its disk stays short even where no pod would have had to go.
func TestAVictimOfADryRun(t *testing.T) {
	t.Parallel()
	const certain, possible = "shop/web would be evicted", "shop/web would be evicted if deleting is not enough"
	image := record.Step{Items: []record.Item{{ID: "a"}}}
	for _, tc := range []struct {
		name    string
		step    record.Step
		verdict *record.Verdict
		want    string
	}{
		{"an image can go", image, nil, possible},
		{"images are not known yet", record.Step{Error: "too early"}, nil, possible},
		{"nothing can go", record.Step{}, nil, certain},
		{"deleting was not enough", image, &record.Verdict{}, certain},
	} {
		d := engine.Decision{Outcome: engine.Pressure, Victim: &engine.Eviction{Namespace: "shop", Name: "web"}}
		if got := Events(record.Record{Decision: d, Steps: []record.Step{tc.step}, Verdict: tc.verdict})[0].Text; !strings.HasSuffix(got, tc.want) {
			t.Errorf("%s: got %q, want %q", tc.name, got, tc.want)
		}
	}
}

// TestAVictimThatIsLeaving: passes go on while an evicted pod ends, and choose it again.
func TestAVictimThatIsLeaving(t *testing.T) {
	t.Parallel()
	for gone, want := range map[string]string{"u1": "shop/web is already being evicted", "u2": "shop/web would be evicted"} {
		r := record.Record{
			State:    engine.State{Gone: []engine.Departure{{UID: gone}}},
			Decision: engine.Decision{Outcome: engine.Pressure, Victim: &engine.Eviction{UID: "u1", Namespace: "shop", Name: "web"}},
		}
		if got := Events(r)[0].Text; !strings.HasSuffix(got, want) {
			t.Errorf("after the eviction of %s it says %q, want %q", gone, got, want)
		}
		r.Input.Pods = []engine.Pod{{UID: "u1", Namespace: "shop", Name: "web"}}
		r.Decision.Ranking = []engine.Ranked{{UID: "u1"}}
		for _, sentences := range [][]string{Sentences(r, "web"), IfShort(r, "web")} {
			if got := strings.Join(sentences, " "); !strings.Contains(got, want) {
				t.Errorf("after the eviction of %s it explains %q, want %q", gone, got, want)
			}
		}
	}
}

// TestABarredPodThatIsLeaving: once its container is gone, an evicted pod uses no more than it requests.
func TestABarredPodThatIsLeaving(t *testing.T) {
	t.Parallel()
	for gone, leaving := range map[string]bool{"u1": true, "u2": false} {
		r := record.Record{
			Input:    engine.Input{Pods: []engine.Pod{{UID: "u1", Namespace: "shop", Name: "web"}}},
			State:    engine.State{Gone: []engine.Departure{{UID: gone}}},
			Decision: engine.Decision{Outcome: engine.Pressure, NoVictim: "Protected", Barred: []engine.Bar{{UID: "u1", Why: engine.WithinRequest}}},
		}
		for _, got := range []string{Events(r)[0].Text, strings.Join(Sentences(r, ""), " ")} {
			for text, want := range map[string]bool{"shop/web is already being evicted": leaving, "shop/web stays": !leaving, "may not be evicted": !leaving} {
				if strings.Contains(got, text) != want {
					t.Errorf("after the eviction of %s it says %q; want %q in it: %t", gone, got, text, want)
				}
			}
		}
	}
}

// A pod is called evicted only once its eviction has ended it.
func TestAFailedEvictionIsNone(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		end  record.Departure
		want string
	}{
		"it succeeds":              {record.Departure{Requested: true}, "requested evicted gone"},
		"it fails":                 {record.Departure{Requested: true, Error: "the API server is away"}, "requested stays"},
		"the pod completes":        {record.Departure{Requested: true, Needless: true}, "requested gone"},
		"a budget allows it":       {record.Departure{Refusable: true}, "requested evicted gone"},
		"a budget refuses":         {record.Departure{Refusable: true, Error: "its budget forbids it"}, "requested stays"},
		"an older cleave's record": {record.Departure{}, "evicted gone"},
	} {
		asked, ended := record.Record{Evicted: []record.Evicted{{Requested: tc.end.Requested, Refusable: tc.end.Refusable}}}, record.Record{Departure: &tc.end}
		var got []string
		for _, e := range append(Events(asked)[1:], Events(ended)...) {
			got = append(got, e.What)
		}
		if said := Sentences(ended, "")[0]; strings.Join(got, " ") != tc.want || strings.Contains(said, "evicted") != strings.Contains(tc.want, "evicted") {
			t.Errorf("%s: %q and %q, want %s", name, got, said, tc.want)
		}
	}
}

// TestAFailedDeletionSaysWhy: explain names the error of an item, as the timeline does.
func TestAFailedDeletionSaysWhy(t *testing.T) {
	t.Parallel()
	const why = "the container is running"
	if got := items([]record.Item{{ID: "c1", Error: why}}); !strings.Contains(got, "failed: "+why) {
		t.Errorf("it says %q, want the error", got)
	}
}

// TestDepartures: the timeline and explain say how an eviction ended, for the pod concerned.
func TestDepartures(t *testing.T) {
	t.Parallel()
	told := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	bytes := func(n int64) *int64 { return &n }
	gone := record.Departure{UID: "u1", Namespace: "shop", Name: "web", Cause: "nodefs.available", Told: told}
	for _, tc := range []struct {
		name             string
		expected, actual *int64
		failure          string
		what, text       string
		sentence         string
	}{
		{"gone", bytes(1 << 30), bytes(3 << 30), "", "gone", "ended 1.5s after its eviction; it had 1.0Gi when it was chosen, 3.0Gi at its end", "shop/web, evicted for nodefs.available, ended 1.5s after"},
		{"a figure below zero, as older records have", bytes(3 << 30), bytes(-5), "", "gone", "ended 1.5s after its eviction; it had 3.0Gi when it was chosen, 0 at its end", "ended"},
		{"its containers stay", bytes(3 << 30), nil, "", "gone", "ended 1.5s after its eviction; it had 3.0Gi when it was chosen", "ended"},
		{"not measured", nil, nil, "", "gone", "ended 1.5s after its eviction", "ended"},
		{"stays", bytes(3 << 30), nil, "the API server is away", "stays", "still running 1.5s after its eviction: the API server is away", "shop/web, evicted for nodefs.available, still running 1.5s after"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			d := gone
			d.ExpectedBytes, d.ActualBytes, d.Error = tc.expected, tc.actual, tc.failure
			r := record.Record{Format: record.Format, Engine: engine.Version, Decider: "cleave", Input: engine.Input{Now: told.Add(1500 * time.Millisecond)}, Departure: &d}
			want := []Event{{At: r.Input.Now, What: tc.what, Pod: "shop/web", UID: "u1", Text: tc.text}}
			if got := Events(r); !slices.Equal(got, want) {
				t.Errorf("events %+v, want %+v", got, want)
			}
			for _, pod := range []string{"", "web", "shop/web", "u1"} {
				if got := Sentences(r, pod); len(got) != 1 || !strings.Contains(got[0], tc.sentence) || !strings.Contains(got[0], tc.text) {
					t.Errorf("of %q it says %q", pod, got)
				}
			}
			d.Told = r.Input.Now.Add(time.Hour) // the clock was set back
			if _, got := departureText(r); !strings.Contains(got, "after its eviction at 2026-05-01T13:00:01Z") {
				t.Errorf("it says %q", got)
			}
			if got := Sentences(r, "other"); len(got) != 0 {
				t.Errorf("of another pod it says %q", got)
			}
			if differences, err := record.Replay(r); err != nil || len(differences) > 0 {
				t.Errorf("made again: %v, %v", differences, err)
			}
		})
	}
}

// TestTimelineOfForeignText: text from an API server or a runtime is shown on one line, and can't
// control the terminal; programs get it unchanged.
func TestTimelineOfForeignText(t *testing.T) {
	t.Parallel()
	const said = "admission webhook \x1b[2J\nsays no\u202e"
	r := record.Record{
		Input:      engine.Input{Pods: []engine.Pod{{UID: "u1", Namespace: "shop", Name: "web\x1b"}}},
		Collection: &record.Collection{Name: "unused images"},
		Evicted:    []record.Evicted{{UID: "u1", Error: said}, {UID: "u2\r"}},
	}
	events := Events(r)
	if got := events[1].Text; !strings.HasSuffix(got, said) {
		t.Errorf("got %q", got)
	}
	var text strings.Builder
	if err := (Timeline{Events: events, Note: "a\tb"}).WriteText(&text, time.Time{}); err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(text.String(), "\n"); n != len(events)+1 || strings.ContainsAny(text.String(), "\x1b\r\t\u202e") {
		t.Errorf("%d lines: %q", n, text.String())
	}
	if want := `shop/web\x1b`; !strings.Contains(text.String(), want) {
		t.Errorf("%s is missing in %s", want, text.String())
	}
}

// TestExplainForeignText: the same for cleave explain, with a foreign file.
func TestExplainForeignText(t *testing.T) {
	t.Parallel()
	text, err := record.Append(nil, record.Record{Format: record.Format, Engine: engine.Version, Decider: "cleave\x1b[2J", Decision: engine.Decision{Rule: "a\nb"}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "records")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	if err := Explain(&got, file, ""); err != nil || strings.Count(got.String(), "\n") != 1 || strings.Contains(got.String(), "\x1b") {
		t.Errorf("%q, %v", got.String(), err)
	}
}

// TestManyForeseenAreOneLine: a disk that fills slowly is foreseen again and again, and each time a
// little is deleted.
func TestManyForeseenAreOneLine(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	var line Timeline
	for i := range 4 {
		now := at.Add(time.Duration(i) * time.Minute)
		line.Events = append(line.Events, Event{At: now, What: "foreseen", Text: "nodefs.available: 9 free of 80"}, Event{At: now, What: "reclaimed", Text: "unused images", FreedBytes: 1 << 20}, Event{At: now, What: "calm"})
	}
	line.Events = append(line.Events, Event{At: at.Add(time.Hour), What: "foreseen", Text: "nodefs.available: 8 free of 80"}, Event{At: at.Add(time.Hour), What: "evicted", Pod: "shop/web", Text: "by it"})
	var out strings.Builder
	if err := line.WriteText(&out, at); err != nil {
		t.Fatal(err)
	}
	want := `2026-01-02T03:04:05Z  foreseen   nodefs.available: nearly short 5 times until 04:04:05, 4.0Mi freed in all
2026-01-02T04:04:05Z  evicted    shop/web by it
`
	if out.String() != want {
		t.Errorf("got\n%s", out.String())
	}
}

func TestTimelineNamesDeletedHostFiles(t *testing.T) {
	t.Parallel()
	step := record.Step{Kind: engine.HostFiles}
	for _, path := range []string{"/l/1", "/l/2", "/l/3", "/l/4", "/l/5"} {
		step.Items = append(step.Items, record.Item{ID: path, ActualBytes: new(int64(1 << 20))})
	}
	step.Items = append(step.Items, record.Item{ID: "/l/stays"})
	if got := Events(record.Record{Steps: []record.Step{step}})[1].Text; !strings.HasPrefix(got, "host files: 5 of 6 deleted") || !strings.HasSuffix(got, "(/l/1, /l/2, /l/3, 2 more)") {
		t.Error(got)
	}
}

// A pod with a million empty files frees no bytes, which reads as if its eviction had not helped.
func TestNoBytesForAShortageOfInodes(t *testing.T) {
	t.Parallel()
	for signal, want := range map[engine.Signal]int{engine.NodeFSAvailable: 3, engine.NodeFSInodesFree: 0} {
		pass := Events(record.Record{
			Decision: engine.Decision{Outcome: engine.Foreseen, Threshold: engine.Threshold{Signal: signal}},
			Steps:    []record.Step{{Kind: engine.DeadContainers, Items: []record.Item{{ID: "a", ActualBytes: new(int64)}}}},
		})
		gone := Events(record.Record{Departure: &record.Departure{Cause: engine.Cause(signal), ActualBytes: new(int64)}})
		var got strings.Builder
		err := Timeline{Events: slices.Concat(pass, gone, slices.Repeat(pass, leastTogether))}.WriteText(&got, time.Time{})
		if err != nil || strings.Count(got.String(), "freed")+strings.Count(got.String(), "it had") != want {
			t.Errorf("%s: %v; want %d figures of bytes in:\n%s", signal, err, want, &got)
		}
	}
}
