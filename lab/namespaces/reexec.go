package namespaces

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/flock"
)

// insideEnv marks the process inside; the value is the process that started it.
const insideEnv = "CLEAVE_LAB_NAMESPACES"

// emptied are the folders that a program in its own namespaces gets empty: sockets at fixed paths,
// such as CRI-O's and NRI's, and logs at fixed paths, such as the kubelet's /var/log/containers.
var emptied = []string{"/run", "/var/log"}

// Address is the machine's address on the loopback of a program in its own namespaces: a kubelet
// and an API server refuse 127.0.0.1.
const Address = "10.253.0.1"

// Reexec moves this program into namespaces of its own: mounts, network (loopback only), System V
// IPC and cgroups, with an empty /run, /var/log and /var/lib/kubelet, and plain files in place of
// [KubeletSysctls]. It starts the program again inside, and returns true there. Outside it returns
// false when the inner program has ended, with the status to exit with. prepare runs outside before
// that, unless it is nil: use it for everything that needs the machine's network. It gets a folder
// that lasts as long as the program.
//
// It must be called by main or TestMain, right after cleanup.Main. Mounts and interfaces made
// inside disappear with the last process inside.
func Reexec(prepare func(dir string) error) (inside bool, status int, err error) {
	ctx := context.Background() //nolint:forbidigo // main calls this before it has a context; each wait has a limit
	if os.Getenv(insideEnv) != "" {
		// A program started from here, such as a shell, must not count as the process inside.
		return true, 0, errors.Join(os.Unsetenv(insideEnv), setUpNamespaces(ctx))
	}
	// Its start also cleans up after dead runs, whose mounts and cgroups can't be seen inside.
	run, err := cleanup.StartRun(ctx, cleanup.Options{Log: os.Stderr})
	if err != nil {
		return false, 1, err
	}
	defer func() { err = errors.Join(err, run.Close(ctx)) }()
	if prepare != nil {
		if err := prepare(run.Dir()); err != nil {
			return false, 1, err
		}
	}
	child := exec.Command("/proc/self/exe", os.Args[1:]...)
	child.Args[0] = os.Args[0]
	child.Stdin, child.Stdout, child.Stderr = os.Stdin, os.Stdout, os.Stderr
	child.Env = append(os.Environ(), fmt.Sprintf("%s=%d", insideEnv, os.Getpid()))
	// Go makes the copied mounts private before the program begins. The process inside ends with
	// the one outside, whatever ends that.
	child.SysProcAttr = &syscall.SysProcAttr{
		Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWIPC | syscall.CLONE_NEWCGROUP,
		Pdeathsig:    syscall.SIGKILL,
	}
	group, err := newGroup(run)
	if err != nil {
		return false, 1, err
	}
	started, ended := make(chan error), make(chan error, 1)
	err = group.within(child.SysProcAttr, func() error {
		// The kernel sends that signal when the thread that started the process ends.
		go func() { _ = onThread(func() error { return start(child, started, ended) }) }() //nolint:errcheck // the channels report the error
		return <-started
	})
	if err != nil {
		return false, 1, fmt.Errorf("start this program in namespaces of its own: %w", err)
	}
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	for {
		select {
		case s := <-signals:
			_ = child.Process.Signal(s) //nolint:errcheck // it may have just ended
		case err := <-ended:
			var exit *exec.ExitError
			if err != nil && !errors.As(err, &exit) {
				return false, 1, fmt.Errorf("wait for this program in namespaces of its own: %w", err)
			}
			if code := child.ProcessState.ExitCode(); code >= 0 {
				return false, code, nil
			}
			return false, 1, fmt.Errorf("this program in namespaces of its own: %s", child.ProcessState)
		}
	}
}

// ReserveForKubelet reserves these cgroups for one kubelet: it waits while another program has
// reserved them, and calls waiting once if it has to wait. Use it before starting a kubelet: its
// cAdvisor sees the pods of all kubelets there, and asks its own CRI-O about each, which does not
// know them; starting then takes most of a minute, and figures of pods come late. The reservation
// ends when the returned closer is closed, or with this process.
func ReserveForKubelet(ctx context.Context, waiting func()) (io.Closer, error) {
	all, err := cgroup.Hierarchies()
	if err != nil {
		return nil, err
	}
	dir := cgroup.Mount
	if len(all) > 0 {
		dir = all[0].Mountpoint
	}
	lock, err := flock.TakeFolder(ctx, dir, waiting)
	if err != nil {
		return nil, fmt.Errorf("reserve the cgroups for a kubelet: %w", err)
	}
	return lock, nil
}

func start(cmd *exec.Cmd, started, ended chan<- error) error {
	err := cmd.Start()
	started <- err
	if err == nil {
		ended <- cmd.Wait()
	}
	return nil
}

// setUpNamespaces prepares the namespaces of this process for use.
func setUpNamespaces(ctx context.Context) error {
	if err := loopbackUp(); err != nil {
		return fmt.Errorf("set up the loopback of the network namespace: %w", err)
	}
	if err := addAddress("lo:1", Address); err != nil {
		return fmt.Errorf("add the address %s to the network namespace: %w", Address, err)
	}
	if err := errors.Join(unmountOthers(), setUpCgroups(ctx)); err != nil {
		return err
	}
	for _, dir := range emptied {
		if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0755"); err != nil {
			return fmt.Errorf("create an empty %s: %w", dir, &os.PathError{Op: "mount", Path: dir, Err: err})
		}
	}
	if err := coverSysctls(); err != nil {
		return err
	}
	return emptyBeside("/var/lib", "kubelet")
}

// emptyBeside gives this program an empty folder inside a folder whose other contents stay as they
// are, whether or not the machine has a folder of that name: a kubelet creates
// /var/lib/kubelet/device-plugins whatever its root directory is.
func emptyBeside(dir, empty string) error {
	fault := func(err error) error { return fmt.Errorf("create an empty %s: %w", filepath.Join(dir, empty), err) }
	const before = "/run/cleave-lab-before" // /run is this program's own by now
	if err := os.Mkdir(before, 0o755); err != nil {
		return fault(err)
	}
	if err := unix.Mount(dir, before, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fault(&os.PathError{Op: "mount", Path: before, Err: err})
	}
	entries, err := os.ReadDir(before)
	if err != nil {
		return fault(err)
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=0755"); err != nil {
		return fault(&os.PathError{Op: "mount", Path: dir, Err: err})
	}
	for _, e := range entries {
		from, to := filepath.Join(before, e.Name()), filepath.Join(dir, e.Name())
		switch {
		case e.Name() == empty:
		case e.Type()&os.ModeSymlink != 0:
			target, err := os.Readlink(from)
			if err := errors.Join(err, os.Symlink(target, to)); err != nil {
				return fault(err)
			}
		case e.IsDir():
			if err := os.Mkdir(to, 0o755); err != nil {
				return fault(err)
			}
			if err := unix.Mount(from, to, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
				return fault(&os.PathError{Op: "mount", Path: to, Err: err})
			}
		}
	}
	if err := unix.Unmount(before, unix.MNT_DETACH); err != nil {
		return fault(&os.PathError{Op: "unmount", Path: before, Err: err})
	}
	if err := os.Remove(before); err != nil {
		return fault(err)
	}
	if err := os.Mkdir(filepath.Join(dir, empty), 0o755); err != nil {
		return fault(err)
	}
	return nil
}

// unmountOthers unmounts the copies of other runs' and tests' mounts: they would keep loop devices
// busy after their owners have unmounted them.
func unmountOthers() error {
	here, err := os.Getwd()
	if err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(func(i *mountinfo.Info) (skip, stop bool) {
		return !isOthers(i.Mountpoint, os.TempDir(), here), false
	})
	if err != nil {
		return fmt.Errorf("list the copied mounts: %w", err)
	}
	for _, m := range slices.Backward(mounts) {
		// A mount below another detached mount is already gone.
		if err := unix.Unmount(m.Mountpoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("unmount a copied mount: %w", &os.PathError{Op: "unmount", Path: m.Mountpoint, Err: err})
		}
	}
	return nil
}

// isOthers reports whether a mount is a run's or a test's. They mount in temporary folders only, which
// may be others than this program's. The checkout or a compiler may be on a loop device too.
func isOthers(mountpoint, tempDir, workingDir string) bool {
	within := func(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }
	if within(tempDir, mountpoint) || within(workingDir, mountpoint) {
		return false
	}
	for _, temporary := range []string{tempDir, "/tmp", "/var/tmp"} {
		if strings.HasPrefix(mountpoint, temporary+"/") {
			return true
		}
	}
	return strings.Contains(mountpoint, "/"+cleanup.BaseName+"/")
}

// addAddress gives an interface's alias an IPv4 address (netdevice(7)).
func addAddress(alias, address string) (err error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return os.NewSyscallError("socket", err)
	}
	defer func() { err = errors.Join(err, os.NewSyscallError("close", unix.Close(fd))) }()
	request, err := unix.NewIfreq(alias)
	if err != nil {
		return err
	}
	if err := request.SetInet4Addr(net.ParseIP(address).To4()); err != nil {
		return err
	}
	return os.NewSyscallError("ioctl SIOCSIFADDR", unix.IoctlIfreq(fd, unix.SIOCSIFADDR, request))
}
