package inspect

import (
	"encoding/json"
	"errors"
	"flag"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/live"
	"github.com/cleave-cri/cleave/kubectl"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/web"
)

var seed = flag.Uint64("seed", 1, "the seed of the first random node")

const randomNodes = 300

// onRandomNodes runs a check on each, with a clock that stands still.
func onRandomNodes(t *testing.T, check func(*testing.T, *randomNode, *rand.Rand)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		for i := range uint64(randomNodes) {
			r := rand.New(rand.NewPCG(*seed+i, 0))
			if check(t, newRandomNode(r, time.Now()), r); t.Failed() {
				t.Fatalf("with -seed %d", *seed+i)
			}
		}
	})
}

func same[T any](t *testing.T, what string, want, got T) {
	t.Helper()
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// sent is a value as a client gets it.
func sent[T any](t *testing.T, value T) (got T) {
	t.Helper()
	data, err := json.Marshal(value)
	if err = errors.Join(err, json.Unmarshal(data, &got)); err != nil {
		t.Fatal(err)
	}
	return got
}

// From the same facts every form gives the same line, state and causes, and these are the true ones.
func TestAllFormsAgree(t *testing.T) {
	t.Parallel()
	states := map[assessment.State]int{}
	onRandomNodes(t, func(t *testing.T, n *randomNode, _ *rand.Rand) {
		daemon := n.inspector(0)
		s := sent(t, daemon.statusOf(n.state))
		for _, d := range s.Assessment {
			states[d.State]++
		}
		checkTruth(t, n, s)
		lone := n.inspector(node.Workers).statusOf(n.state)
		lone.Mode, lone.Direct = view.ModeNone, &view.Direct{}
		same(t, "the command without a daemon", s.Assessment, sent(t, lone).Assessment)
		same(t, "its verdict", s.Verdict(time.Now()), lone.Verdict(time.Now()))
		checkController(t, n, s)
		checkOlder(t, s)
		checkChart(t, s)
		checkPage(t, s)
		checkMetrics(t, s, daemon.Metrics(n.state, proxy.Counters{}, nil))
		n.state.History, n.state.Layout.Places = nil, n.state.Layout.Places[:4] // a kubelet knows neither
		checkWithoutChart(t, n, daemon.statusOf(n.state))
	})
	for _, state := range []assessment.State{assessment.Short, assessment.Pressure, assessment.Filling, assessment.Tight, assessment.OK} {
		if states[state] < randomNodes/30 {
			t.Errorf("only %d disks were %s", states[state], state)
		}
	}
}

func causesOf(causes []assessment.Cause) (uids []string) {
	for _, c := range causes {
		uids = append(uids, c.Pod.UID)
	}
	return uids
}

func checkTruth(t *testing.T, n *randomNode, s view.Status) {
	t.Helper()
	verdict := strings.Join(s.Verdict(time.Now()), "\n")
	for i, d := range s.Assessment {
		line, has := n.lines[d.Signal]
		if !has {
			line = d.Capacity / d.Pick(10, 20)
		}
		same(t, "the line", line, d.Line)
		same(t, "short", d.Available < line, d.Short())
		var causes []string
		if n.writer != "" && !d.Inodes && d.Device == n.on(fsstats.ContainerFS).Device.String() {
			causes = []string{n.writer}
			if !d.Short() && i != len(s.Short) {
				t.Errorf("the disk that fills comes after one that stands still:\n%s", verdict)
			}
			if d.Short() && !strings.Contains(verdict, "GROWS  shop/"+strings.TrimPrefix(n.writer, "uid-")) {
				t.Errorf("the writer is not named:\n%s", verdict)
			}
		}
		same(t, "the causes", causes, causesOf(d.Causes))
		if first, _, _ := strings.Cut(verdict, "\n"); i == 0 && !strings.Contains(first, "below "+strings.TrimSuffix(d.Format(line), " inodes")) {
			t.Errorf("the headline lacks the line %d: %s", line, first)
		}
	}
}

// With reclaim the controller's hard lines are the assessment's. It has just started, and so knows of no growth.
func checkController(t *testing.T, n *randomNode, s view.Status) {
	t.Helper()
	beside := view.Beside{Decisions: n.decisions(), Pressure: s.Pressure}
	with := view.StatusOf(n.state, beside, time.Now())
	for _, d := range s.Assessment {
		other := with.Assessment.Get(d.Device, d.Inodes)
		same(t, "with reclaim", []any{d.Line, d.Short(), d.Causes}, []any{other.Line, other.Short(), other.Causes})
		if hard := n.hardLines[d.Signal]; hard > 0 {
			decided := assessment.DecisionOn(beside.Decisions, s.Filesystem(d.Device).Roles, d.Inodes)
			same(t, "the controller", []any{hard, hard, d.Hard().Met}, []any{d.Hard().Least, uint64(decided.Line), decided.Short})
		}
	}
}

// An older daemon sends no assessment, and no forecast for a filesystem that is short of anything.
func checkOlder(t *testing.T, s view.Status) {
	t.Helper()
	older := s
	older.Assessment = nil
	got := sent(t, older).Assessment
	for _, want := range s.Assessment {
		d := got.Get(want.Device, want.Inodes)
		same(t, "from an older daemon", []any{want.Line, s.Assessment.On(d.Device)[0].State, want.Causes}, []any{d.Line, got.On(d.Device)[0].State, d.Causes})
	}
}

func checkChart(t *testing.T, s view.Status) {
	t.Helper()
	rows, first := sent(t, s.Disks()), s.Assessment[0]
	same(t, "the plugin with the chart", []any{len(s.Filesystems), first.Line, first.State, first.Causes}, []any{len(rows), rows[0].Threshold, rows[0].State, rows[0].Causes})
	var table strings.Builder
	if err := (kubectl.Nodes{{Disks: rows, DiskPressure: *rows[0].DiskPressure}}).WriteText(&table); err != nil {
		t.Fatal(err)
	}
	same(t, "SHORT in\n"+table.String(), first.Short(), strings.Contains(table.String(), "SHORT"))
	if !first.Short() {
		same(t, "DiskPressure in\n"+table.String(), s.Pressure.Since != nil, strings.Contains(table.String(), "DiskPressure"))
	}
}

func checkWithoutChart(t *testing.T, n *randomNode, s view.Status) {
	t.Helper()
	c, err := kubectl.Connect(&rest.Config{Host: "http://api.test", Transport: n}, "cleave")
	if err != nil {
		t.Fatal(err)
	}
	c.Debug.Notice = io.Discard
	nodes, err := c.Disks(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	names := cmp.Options{cmpopts.IgnoreFields(gateway.Disk{}, "Device", "Largest", "DiskPressure"), cmpopts.IgnoreFields(finding.Finding{}, "Device", "Summary")}
	if diff := cmp.Diff(s.Disks(), nodes[0].Disks, names); diff != "" {
		t.Errorf("the plugin without the chart (-want +got): %s\n%s", nodes[0].Problem, diff)
	}
}

func checkPage(t *testing.T, s view.Status) {
	t.Helper()
	p := live.Panel(s, time.Now(), archive.History{}, time.Now(), time.Now())
	var summary string
	for _, line := range p.Summary {
		summary += line.Text + "\n"
	}
	same(t, "the page's first disk", s.Assessment[0].Device, p.Disks[0].Device)
	for _, shown := range p.Disks {
		for inodes, short := range map[bool]bool{false: shown.ShortBytes, true: shown.ShortInodes} {
			d, by, lines := s.Assessment.Get(shown.Device, inodes), history.ByMinimum, map[string]uint64{}
			if len(d.Marks) > 0 {
				by = history.ByKubelet
			}
			for _, line := range shown.Thresholds {
				if line.Of(inodes) > 0 {
					lines[line.By] = uint64(line.Of(inodes))
				}
			}
			same(t, "the page", []any{map[string]uint64{by: d.Line}, d.Short()}, []any{lines, short})
			for _, c := range d.Causes {
				if !strings.Contains(summary, c.Name) && (d.Short() || !s.IsShort(s.Filesystem(d.Device))) {
					t.Errorf("the page lacks the cause %s:\n%s", c.Name, summary)
				}
			}
		}
	}
}

func checkMetrics(t *testing.T, s view.Status, v web.Values) {
	t.Helper()
	for _, f := range v.Filesystems {
		first := s.Assessment.On(f.Device)[0]
		same(t, "the metrics of "+f.Role, []bool{first.Short(), first.Forecast != nil}, []bool{f.Short, f.ShortInSeconds != nil})
	}
	want, got := map[string][]any{}, map[string][]any{}
	for _, d := range s.Assessment {
		if d.Signal != "" {
			want[string(d.Signal)] = []any{(float64(d.Available) - float64(d.Line)) / float64(d.Capacity), causesOf(d.Causes)}
		}
	}
	for _, a := range v.Assessments {
		var uids []string
		for _, c := range a.Causes {
			uids = append(uids, c.UID)
		}
		got[a.Signal] = []any{a.RoomRatio, uids}
	}
	same(t, "the metrics", want, got)
}
