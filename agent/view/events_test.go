package view

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/kube/report"
)

func TestNewsForTheCluster(t *testing.T) {
	t.Parallel()
	available, size := uint64(1<<29), uint64(10<<30)
	of := func(change func(*record.Record)) record.Record {
		fs := &engine.FSStats{Time: time.Now(), AvailableBytes: &available, CapacityBytes: &size}
		r := record.Record{Input: engine.Input{Summary: &engine.Summary{ImageFS: fs}}, Decision: engine.Decision{
			Outcome: engine.Pressure, Threshold: engine.Threshold{Signal: engine.ImageFSAvailable, Value: engine.Value{Quantity: resource.NewQuantity(1<<30, resource.BinarySI)}},
		}}
		change(&r)
		return r
	}
	s := fullNode(time.Now())
	const short = "DiskThresholdMet imagefs.available: /dev/sda1 (volumes, images, writable layers, logs): 512.0Mi free of 80.0Gi; the kubelet evicts below 8.0Gi" +
		" (imagefs.available). Largest: media/thumbs 31.0Gi in its writable layer."
	for _, tc := range []struct {
		name   string
		change func(*record.Record)
		want   []string
	}{
		{"calm", func(r *record.Record) { r.Decision.Outcome = engine.Calm }, nil},
		{"a pod goes", func(*record.Record) {}, []string{short}},
		{"a pod would go", func(r *record.Record) { r.Decision.Victim = &engine.Eviction{Namespace: "shop", Name: "web"} }, []string{
			short, "DiskEvictionHeld imagefs.available: No pod is evicted: cleave only reports; it would evict shop/web. ",
		}},
		{"held", func(r *record.Record) {
			r.Decision.NoVictim, r.Decision.Hold = "HoldFire", &engine.Hold{Holds: true, GrewBytes: 4 << 30, NobodysBytes: 3 << 30}
		}, []string{short, "DiskEvictionHeld imagefs.available HoldFire: No pod is evicted: most of the growth belongs to no pod (3.0Gi of 4.0Gi). "}},
		{"accounts are late", func(r *record.Record) {
			r.Decision.NoVictim, r.Decision.Hold = "HoldFire", &engine.Hold{Late: true, GrewBytes: 4 << 30, NobodysBytes: 1 << 30}
		}, []string{short}},
		{"accounts are late, and most has no owner", func(r *record.Record) {
			r.Decision.NoVictim, r.Decision.Hold = "HoldFire", &engine.Hold{Holds: true, Late: true, GrewBytes: 4 << 30, NobodysBytes: 3 << 30}
		}, []string{short, "DiskEvictionHeld imagefs.available HoldFire: No pod is evicted: most of the growth belongs to no pod (3.0Gi of 4.0Gi). "}},
		{"accounts are late, and it is no matter", func(r *record.Record) {
			r.Decision.NoVictim, r.Decision.Hold = "OnlyWhoHelps", &engine.Hold{Holds: true, Late: true, GrewBytes: 4 << 30, NobodysBytes: 3 << 30}
		}, []string{short, "DiskEvictionHeld imagefs.available OnlyWhoHelps: No pod is evicted: no pod is known to have caused the shortage. "}},
		{"too many went", func(r *record.Record) {
			r.Decision.NoVictim, r.Decision.Barred = "BreakStorms", []engine.Bar{{Why: engine.OwnerPerHour, Went: 4, Until: time.Date(2026, 1, 1, 13, 0, 0, 0, time.UTC)}}
		}, []string{short, "DiskEvictionHeld imagefs.available BreakStorms: No pod is evicted: the pod's owner has reached its limit of evictions in an hour; 4 pods of this owner evicted in the last hour, the next not before 13:00:00. "}},
		{"it is ending", func(r *record.Record) {
			r.State.Gone = []engine.Departure{{UID: "u1"}}
			r.Decision.NoVictim, r.Decision.Barred = "BreakStorms", []engine.Bar{{UID: "u1", Why: engine.BackOff}}
		}, []string{short}},
		{"a static pod fills it", func(r *record.Record) {
			r.Input.Pods = []engine.Pod{{UID: "u1", Namespace: "kube-system", Name: "etcd"}}
			r.Decision.NoVictim, r.Decision.Barred = "Protected", []engine.Bar{{UID: "u1", Why: engine.CriticalPod}}
		}, []string{short, "DiskEvictionHeld imagefs.available Protected u1: No pod is evicted: the pod that has caused the shortage may not be evicted; kube-system/etcd stays"}},
		{"images were enough", func(r *record.Record) {
			r.Decision.NoVictim, r.Verdict = "OnlyWhoHelps", &record.Verdict{Resolved: true}
		}, []string{short}},
		{"space is on its way", func(r *record.Record) { r.Decision.NoVictim = "AwaitFreed" }, []string{short}},
		{"without figures", func(r *record.Record) { r.Input.Summary = nil }, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			got := s.PassEvents(of(tc.change), tc.name != "a pod would go")
			if len(got) != len(tc.want) {
				t.Fatalf("%+v", got)
			}
			for i, e := range got {
				if text := fmt.Sprintf("%s %s: %s", e.Reason, e.About, e.Note); !strings.HasPrefix(text, tc.want[i]) || !e.Warning {
					t.Errorf("%q, want %q", text, tc.want[i])
				}
			}
		})
	}
}

func TestEventsHaveTheFigures(t *testing.T) {
	t.Parallel()
	number := func(n int64) *int64 { return &n }
	if e := RemovedEvent(record.Step{Items: []record.Item{{ID: "kept", ExpectedBytes: number(7)}}}); e != nil {
		t.Errorf("nothing went: %+v", e)
	}
	e := RemovedEvent(record.Step{Items: []record.Item{{ExpectedBytes: number(1000), ActualBytes: number(1024)}, {ID: "kept", ExpectedBytes: number(7)}, {ExpectedBytes: number(2000), ActualBytes: number(2048)}}})
	if e == nil || e.Reason != report.ImagesRemoved || e.Note != "Deleted 2 images: 3.0Ki freed (3072 bytes; 3000 expected)." {
		t.Errorf("%+v", e)
	}
	limit := *resource.NewQuantity(1<<30, resource.BinarySI)
	for want, e := range map[string]engine.Eviction{
		"Evicted by cleave: nodefs: 512.0Mi free (nodefs.available). Container c uses 3.0Gi and requests 1.0Gi.": {
			Cause: engine.Cause(engine.NodeFSAvailable), Available: 1 << 29, Limit: limit,
			Offenders: []engine.Offender{{Name: "c", Usage: resource.MustParse("3Gi"), Request: resource.MustParse("1Gi")}},
		},
		"Evicted by cleave: nodefs: 3 inodes free (nodefs.inodesFree).": {Cause: engine.Cause(engine.NodeFSInodesFree), Available: 3, Limit: limit},
		"Evicted by cleave: container c exceeds its limit of 1.0Gi.":    {Cause: engine.ContainerLimit, Subject: "c", Limit: limit},
		"Evicted by cleave: the pod exceeds its limit of 1.0Gi.":        {Cause: engine.PodLimit, Limit: limit},
	} {
		if got := (Status{}).EvictionNote(e, ""); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if got := (Status{}).EvictionNote(engine.Eviction{Cause: engine.Cause(engine.NodeFSAvailable)}, "1.0Gi in volume data"); !strings.HasSuffix(got, "). The pod has 1.0Gi in volume data.") {
		t.Errorf("with the pod's usage: %q", got)
	}
}

func TestAnEvictionAboveASoftThresholdNamesIt(t *testing.T) {
	t.Parallel()
	s := fullNode(time.Now())
	for available, want := range map[int64]string{13 << 30: " The kubelet's soft threshold is 12.0Gi.", 9 << 30: ""} {
		if got := s.softAhead(engine.NodeFSAvailable, available); got != want {
			t.Errorf("with %d bytes: %q, want %q", available, got, want)
		}
	}
}

func TestAPodHasNoLessThanItsLargestFolder(t *testing.T) {
	t.Parallel()
	for folder, want := range map[uint64]string{64: "80.0Mi; largest: /tmp 64.0Mi", 96: "at least 80.0Mi; largest: /tmp 96.0Mi"} {
		h := node.Holder{Bytes: 80 << 20, Largest: []node.KnownUsage{{Path: "/tmp", Bytes: folder << 20}}}
		if got := PodUsage(h, false, false); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
