package episode

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestOnlyLimitWithDevices(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name               string
		toPod, toContainer int64
		want               Reason
	}{
		{"no device", 0, 0, Reason{Rule: PodLimit, LimitBytes: 100}},
		{"the container's device", 50, 50, Reason{Rule: PodLimit, LimitBytes: 150}},
		{"another device makes two limits of one", 50, 0, Reason{Rule: SomeLimit}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			pod := Pod{Extra: Extra{LimitBytes: tc.toPod}, Containers: []Container{{LimitBytes: 100, Extra: Extra{LimitBytes: tc.toContainer}}}}
			if diff := cmp.Diff(tc.want, pod.OnlyLimit(Reason{Rule: SomeLimit})); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
