package kubectl

import (
	"cmp"
	"encoding/json"
	"fmt"
	"testing"
)

// The disk has 400 available and a threshold of 150, and its pod a writable layer of 300.
func TestRoomForPods(t *testing.T) {
	t.Parallel()
	disk := func(used int) string {
		return fmt.Sprintf(`{"capacityBytes": 1000, "availableBytes": 400, "usedBytes": %d}`, used)
	}
	const apart = `{"capacityBytes": 9000, "availableBytes": 8000, "usedBytes": 320}`
	for _, tc := range []struct {
		name, images, containers string
		// want is 0 if the room is unknown.
		want int64
	}{
		{"containerd counts all layers as images", disk(320), disk(320), 590},
		{"cleave tells them apart", disk(20), disk(300), 590},
		{"the layers are on another disk", apart, apart, 0},
	} {
		var s summary
		text := fmt.Sprintf(`{"node": {"fs": %s, "runtime": {"imageFs": %s, "containerFs": %s}},
			"pods": [{"ephemeral-storage": {"usedBytes": 300}, "containers": [{"rootfs": {"usedBytes": 300}}]}]}`, disk(600), tc.images, tc.containers)
		if err := json.Unmarshal([]byte(text), &s); err != nil {
			t.Fatal(err)
		}
		if got := *cmp.Or(s.roomForPods(), new(int64)); got != tc.want {
			t.Errorf("%s: got %d, want %d", tc.name, got, tc.want)
		}
	}
}
