package node

import (
	"testing"

	"github.com/cleave-cri/cleave/fsstats/writes"
)

func TestWritesFollowTheirContainer(t *testing.T) {
	t.Parallel()
	unlisted, pod := share{class: ClassHost}, share{class: ClassHostPath, owner: Owner{UID: "a"}}
	mounted, gone := pod, share{class: ClassHostPath, owner: Owner{Name: "a (gone)"}}
	mounted.hostPath = "/data"
	for _, tc := range []struct {
		first, next share
		wantMiB     int64
	}{{unlisted, mounted, 48}, {pod, mounted, 48}, {pod, gone, 24}, {mounted, gone, 24}, {mounted, pod, 24}} {
		var w written
		for i, s := range []share{tc.first, tc.next} {
			u := &writes.Usage{Item: writes.Item{Bytes: int64(i+1) * 24 << 20}, AddedBytes: 24 << 20}
			w.count(map[share]*writes.Usage{s: u}, map[share]string{s: "c"}, func(string, []writes.Writer) share { return s })
		}
		if got := w.counts[tc.next].written.bytes >> 20; got != tc.wantMiB {
			t.Errorf("%+v: got %d", tc, got)
		}
	}
}
