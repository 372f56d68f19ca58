package node

import (
	"testing"

	"github.com/cleave-cri/cleave/fsstats/writes"
)

func TestWritesFollowTheirContainer(t *testing.T) {
	t.Parallel()
	first, next := share{owner: Owner{UID: "a"}}, share{owner: Owner{UID: "a"}, hostPath: "/data"}
	shareOf := func(string, []writes.Writer) share { return next }
	// Without a container the first share had several writers.
	for container, want := range map[string]int64{"c": 48 << 20, "": 24 << 20} {
		var w written
		for i, s := range []share{first, next} {
			u := &writes.Usage{Item: writes.Item{Bytes: int64(i+1) * 24 << 20}, AddedBytes: 24 << 20}
			w.count(map[share]*writes.Usage{s: u}, map[share]string{s: container}, shareOf)
		}
		if got := w.counts[next].written.bytes; got != want {
			t.Errorf("container %q has written %d, want %d", container, got, want)
		}
	}
}
