package node

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/kube"
)

func TestWhatAPodHasAdded(t *testing.T) {
	t.Parallel()
	// An empty pod stands for those that have ended.
	files := func(pod, workload string, has, written int64) Entry {
		return Entry{
			Key: index.Key{Kind: owners.Writer, ID: pod}, Class: ClassHostPath, Owner: &Owner{UID: pod}, workload: workload,
			Part: &index.PartView{Figure: &index.Figure{Bytes: has}}, written: amount{bytes: written},
		}
	}
	volume := func(pod string, has int64, edits ...func(*index.PartView)) Ledger {
		e := files(pod, "db", has, 0)
		e.Key, e.Class = index.Key{Kind: owners.Volume}, ClassLocal
		for _, edit := range edits {
			edit(e.Part)
		}
		return Ledger{e}
	}
	partial, old := func(p *index.PartView) { p.Figure.Partial = true }, func(p *index.PartView) { p.Unmoved = time.Unix(1, 0) }
	firstRun, ended := Ledger{files("a", "cron", 170, 170)}, files("", "cron", 170, 0)
	type added = map[string]int64
	for _, tc := range []struct {
		name    string
		apart   time.Duration
		ledgers []Ledger
		want    added
	}{
		{"new files", 0, []Ledger{{files("a", "", 100, 100)}, {files("a", "", 300, 300)}}, added{"a": 300}},
		{"a line in an old file", 0, []Ledger{{files("a", "", 5000, 0)}, {files("a", "", 5001, 1)}}, added{"a": 1}},
		{"it deletes as much as it writes", 0, []Ledger{{files("a", "", 100, 0)}, {files("a", "", 100, 900)}}, added{}},
		{"a volume grows", 0, []Ledger{volume("a", 5000), volume("a", 5070)}, added{"a": 70}},
		{"a volume gets a pod", 0, []Ledger{volume("", 10), volume("a", 5000), volume("a", 5000)}, added{}},
		{"a volume's figure was a lower bound", 0, []Ledger{volume("a", 10, partial), volume("a", 5000)}, added{}},
		{"a volume's figure was from before its pod", 0, []Ledger{volume("a", 10, old), volume("a", 5000)}, added{}},
		{"a database restarts long after it grew", 2 * time.Hour, []Ledger{volume("a", 0), volume("a", 5000), volume("b", 5000), volume("b", 5001)}, added{"b": 1}},
		{"the next run", time.Minute, []Ledger{firstRun, {ended}, {ended, files("b", "cron", 10, 10)}}, added{"b": 180}},
		{"the next run adds nothing", time.Minute, []Ledger{firstRun, {files("b", "cron", 170, 0)}}, added{}},
		{"the next run deletes the last backup", time.Minute, []Ledger{firstRun, {ended, files("b", "cron", 170, 170)}, {files("b", "cron", 170, 170)}}, added{"b": 170}},
		{"the next night's run", 12 * time.Hour, []Ledger{firstRun, {ended}, {ended, files("b", "cron", 10, 10)}}, added{"b": 10}},
		{"another workload takes the files over", time.Minute, []Ledger{firstRun, {files("b", "web", 180, 10)}}, added{"b": 10}},
		{"two runs at once", time.Minute, []Ledger{firstRun, {firstRun[0], files("b", "cron", 10, 10)}}, added{"a": 170, "b": 10}},
	} {
		var counts lasting
		var l Ledger
		now, got := time.Now(), added{}
		for _, next := range tc.ledgers {
			l, now = slices.Clone(next), now.Add(tc.apart)
			for _, e := range l {
				if e.Part.Unmoved.IsZero() {
					e.Part.Unmoved = now
				}
			}
			counts.update(l, func(uid string) bool {
				return uid != "" && slices.ContainsFunc(l, func(e Entry) bool { return e.Owner.UID == uid })
			}, now)
		}
		for _, e := range l.added() {
			got[e.Owner.UID] = e.Part.Figure.Bytes
		}
		if diff := cmp.Diff(tc.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tc.name, diff)
		}
	}
}

func TestALocalVolumePinsItsPod(t *testing.T) {
	t.Parallel()
	h := Host{volumes: []*volume{{claim: "shop/data"}, {claim: "shop/cloud", whole: true}, {claim: "shop/db-scratch"}}}
	for claim, want := range map[string]bool{"data": true, "cloud": false, "db-scratch": false, "nfs": false} {
		if got := h.pins(&kube.Pod{Namespace: "shop", Name: "db", Claims: map[kube.MountPoint]string{{}: claim}}); got != want {
			t.Errorf("claim %s: %t, want %t", claim, got, want)
		}
	}
}
