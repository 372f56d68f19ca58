package crio

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// The answer holds for the kubelet's life, so it waits for a disk that is mounted a little late,
// but not for ever.
func TestAFolderThatIsMissingIsWaitedFor(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		mounts time.Duration // 0 means never
		took   time.Duration
		want   string
	}{
		{"mounted late", 5 * time.Second, 5 * time.Second, diskA.Mountpoint},
		{"never mounted", 0, mountGrace, diskB.Mountpoint},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				before := one // images seem to be on the disk of containers
				before.Missing = true
				now, mounted, running := before, all, []Kubelet{proved}
				k := reporterOf(t, filepath.Join(t.TempDir(), "reported.json"), &now, &mounted, &running)
				began := time.Now()
				k.sources.Disks = func() Disks {
					if tc.mounts > 0 && time.Since(began) >= tc.mounts {
						return split
					}
					return before
				}
				askInfo(t, k, proved.PID)
				if took := time.Since(began); took != tc.took {
					t.Errorf("answered after %s, want %s", took, tc.took)
				}
				if reported := k.Status().Answer; reported == nil || reported.Images.Mountpoint != tc.want {
					t.Errorf("got %+v, want images on %s", reported, tc.want)
				}
			})
		})
	}
}
