package integration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

// mostResident is cleave's memory limit beside a pod that creates as much as possible.
const mostResident = 100 << 20

// TestAPodWithoutEnd: a pod whose volume has files with very many names, whose mount table is as
// long as the kernel allows, and which keeps writing. cleave stays small, and all figures are
// right, those of other pods and the pod's own. `make test-growth` has ten million names and 90 000
// mounts.
func TestAPodWithoutEnd(t *testing.T) {
	need.Long(t)
	// Not in parallel: it keeps the machine's disk busy.
	names, mounts, limit := 100_000, 2_000, patience
	if os.Getenv("CLEAVE_GROWTH") == "long" {
		names, mounts, limit = 10_000_000, 90_000, 55*time.Minute
	}
	binary := staticCleave.Path(t) // the race detector needs additional memory
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	var greedy, modest kubeletFolder
	n := startNode(t, node.Options{
		Cleave: binary, Runtime: onImagesDisk,
		Disks: []disk.Spec{{Name: "node", SizeBytes: 4 << 30, MkfsArgs: []string{"-b", "4096", "-O", "^has_journal"}}, {Name: "images", SizeBytes: 600 << 20}},
		Configure: func(c *config.Config, disks map[string]*disk.Disk) {
			k := kubeletFolder{root: filepath.Join(disks["node"].Path(), "kubelet"), logs: filepath.Join(disks["node"].Path(), "logs")}
			c.Filesystems.NodeFS, c.Filesystems.Logs = k.root, k.logs
			greedy, modest = k, k
			greedy.uid, modest.uid = "0123-aaaa", "0123-bbbb"
		},
	})
	through := testnode.Dial(t, n.Cleave.Endpoint())
	testnode.Pull(ctx, t, through, node.BusyboxImage)
	run := func(name string, k kubeletFolder, script string) string {
		spec := n.PodSpec(name)
		spec.UID = k.uid
		p := testnode.Sandbox(ctx, t, through, spec)
		id, err := p.Start(ctx, pod.ContainerSpec{Name: "writer", Image: node.BusyboxImage, Command: []string{"/bin/sh", "-c", script}})
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	const empty = "kubernetes.io~empty-dir"
	write(t, filepath.Join(modest.volume(empty, "v"), "file"), 5<<20)
	write(t, filepath.Join(greedy.volume(empty, "v"), "file"), 3<<20)
	run("modest", modest, "dd if=/dev/zero of=/f bs=1M count=4; sync; sleep 10000")
	writer := run("greedy", greedy, "while :; do echo x > /f; [ -e /go ] && break; usleep 200000; done; "+
		"dd if=/dev/zero of=/big bs=1M count=48; exec 3<>/big; rm /big; sync; touch /ready; while :; do echo x > /f; usleep 200000; done")

	began := time.Now()
	if err := moreNames(ctx, filepath.Join(greedy.volume(empty, "v"), "names"), names); err != nil {
		t.Fatal(err)
	}
	made := time.Now() // from here on the volume stays as it is; measuring it again would take most of an hour
	shell, _ := containerProcess(ctx, t, through.Runtime, writer)
	if err := moreMounts(ctx, shell, mounts); err != nil {
		t.Fatal(err)
	}
	t.Logf("%d names and %d mounts after %s", names, mounts, time.Since(began).Round(time.Second))
	if _, err := through.Exec(ctx, writer, "/bin/touch", "/go"); err != nil {
		t.Fatal(err)
	}
	volume := func(k kubeletFolder, bytes, inodes int64) (string, bool) {
		u, err := n.Cleave.Usage(ctx)
		if err != nil {
			return err.Error(), false
		}
		parts := partsOf(u, "pod", k.uid, empty)
		return fmt.Sprintf("%+v", parts), len(parts) == 1 && parts[0].Figure != nil && parts[0].Figure.Finished.After(made) &&
			int64(parts[0].Figure.Bytes) >= bytes && int64(parts[0].Figure.Inodes) == inodes
	}
	eventually(ctx, t, "the greedy one's volume is measured", func() (string, bool) { return volume(greedy, 3<<20, int64(3+folders(names)+files(names))) })
	eventually(ctx, t, "its deleted file is its own, in spite of the mounts", func() (string, bool) {
		u, err := n.Cleave.Usage(ctx)
		open := partsOf(u, "container", writer, "open-deleted")
		return fmt.Sprintf("%+v, %v", open, err), len(open) == 1 && open[0].Figure != nil && open[0].Figure.Bytes == 48<<20
	})
	made = time.Time{}
	eventually(ctx, t, "the modest one's volume is as it was", func() (string, bool) { return volume(modest, 5<<20, 2) })
	s := testnode.Status(ctx, t, n.Cleave)
	sumsHold(t, s)
	resident := peakOf(t, s.PID)
	t.Logf("cleave took %d MiB at most", resident>>20)
	if resident > mostResident {
		t.Errorf("cleave took %d bytes, want %d at most", resident, mostResident)
	}
}

// namesEach is the highest number of names per file: ext4 allows 65 000.
const namesEach = 50_000

func files(names int) int { return (names + namesEach - 1) / namesEach }

// folders is the number of folders: one for each file's names.
func folders(names int) int { return files(names) }

func moreNames(ctx context.Context, dir string, names int) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(2)
	for i := range files(names) {
		group.Go(func() error {
			folder := filepath.Join(dir, strconv.Itoa(i))
			if err := os.MkdirAll(folder, 0o755); err != nil {
				return err
			}
			fd, err := unix.Open(folder, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
			if err != nil {
				return err
			}
			defer unix.Close(fd) //nolint:errcheck // opened with O_PATH
			if err := os.WriteFile(filepath.Join(folder, "0"), []byte("x"), 0o600); err != nil {
				return err
			}
			for j := 1; j < min(namesEach, names-i*namesEach) && ctx.Err() == nil; j++ {
				if err := unix.Linkat(fd, "0", fd, strconv.Itoa(j), 0); err != nil {
					return fmt.Errorf("name %d: %w", j, err)
				}
			}
			return ctx.Err()
		})
	}
	return group.Wait()
}

// moreMounts makes mounts in a process's mount namespace. They disappear with it.
func moreMounts(ctx context.Context, pid, mounts int) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
		done <- func() error {
			namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/mnt", pid))
			if err != nil {
				return err
			}
			defer namespace.Close() //nolint:errcheck // only read
			if err := errors.Join(unix.Unshare(unix.CLONE_FS), unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNS)); err != nil {
				return err
			}
			for i := range mounts {
				if err := ctx.Err(); err != nil {
					return err
				}
				if err := unix.Mount("/bin", "/dev/shm", "", unix.MS_BIND, ""); err != nil {
					return fmt.Errorf("mount %d: %w", i, err)
				}
			}
			return nil
		}()
	}()
	return <-done
}

// peakOf is a process's peak memory (proc_pid_status(5), VmHWM).
func peakOf(t *testing.T, pid int) int64 {
	t.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(status)) {
		if rest, ok := strings.CutPrefix(line, "VmHWM:"); ok {
			kib, err := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			return kib << 10
		}
	}
	t.Fatalf("the status of process %d has no VmHWM", pid)
	return 0
}
