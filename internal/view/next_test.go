package view

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

// shortNode is the status after a pass on a node with one disk of 100 GiB, of which 40 are left: twelve
// pods of increasing usage, one of which is never evicted, and one without any.
func shortNode() evict.Status {
	size, left := uint64(100<<30), uint64(40<<30)
	disk := &engine.FSStats{Time: time.Now(), AvailableBytes: &left, CapacityBytes: &size}
	in := engine.Input{Now: time.Now(), Layout: &engine.Detected{}, Summary: &engine.Summary{NodeFS: disk, ImageFS: disk, ContainerFS: disk}}
	for i := range 13 {
		used, uid := uint64(i)<<30, fmt.Sprintf("uid-%02d", i)
		in.Pods = append(in.Pods, engine.Pod{UID: uid, Namespace: "shop", Name: fmt.Sprintf("web-%d\x1b[2J", i), Static: i == 12, Containers: []engine.Container{{Name: "c"}}})
		in.Summary.Pods = append(in.Summary.Pods, engine.PodStats{UID: uid, Containers: []engine.ContainerStats{{Name: "c", RootFS: &engine.FSStats{UsedBytes: &used}}}})
	}
	c := engine.Config{Options: engine.Cleave(), Thresholds: []engine.Threshold{{Signal: engine.NodeFSAvailable, Value: engine.Value{Quantity: resource.NewQuantity(10<<30, resource.BinarySI)}}}}
	state, decision := c.Sync(engine.State{}, in)
	return evict.Status{Pass: &record.Record{Config: c, Input: in, Decision: decision, Next: state}, Engine: state}
}

// The next pods are those that may be evicted, at most ten, each with its reason; on a page it is
// one line.
func TestTheNextPodsToGo(t *testing.T) {
	t.Parallel()
	if got := ReclaimOf(evict.Status{}).Next; got != nil {
		t.Errorf("before the first pass: %+v", got)
	}
	s := ReclaimOf(shortNode())
	s.ReportsOnly = true
	if len(s.Next) != 1 {
		t.Fatalf("%+v", s)
	}
	n := s.Next[0]
	if n.Count != 11 || len(n.Pods) != shownPods || n.Met || n.NoVictim != "" || n.Threshold != "nodefs.available < 10Gi" {
		t.Fatalf("%+v", n)
	}
	for i, p := range n.Pods {
		if want := int64(11-i) << 30; p.UID != fmt.Sprintf("uid-%02d", 11-i) || p.Used == nil || *p.Used != want || !strings.Contains(p.Why, "without a request") {
			t.Errorf("number %d is %+v", i, p)
		}
	}
	var text strings.Builder
	s.Write(termtext.NewWriter(&text), time.Now())
	want := "  if nodefs.available < 10Gi, cleave would evict only a pod that has caused that. The order among such pods:" +
		" shop/web-11\\x1b[2J, shop/web-10\\x1b[2J, shop/web-9\\x1b[2J, 8 more.\n  cleave only reports: no pod is evicted"
	if !strings.Contains(text.String(), want) {
		t.Errorf("%s", &text)
	}
	if len(s.Disks) != 1 || s.Disks[0].Victim != nil {
		t.Errorf("an idle pod is named: %+v", s.Disks)
	}
}

func TestADiskThatWillSoonBeShortIsNotCalm(t *testing.T) {
	t.Parallel()
	for in, want := range map[time.Duration]string{
		3 * time.Second: "Reclaim: nodefs.available will be short in 3s at the present speed (",
		time.Hour:       "Reclaim: no deletion or eviction is due yet (",
	} {
		s := ReclaimOf(shortNode())
		s.Coming = []engine.Coming{{Threshold: shortNode().Pass.Config.Thresholds[0], In: in}}
		var text strings.Builder
		if s.Write(termtext.NewWriter(&text), time.Now()); !strings.HasPrefix(text.String(), want) {
			t.Errorf("%s", &text)
		}
	}
}

// Each pod of the node has an answer: its rank, or why it is not ranked.
func TestExplainAPod(t *testing.T) {
	t.Parallel()
	s := shortNode()
	s.LeftOut = []node.Unranked{{Namespace: "shop", Name: "old", Reason: "known from 6m0s ago"}}
	for _, tc := range []struct{ pod, want string }{
		{"", "would be evicted only if it caused the shortage"},
		{"web-3\x1b[2J", "only if it caused the shortage (rank 10 of 13). It uses 3.0Gi"},
		{"shop/web-12\x1b[2J", "never evicted"},
		{"old", "cleave neither ranks nor evicts shop/old: known from 6m0s ago"},
		{"shop/old", "known from 6m0s ago"},
		{"shop/none", `pod "shop/none" is not on this node`},
	} {
		e, err := ExplainRanking(s, ExplainRequest{Pod: tc.pod})
		got := fmt.Sprint(err)
		if err == nil {
			var text strings.Builder
			if err := e.WriteText(&text, time.Now()); err != nil {
				t.Fatal(err)
			}
			got = text.String()
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("%q: %s", tc.pod, got)
		}
	}
}
