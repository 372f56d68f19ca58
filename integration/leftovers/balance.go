package leftovers

import (
	"encoding/json"
	"fmt"
	"math"
	"os/exec"
	"slices"
	"syscall"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/view"
)

// tolerancePercent is by how much the bytes that have a name may differ from those that are used.
const tolerancePercent = 2

// CheckBalance runs a `cleave status -o json`, adds up what it names on each disk, and compares that with statfs(2). Only
// the first disk has to be in the status. It returns the largest difference in percent.
func (s *Set) CheckBalance(status *exec.Cmd, tops ...string) (most float64) {
	s.t.Helper()
	s.run("sync", append([]string{"-f"}, tops...)...)
	var said view.Status
	out, err := status.Output()
	testnode.Must(s.t, err, json.Unmarshal(out, &said))
	for _, top := range tops {
		on, err := fsstats.NewProber().FilesystemOf(top)
		testnode.Must(s.t, err)
		switch i := slices.IndexFunc(said.Filesystems, func(f view.FilesystemStatus) bool { return f.Device == on.Device }); {
		case i >= 0 && said.Filesystems[i].Balance != nil:
			most = max(most, s.compare(said.Filesystems[i], top))
		case i >= 0 || top == tops[0]:
			s.t.Errorf("the status has no balance of %s (%s): %+v", on.Device, on.Type, said.Filesystems)
		}
	}
	return most
}

func (s *Set) compare(on view.FilesystemStatus, top string) (offPercent float64) {
	s.t.Helper()
	var df syscall.Statfs_t
	testnode.Must(s.t, syscall.Statfs(top, &df))
	b := on.Balance
	named := b.OwnedBytes + b.FilesBytes + b.HiddenBytes + b.SnapshotBytes + b.OverwrittenBytes + b.MetadataBytes - b.SharedBytes
	used := int64(df.Blocks-df.Bfree) * df.Bsize
	off := 100 * math.Abs(float64(named-used)) / float64(used)
	text := fmt.Sprintf("%s: %d of %d bytes are named, %.2f %% off: %+v", on.Type, named, used, off, *b)
	// The second check keeps another part from taking up the remainder.
	if hidden := s.hiddenBytes[on.Device]; off > tolerancePercent || b.HiddenBytes < hidden {
		s.t.Errorf("%s\nwant at most %d %%, and %d hidden bytes", text, tolerancePercent, hidden)
	} else {
		s.t.Log(text)
	}
	return off
}
