package node

import (
	"testing"

	"github.com/cleave-cri/cleave/fsstats"
)

// TestAsWritten: on xfs a writer and its disk grow by what is written, within the reserved blocks and when more are reserved.
func TestAsWritten(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		fs           string
		blocks, want float64
	}{{"xfs", 0, 100}, {"xfs", 5000, 100}, {"ext4", 5000, 5000}} {
		fs := fsstats.Filesystem{Type: tc.fs, Device: imagesDevice}
		writer, whole := HolderID{fs.Device.String(), "writer"}, HolderID{fs.Device.String(), HolderNone}
		rates := map[HolderID]Rate{writer: {Bytes: tc.blocks, preallocated: tc.blocks - 100}, whole: {Bytes: tc.blocks}}
		if got := asWritten(rates, fsstats.Layout{Places: []fsstats.Place{{Filesystem: fs}}}); got[writer].Bytes != tc.want || got[whole].Bytes != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}
