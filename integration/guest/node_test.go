package guest

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/guestnode"
)

// TestKubelet runs the test that needs a kubelet, with etcd and an API server beside it. Writable
// layers have their pods' limits.
func TestKubelet(t *testing.T) {
	run, system := lab(t)
	o := withKubernetes(t, "CLEAVE_INSIDE_KUBERNETES")
	o.Configure = func(c *config.Config) {
		c.Snapshotter.ProjectQuota, c.Limits.FromPods, c.Reclaim.Enabled = true, true, true
	}
	o.Command += "\nexport CLEAVE_INSIDE_QUOTA='Disk quota exceeded'" // ext4's error
	course(t, run, system, "TestKubelet", o)
}

// TestCRIO runs the test in mode crio: the kubelet takes cleave for CRI-O, sees both disks, and
// evicts by them.
func TestCRIO(t *testing.T) {
	run, system := lab(t)
	o := withKubernetes(t, "CLEAVE_INSIDE_CRIO")
	err := guestnode.AddCRIO(&o, testnode.CNIPlugins(t), map[string]any{
		// Thresholds that the test reaches with some hundred mebibytes on a disk of 2 GiB, and no
		// delays.
		"evictionHard": map[string]string{
			"memory.available": "10Mi", "nodefs.available": "60%", "nodefs.inodesFree": "1%", "imagefs.available": "2%", "imagefs.inodesFree": "1%",
		},
		"evictionPressureTransitionPeriod": "5s", "volumeStatsAggPeriod": "5s", "nodeStatusUpdateFrequency": "2s",
		"imageGCHighThresholdPercent": 100, "imageGCLowThresholdPercent": 99,
	})
	if err != nil {
		t.Fatal(err)
	}
	course(t, run, system, "TestCRIO", o)
}

// withKubernetes is a node with etcd, API server and kubelet, which sets a variable to announce
// them.
func withKubernetes(t *testing.T, variable string) guestnode.Options {
	t.Helper()
	peers, err := bin.Get(t.Context(), t.Output(), "etcd", "kube-apiserver", "kubelet")
	if err != nil {
		t.Fatal(err)
	}
	o := guestnode.Options{Command: guestnode.StartKubernetes + "\nexport " + variable + "=1"}
	if err := guestnode.AddKubernetes(&o, guestnode.Kubernetes{Etcd: peers[0], APIServer: peers[1], Kubelet: peers[2]}); err != nil {
		t.Fatal(err)
	}
	return o
}

// partsEnv selects the subtests on a node, like go test's -run; empty means all.
const partsEnv = "CLEAVE_GUEST_PARTS"

// equip gives a node containerd, cleave and the tests of package inside.
func equip(t *testing.T, o *guestnode.Options) {
	t.Helper()
	peers, err := bin.Get(t.Context(), t.Output(), "containerd", "shim", "ctr", "crictl")
	if err != nil {
		t.Fatal(err)
	}
	o.Containerd, o.Shim, o.Ctr, o.Crictl, o.Cleave = peers[0], peers[1], peers[2], peers[3], cleave.Path(t)
	programs := map[string]string{"inside.test": inside.Path(t)}
	maps.Copy(programs, o.Programs)
	o.Programs = programs
}

// runInside is a script that runs one of the tests of package inside.
func runInside(test string) string {
	return "\nexport CLEAVE_INSIDE_GUEST=1 CLEAVE_REQUIRE_ROOT_TESTS=1\ninside.test -test.v -test.timeout 55m -test.run '^" + test + "$/" + os.Getenv(partsEnv) + "'"
}

// passedInside fails unless a test of package inside said that it passed; it may have been skipped.
func passedInside(t *testing.T, test, said string) {
	t.Helper()
	if !regexp.MustCompile(`(?m)^--- PASS: ` + test + ` `).MatchString(said) {
		t.Error("the course did not run on the node")
	}
}

// course boots a node in a guest and runs one of the tests of package inside there, after o's own
// command.
func course(t *testing.T, run *cleanup.Run, system guest.System, test string, o guestnode.Options) {
	t.Helper()
	runGuest(t, run, prepare(t, system, test, o), test)
}

// prepare returns the guest for a course.
func prepare(t *testing.T, system guest.System, test string, o guestnode.Options) guest.Options {
	t.Helper()
	equip(t, &o)
	o.Command += runInside(test)
	prepared, err := guestnode.Prepare(t.Context(), t.TempDir(), o)
	if err != nil {
		t.Fatal(err)
	}
	prepared.System, prepared.Limit = system, time.Hour
	return prepared
}

// runGuest boots a guest whose command runs one of the tests of package inside.
func runGuest(t *testing.T, run *cleanup.Run, o guest.Options, test string) {
	t.Helper()
	r, err := guest.Run(t.Context(), run, o)
	t.Logf("the guest lived %s and said:\n%s", r.Took.Round(time.Second), r.Said)
	if err != nil {
		keepJournal(t, r)
		t.Fatal(err)
	}
	passedInside(t, test, r.Said)
}

// keepJournal logs the end of the journal of the guest's units.
func keepJournal(t *testing.T, r guest.Result) {
	t.Helper()
	journal, err := os.ReadFile(filepath.Join(r.Output, "journal.log"))
	if err != nil {
		t.Logf("no journal: %v", err)
		return
	}
	t.Logf("the guest's journal:\n%s", journal[max(0, len(journal)-30_000):])
}
