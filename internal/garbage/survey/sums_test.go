package survey

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

func TestAStepHasADiskAndNamesItsLoss(t *testing.T) {
	t.Parallel()
	places := []fsstats.Place{
		{Path: "/var/lib/kubelet", Filesystem: fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: 1}}},
		{Path: "/var/lib/containerd", Filesystem: fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: 2}}},
	}
	item := func(kind reclaim.Kind, device string) reclaim.Garbage {
		return reclaim.Garbage{Kind: kind, ID: string(kind), Files: map[string]inventory.Figure{string(kind): {Filesystem: device, Bytes: 50}}}
	}
	for name, tc := range map[string]struct {
		garbage []reclaim.Garbage
		want    []string
	}{
		"only this disk has garbage": {[]reclaim.Garbage{item(reclaim.PullableImages, "8:1")}, []string{"safe: cleave prune --yes    # 1 unused image"}},
		"another has an image": {
			[]reclaim.Garbage{item(reclaim.HostLogs, "8:1"), item(reclaim.PullableImages, "8:2")},
			[]string{"lossy: cleave prune --yes --include host-logs --disk /var/lib/kubelet    # 1 rotated log of the host; lines that were not shipped are lost"},
		},
		"an answer is missing, with which images might do": {
			[]reclaim.Garbage{item(reclaim.HostLogs, "8:1"), item(reclaim.UncheckedImages, "8:1")},
			nil,
		},
		"a container has crashed": {[]reclaim.Garbage{item(reclaim.OldContainers, "8:1")}, []string{"lossy: cleave prune --yes    # 1 old container; the logs that `kubectl logs --previous` shows are lost"}},
	} {
		var got []string
		for _, s := range sumUp(prune.NewPlan(reclaim.Survey{Garbage: tc.garbage}, places, prune.Request{}, time.Now())).Steps(fix.Disk{Device: "8:1"}, nil) {
			got = append(got, string(s.Risk)+": "+s.Command+"    # "+s.Text)
		}
		if diff := cmp.Diff(tc.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
