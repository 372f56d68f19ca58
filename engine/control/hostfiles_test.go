package control

import (
	"slices"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

func TestHostFilesGoLastAndOnlyIfAllowed(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name                string
		allowed, late, want bool
		images              sizes
	}{
		{"not allowed", false, false, false, nil},
		{"images are enough", true, false, false, sizes{"a": 20 * gib}},
		{"their space is on its way", true, true, false, sizes{"a": 20 * gib}},
		{"images are not enough", true, false, true, sizes{"a": gib}},
	} {
		w := begin(t, world{available: 5 * gib, images: tc.images, late: tc.late})
		w.state.settings.HostFiles = tc.allowed
		w.run(time.Second)
		steps := w.records[0].Steps
		if at := slices.IndexFunc(steps, func(s record.Step) bool { return s.Kind == engine.HostFiles }); (at >= 0) != tc.want || tc.want && at != len(steps)-1 {
			t.Errorf("%s: steps %+v", tc.name, steps)
		}
	}
}
