// Package guest has the tests that boot a node of their own. Those about systemd get a machine of
// lab/nspawn. Those about the kernel get a guest in qemu: project quota, cgroup v2, device mapper,
// power cuts. They run only by their make targets, which install what they need.
package guest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/toolchain/distro"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/guestnode"
	"github.com/cleave-cri/cleave/lab/need"
)

// guestEnv is set by the make targets. Without it no guest boots. That is no lack of the machine,
// which package need would treat as a failure: the tests were just not requested.
const guestEnv = "CLEAVE_GUEST"

var (
	cleave = program.New(func(ctx context.Context, dir string) (string, error) { return guestnode.BuildCleave(ctx, dir) })
	inside = program.New(func(ctx context.Context, dir string) (string, error) {
		return guestnode.BuildTest(ctx, dir, "github.com/cleave-cri/cleave/integration/guest/inside")
	})
)

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(program.Run(m, cleave, inside))
}

// lab is [labAlone] for a test that boots one guest at a time. A guest has one processor, so as many such tests run
// side by side as the machine has cores.
func lab(t *testing.T) (*cleanup.Run, guest.System) {
	t.Helper()
	t.Parallel()
	return labAlone(t)
}

// labAlone starts a run and gets the guests' root, or skips.
func labAlone(t *testing.T) (*cleanup.Run, guest.System) {
	t.Helper()
	return labWith(t, guestPackages())
}

// labWith is [labAlone] for a root that has these packages.
func labWith(t *testing.T, packages []string) (*cleanup.Run, guest.System) {
	t.Helper()
	if os.Getenv(guestEnv) != "1" {
		t.Skipf("boots a guest: run `make test-guest` or `make test-quota-vm`, which set %s=1", guestEnv)
	}
	need.Tools(t, "qemu-system-x86_64", "mmdebstrap", "mke2fs", "mkfs.xfs")
	run := need.Lab(t)
	system, err := guest.Root(t.Context(), run, t.Output(), packages)
	if err != nil {
		t.Fatal(err)
	}
	return run, system
}

// guestPackages are those of a machine on which `make test` and the machines of lab/nspawn have run.
func guestPackages() []string {
	return slices.Concat([]string{"make"}, distro.Tests.Packages(), distro.Nspawn.Packages())
}

// TestGuestIsARealNode checks what the other tests rely on: systemd as PID 1 with no failed unit,
// cgroup v2 with its controllers, project quota on extra disks, files in and out, the command's
// exit code, and the unchanged image.
func TestGuestIsARealNode(t *testing.T) {
	run, system := lab(t)
	input := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(input, []byte("from the host\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r, err := guest.Run(t.Context(), run, guest.Options{
		System: system,
		Files:  map[string]guest.File{"sub/input": {Path: input, Mode: 0o640}, "inline": {Content: []byte("text\n")}},
		Disks: []disk.Spec{
			{Name: "e", SizeBytes: 64 << 20, MkfsArgs: []string{"-O", "quota,project"}},
			{Name: "x", SizeBytes: 320 << 20, FS: disk.XFS},
		},
		Command: `
exec >out/said 2>&1
touch /written-to-the-root
cat /proc/1/comm
stat -f -c %T /sys/fs/cgroup
cat /sys/fs/cgroup/cgroup.controllers
systemctl --failed --no-legend
cat sub/input inline
stat -c %a sub/input
for fs in e x; do
	mkdir /mnt/$fs && mount -o prjquota /dev/disk/by-id/virtio-$fs /mnt/$fs && findmnt -n -o FSTYPE,OPTIONS /mnt/$fs
done
exit 3
`,
	})
	if !errors.Is(err, guest.ErrFailed) || r.Exit != 3 {
		t.Fatalf("a command that exits 3 gave exit %d and error %v\n%s", r.Exit, err, r.Console)
	}
	t.Logf("the guest lived %s", r.Took.Round(100*time.Millisecond))
	said, err := os.ReadFile(filepath.Join(r.Output, "said"))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s", said)
	want := []string{
		"systemd\ncgroup2fs\n", "cpuset cpu io memory ", " pids ", "\nfrom the host\ntext\n640\n",
		"ext4 ", "xfs ", "prjquota",
	}
	for _, w := range want {
		if !strings.Contains(string(said), w) {
			t.Errorf("the guest did not say %q", w)
		}
	}
	if journal, err := os.ReadFile(filepath.Join(r.Output, "journal.log")); err != nil || !strings.Contains(string(journal), "systemd") {
		t.Errorf("the journal did not come out: %v", err)
	}

	again, err := guest.Run(t.Context(), run, guest.Options{System: system, Command: "test ! -e /written-to-the-root && test ! -e out/said"})
	if err != nil {
		t.Errorf("what a guest writes to its root is seen by the next: %v", err)
	}
	if again.Exit != 0 {
		t.Errorf("the second guest's command ended with %d", again.Exit)
	}
}

// TestGuestThatDoesNotEnd is ended at its limit, and the error shows how far it got.
func TestGuestThatDoesNotEnd(t *testing.T) {
	run, system := lab(t)
	_, err := guest.Run(t.Context(), run, guest.Options{System: system, Limit: 3 * time.Second, Command: "true"})
	if err == nil || !strings.Contains(err.Error(), "did not end within its limit of 3s") || errors.Is(err, guest.ErrFailed) {
		t.Fatalf("a guest that had 3 seconds gave %v", err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("the caller has had enough"))
	if _, err := guest.Run(ctx, run, guest.Options{System: system, Command: "true"}); err == nil {
		t.Error("a guest whose context is over ran")
	}
}

// TestGuestSurvivesPatchedCode switches a static key of the kernel, which patches the scheduler's code, while
// processes run that code. Creating a pod switches such keys too. A guest with two processors panics within seconds.
func TestGuestSurvivesPatchedCode(t *testing.T) {
	run, system := lab(t)
	const command = `for i in 1 2; do timeout 30 sh -c 'dd if=/dev/zero bs=1 | cat >/dev/null' & done
timeout 30 sh -c 'while :; do echo 1 >$0; echo 0 >$0; done' /proc/sys/kernel/sched_schedstats
test $? = 124`
	if _, err := guest.Run(t.Context(), run, guest.Options{System: system, Command: command}); err != nil {
		t.Fatal(err)
	}
}
