package view

import (
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/node"
)

func TestEventsHaveTheFigures(t *testing.T) {
	t.Parallel()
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
		if got := (Status{}).EvictionNote(e, "", nil); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if got := (Status{}).EvictionNote(engine.Eviction{Cause: engine.Cause(engine.NodeFSAvailable)}, "1.0Gi in volume data", new(int64(1<<20))); !strings.HasSuffix(got, "). The pod has 1.0Gi in volume data. The pod requests 1.0Mi.") {
		t.Errorf("with the pod's usage: %q", got)
	}
}

func TestAnEvictionAboveASoftThresholdNamesIt(t *testing.T) {
	t.Parallel()
	s := fullNode(time.Now())
	s.Kubelet.Thresholds = append(s.Kubelet.Thresholds, "nodefs.available < 12Gi for 5m0s")
	s.AssessOlder(time.Now())
	for available, early := range map[int64]bool{13 << 30: true, 9 << 30: false} {
		got := s.EvictionNote(engine.Eviction{Cause: engine.Cause(engine.NodeFSAvailable), Available: available}, "", nil)
		if !strings.Contains(got, "evicts below 12.0Gi after 5 min, and at once below 8.0Gi") || strings.Contains(got, "acts early") != early {
			t.Errorf("with %d bytes: %q", available, got)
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
	if e := evict.HoldEvent(time.Now(), "shop/web", "1", "an earlier pod was evicted"); !InHistory(e) || ActionOf(e) != nil {
		t.Errorf("%+v is not kept, or counts as an eviction", e)
	}
}

// The evicted pod has 31 GiB, of which 6 are new.
func TestAnEvictionNamesTheHostIfThatTookMore(t *testing.T) {
	t.Parallel()
	service := node.Holder{Name: "systemd-journald.service", Writer: assessment.Service}
	for name, tc := range map[string]struct {
		other                node.Holder
		grownGiB, requestGiB int64
		want                 string
	}{
		"a service":           {service, 8, 30, " The host is a larger cause: systemd-journald.service grew by 8.0Gi in the last 10 min."},
		"no known owner":      {node.Holder{Name: node.HolderNone}, 8, 30, " There is a larger cause: usage without an owner grew by 8.0Gi in the last 10 min."},
		"a foreign container": {node.Holder{Name: "payroll", Writer: assessment.Container}, 8, 30, " The host is a larger cause: usage outside pods grew by 8.0Gi."},
		"the pod grew more":   {service, 5, 30, ""},
		"the pod holds more":  {service, 8, 1, ""},
		"another pod":         {node.Holder{Namespace: "bank", Name: "payroll", UID: "u3"}, 8, 30, ""},
	} {
		now := time.Now()
		s := fullNode(now)
		tc.other.Device, tc.other.Bytes, tc.other.Grew = "8:1", 9<<30, &history.Growth{Bytes: tc.grownGiB << 30, Since: now.Add(-10 * time.Minute)}
		s.Holders[2] = tc.other
		s.AssessOlder(now)
		got := s.EvictionNote(engine.Eviction{UID: "u1", Cause: engine.Cause(engine.NodeFSAvailable)}, "", new(tc.requestGiB<<30))
		if !strings.Contains(got, "(nodefs.available)."+tc.want+" The pod requests") {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}
