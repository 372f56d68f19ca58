package live

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

// roomyNode has a root disk that is half empty, with one idle pod, and an empty tmpfs.
func roomyNode() view.Status {
	disk := func(minor uint32, available uint64, roles ...fsstats.Role) view.FilesystemStatus {
		f := fsstats.Filesystem{Device: fsstats.Device{Minor: minor}, CapacityBytes: 10 << 30, AvailableBytes: available}
		return view.FilesystemStatus{Disk: node.Disk{Filesystem: f, Roles: roles}}
	}
	return view.Status{
		Kubelet:     &view.KubeletStatus{PID: 1, Thresholds: view.ThresholdsOf(assessment.DefaultThresholds()...)},
		Filesystems: []view.FilesystemStatus{disk(1, 5<<30, fsstats.NodeFS, fsstats.ImageFS, fsstats.ContainerFS), disk(2, 10<<30, "state")},
		Holders:     []node.Holder{{Namespace: "media", Name: "archive", UID: "u1", Device: "0:1", Bytes: 4 << 30}},
	}
}

func panelOf(s view.Status, now time.Time) webpage.Panel {
	s.AssessOlder(now)
	return Panel(s, now, archive.History{}, now.Add(-time.Hour), now)
}

// TestSummaryBeginsWithTheNews: the forecast was the last line, and an eviction seconds ago was not there at all.
func TestSummaryBeginsWithTheNews(t *testing.T) {
	t.Parallel()
	now := time.Now()
	evicted := func(ago time.Duration) *view.LastAction {
		return &view.LastAction{At: now.Add(-ago), By: view.ByKubelet, Pod: "media/upload", Text: "evicted media/upload"}
	}
	for _, tc := range []struct {
		name    string
		last    *view.LastAction
		shortIn time.Duration
		short   bool
		stopped string
		// want are the first labels, each with its mark. A sentence is its first word.
		want string
	}{
		{name: "healthy", want: "No"},
		{name: "filling", shortIn: 3 * time.Minute, want: "SOON warning, No"},
		{name: "just evicted", last: evicted(17 * time.Second), want: "LAST warning, No"},
		{name: "evicted yesterday", last: evicted(20 * time.Hour), want: "No, LAST"},
		{name: "evicted, and a slow leak", last: evicted(time.Minute), shortIn: 50 * time.Hour, want: "LAST warning, SOON warning, No"},
		{name: "evicted, and filling again", last: evicted(time.Minute), shortIn: time.Minute, want: "SOON warning, LAST warning, No"},
		{name: "short", last: evicted(time.Minute), short: true, want: "SHORT grave, WHO"},
		{name: "broken", last: evicted(time.Minute), stopped: "a disk is missing", want: "STOP grave"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := roomyNode()
			s.Last, s.Stopped = tc.last, tc.stopped
			if tc.shortIn > 0 {
				s.Filesystems[0].Forecast = &history.Forecast{InSeconds: tc.shortIn.Seconds(), PerHour: 1 << 30, Since: now}
			}
			if tc.short {
				s.Filesystems[0].AvailableBytes = 1 << 20
			}
			var labels []string
			summary := panelOf(s, now).Summary
			for i, line := range summary {
				if line.Label != "" {
					labels = append(labels, strings.TrimSpace(line.Label+" "+string(line.Severity)))
				} else if strings.HasPrefix(line.Text, "No disk is short") {
					labels = append(labels, "No")
				}
				if line.Label == "LAST" && !strings.HasPrefix(summary[i+1].Text, "cleave explain media/upload") {
					t.Errorf("LAST is without its command: %+v", summary)
				}
			}
			if got := strings.Join(labels, ", "); !strings.HasPrefix(got, tc.want) {
				t.Errorf("got %s, want %s first", got, tc.want)
			}
		})
	}
}

// TestOnlyDisksOfConcernAreOpen: half of the page was about an empty tmpfs.
func TestOnlyDisksOfConcernAreOpen(t *testing.T) {
	t.Parallel()
	for available, want := range map[uint64]int{10 << 30: 1, 1 << 30: 0, 0: 0} {
		s := roomyNode()
		s.Filesystems[1].AvailableBytes = available
		folded := slices.DeleteFunc(panelOf(s, time.Now()).Disks, func(d webpage.Disk) bool { return !d.Folded })
		if len(folded) != want || want > 0 && folded[0].Device != "0:2" {
			t.Errorf("with %d bytes available on the second disk these are folded: %+v", available, folded)
		}
	}
}

func TestUnmeasuredTile(t *testing.T) {
	t.Parallel()
	for measuring, want := range map[bool]string{true: "not measured yet", false: "no owner"} {
		s := roomyNode()
		s.Holders = []node.Holder{{Name: node.HolderNone, Device: "0:1", Bytes: 4 << 30, AtLeast: measuring}}
		if got := panelOf(s, time.Now()).Disks[0].Tiles; len(got) != 1 || got[0].Name != want || got[0].AtLeast {
			t.Errorf("got %+v, want %s", got, want)
		}
	}
}

// cannedPeer answers each route with a value, or with an error if it has none.
type cannedPeer map[string]any

func (p cannedPeer) Ask(_ context.Context, _, _, route string, _, answer any) error {
	value, ok := p[route]
	if !ok {
		return errors.New("no answer")
	}
	data, err := json.Marshal(value)
	return errors.Join(err, json.Unmarshal(data, answer))
}

// TestListOfEvictions: the page had only those that the running cleave had seen, and did not say so.
func TestListOfEvictions(t *testing.T) {
	t.Parallel()
	now := time.Now()
	const message = "The node was low on resource: ephemeral-storage."
	eviction := func(pod string, ago time.Duration) episode.Eviction {
		return episode.Eviction{
			Pod: pod, UID: pod, Node: "n1", At: now.Add(-ago), Message: message, Reason: episode.Parse(message), Sources: []episode.Source{episode.FromStatus},
		}
	}
	known := episode.Facts{
		Nodes:     []episode.Node{{Name: "n1"}},
		Evictions: []episode.Eviction{eviction("shop/old", 30*time.Hour), eviction("shop/earlier", 3*time.Hour), eviction("shop/seen", time.Minute)},
	}
	withoutJournal := known
	withoutJournal.Gaps = []episode.Gap{{Source: episode.FromJournal, Why: "the journal was not read"}}
	for _, tc := range []struct {
		name       string
		facts      *episode.Facts
		want       []string
		incomplete string
	}{
		{"all are known", &known, []string{"shop/seen", "shop/earlier"}, ""},
		{"the journal is missing", &withoutJournal, []string{"shop/seen", "shop/earlier"}, "the journal was not read"},
		{"an older cleave", nil, []string{"shop/seen"}, "no answer"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			w, _, err := archive.Open(dir)
			if err == nil {
				err = errors.Join(w.Note(view.KubeletEviction(now.Add(-time.Minute), "shop/seen", "shop/seen", message)), w.Close())
			}
			if err != nil {
				t.Fatal(err)
			}
			peer := cannedPeer{api.StatusPath: roomyNode(), api.HoldersPath: roomyNode().Holders}
			if tc.facts != nil {
				peer[api.EvictionsPath] = tc.facts
			}
			page, err := NewNode(peer, dir).Report(t.Context(), defaultPeriod, nil)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			p := page.Panels[0]
			for _, e := range p.Events {
				got = append(got, strings.Fields(e.Text)[0])
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
			if !strings.Contains(p.Incomplete, tc.incomplete) || tc.incomplete == "" && p.Incomplete != "" {
				t.Errorf("it is incomplete because %q, want %q", p.Incomplete, tc.incomplete)
			}
			if tc.facts != nil && p.Summary[0].Label != "LAST" {
				t.Errorf("the summary begins with %+v", p.Summary[0])
			}
		})
	}
}
