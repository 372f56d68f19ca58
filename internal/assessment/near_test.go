package assessment

import (
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// The kubelet looks again right after it has removed dead containers. Whatever it is short of, and
// however high its threshold is, their layers have to be deleted by then.
func TestGAP32_WhenARemovalWaitsForItsSpace(t *testing.T) {
	t.Parallel()
	const size = 1000
	for _, tc := range []struct {
		name          string
		role          string
		bytes, inodes uint64
		thresholds    []engine.Threshold
		want          bool
	}{
		{"plenty of both", nodeFS, 500, 500, DefaultThresholds(), false},
		{"little space", nodeFS, 250, 500, DefaultThresholds(), true},
		{"few inodes", nodeFS, 500, 100, DefaultThresholds(), true},
		{"a high threshold of space", nodeFS, 900, 900, []engine.Threshold{{Signal: engine.NodeFSAvailable, Value: engine.Value{Share: 0.85}}}, true},
		{"a high threshold of inodes", nodeFS, 900, 860, []engine.Threshold{{Signal: engine.NodeFSInodesFree, Value: engine.Value{Quantity: new(resource.MustParse("865"))}}}, true},
		{"a full disk without a threshold", containerFS, 10, 500, nil, true},
		{"little space, and no known threshold", nodeFS, 250, 500, nil, true},
		{"a full disk of images only", imageFS, 10, 10, DefaultThresholds(), false},
	} {
		f := Filesystem{Lines: DefaultLines()}
		f.Roles, f.Capacity, f.Available = []string{tc.role}, history.AmountOf(size, size), history.AmountOf(tc.bytes, tc.inodes)
		if got := (Facts{Filesystems: []Filesystem{f}, Kubelet: Kubelet{Thresholds: tc.thresholds}}).EvictionNear(); got != tc.want {
			t.Errorf("%s: it waits: %v, want %v", tc.name, got, tc.want)
		}
	}
}
