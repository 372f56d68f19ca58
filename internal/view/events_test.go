package view

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube/report"
)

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
		"Evicted by cleave: nodefs: 0 free (nodefs.available). The eviction overrode its request: evicting all less protected pods would not have made enough room.": {
			Cause: engine.Cause(engine.NodeFSAvailable), WithinRequest: true,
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

func TestTheHistoryKeepsAHold(t *testing.T) {
	t.Parallel()
	if e := HoldEvent(time.Now(), "shop/web", "1", "an earlier pod was evicted"); !InHistory(e) || ActionOf(e) != nil {
		t.Errorf("%+v is not kept, or counts as an eviction", e)
	}
}
