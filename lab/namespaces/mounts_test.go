package namespaces

import "testing"

func TestWhoseMountItIs(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, mountpoint, tempDir string
		others                    bool
	}{
		{"another run's disk", "/tmp/cleave-lab/0a1b2c3d/node/fs", "/tmp", true},
		{"a test's", "/scratch/TestWalk1/001", "/scratch", true},
		{"a test's in the usual folder", "/tmp/TestWalk1/001", "/scratch", true},
		{"a run's in another temporary folder", "/data/cleave-lab/0a1b2c3d/node/fs", "/tmp", true},
		{"the root", "/", "/tmp", false},
		{"the usual folder itself", "/tmp", "/scratch", false},
		{"this program's temporary folder", "/tmp/big", "/tmp/big/l1", false},
		{"the checkout", "/tmp/checkout", "/tmp", false},
		{"a compiler on a loop device", "/snap/go/1", "/tmp", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if got := isOthers(tc.mountpoint, tc.tempDir, "/tmp/checkout/integration"); got != tc.others {
				t.Errorf("got %v", got)
			}
		})
	}
}
