package inspect

import (
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// The kubelet looks again right after it has removed dead containers. Whatever it is short of, and
// however high its threshold is, their layers have to be deleted by then.
func TestGAP32_WhenARemovalWaitsForItsSpace(t *testing.T) {
	t.Parallel()
	const size = 1000
	for _, tc := range []struct {
		name          string
		role          fsstats.Role
		bytes, inodes uint64
		thresholds    view.Thresholds
		want          bool
	}{
		{"plenty of both", fsstats.NodeFS, 500, 500, node.DefaultThresholds(), false},
		{"little space", fsstats.NodeFS, 250, 500, node.DefaultThresholds(), true},
		{"few inodes", fsstats.NodeFS, 500, 100, node.DefaultThresholds(), true},
		{"a high threshold of space", fsstats.NodeFS, 900, 900, view.Thresholds{{Signal: engine.NodeFSAvailable, Value: engine.Value{Share: 0.85}}}, true},
		{"a high threshold of inodes", fsstats.NodeFS, 900, 860, view.Thresholds{{Signal: engine.NodeFSInodesFree, Value: engine.Value{Quantity: new(resource.MustParse("865"))}}}, true},
		{"a full disk without a threshold", fsstats.ContainerFS, 10, 500, nil, true},
		{"little space, and no known threshold", fsstats.NodeFS, 250, 500, nil, true},
		{"a full disk of images only", fsstats.ImageFS, 10, 10, node.DefaultThresholds(), false},
	} {
		f := view.FilesystemStatus{Roles: []fsstats.Role{tc.role}}
		f.CapacityBytes, f.AvailableBytes, f.InodesTotal, f.InodesFree = size, tc.bytes, new(uint64(size)), &tc.inodes
		if got := evictionNear([]view.FilesystemStatus{f}, tc.thresholds); got != tc.want {
			t.Errorf("%s: it waits: %v, want %v", tc.name, got, tc.want)
		}
	}
}
