package checks

import (
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/evict/admission"
)

// TestRoomFirst: an operator who added the missing thresholds while inodes were short lost all pods.
func TestRoomFirst(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, threshold     string
		freeGiB, freeInodes uint64 // of 100
		want                string
	}{
		{"enough", "5%", 16, 6, ""},
		{"a missing threshold would be met", "5%", 16, 4, "kubelet's thresholds"},
		{"a default that comes with it would be met", "5%", 14, 6, "kubelet's thresholds"},
		{"a threshold is met", "5%", 4, 6, "mode cri, kubelet's thresholds, kubelet restart"},
		{"only a correction helps", "1Ti", 16, 6, "mode cri, kubelet restart"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			disk := fsstats.Filesystem{Mountpoint: "/", CapacityBytes: 100 << 30, AvailableBytes: tc.freeGiB << 30, InodesTotal: new(uint64(100)), InodesFree: &tc.freeInodes}
			layout := fsstats.Layout{Places: []fsstats.Place{{Role: fsstats.NodeFS, Filesystem: disk}, {Role: fsstats.ImageFS, Filesystem: disk}}}
			k := kubelet.Settings{EvictionHard: kubelet.Map[string]{
				From: kubelet.Origin{Kind: kubelet.File, Name: "/k.yaml"}, Entries: map[string]kubelet.Setting[string]{"nodefs.available": {Value: tc.threshold}},
			}}
			results := doctor.Run(t.Context(), kubelet.Checks(k, kubelet.Facts{Mode: "cri", Socket: "/cleave.sock", NodeFS: diskOf(disk), ImageFS: diskOf(disk)}))
			results = append(results, doctor.Result{Check: "control socket", Remedy: "start `cleave serve`"})
			var warned []string
			for _, r := range roomFirst(t.Context(), results, admission.Node{Kubelet: &k, Layout: layout}) {
				if strings.Contains(r.Remedy, "cleave prune") {
					warned = append(warned, r.Check)
				}
			}
			if got := strings.Join(warned, ", "); got != tc.want {
				t.Errorf("these say to make room: %q, want %q", got, tc.want)
			}
		})
	}
}
