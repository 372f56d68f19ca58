package split

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// With an old figure, a pull that fills a disk seems to have written too little to be the cause.
func TestUsageFollowsALayerThatIsUnpacked(t *testing.T) {
	t.Parallel()
	o := folders(t)
	o.UsageMaxAge = time.Minute
	s := initialised(t, o)
	key, opt := extraction(1, "")
	mounts, err := s.Prepare(t.Context(), key, "", opt)
	if err != nil {
		t.Fatal(err)
	}
	upper := upperOf(t, mounts)
	for i := range 3 {
		if err := os.WriteFile(filepath.Join(upper, fmt.Sprint(i)), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		usage, err := s.Usage(t.Context(), key)
		if _, inodes := du(t, filepath.Dir(upper)); err != nil || usage.Inodes != inodes {
			t.Errorf("%d inodes (%v), and du says %d", usage.Inodes, err, inodes)
		}
	}
}
