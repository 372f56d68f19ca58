package integration

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/proxy/proxytest"
)

// locked reports whether a cleave has the lock of a state folder.
func locked(t *testing.T, stateDir string) bool {
	t.Helper()
	f, err := os.Open(filepath.Join(stateDir, "lock"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close() //nolint:errcheck // only read
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if err != nil && !errors.Is(err, unix.EWOULDBLOCK) {
		t.Fatal(err)
	}
	return err != nil
}

// TestChangedStateFolderAtHandover: the successor has the lock of the new folder, and the old one
// is free for another cleave.
func TestChangedStateFolderAtHandover(t *testing.T) {
	t.Parallel()
	run, c := beforeEcho(t)
	ctx := bounded(t)
	cfg := c.Config()
	old := cfg.StateDir
	cfg.StateDir = filepath.Join(run.Dir(), "other-state")
	s := reconfigure(ctx, t, c, cfg)
	if !locked(t, cfg.StateDir) || lockNote(t, cfg.StateDir) != s.PID {
		t.Errorf("the new folder is not the successor's")
	}
	eventually(ctx, t, "the old folder's lock", func() (string, bool) { return old, !locked(t, old) })
	callOK(ctx, t, c.Socket())
}

// held makes a call, on a connection of its own, that the echo runtime answers after a day, and
// returns when it is in flight. end cancels it.
func held(ctx context.Context, t *testing.T, c *node.Cleave, method string) (done <-chan proxytest.Outcome, end func()) {
	t.Helper()
	before := testnode.Status(ctx, t, c)
	conn := rawDial(t, c)
	ctx, end = context.WithCancel(ctx)
	outcome := make(chan proxytest.Outcome, 1)
	go func() {
		outcome <- proxytest.Do(ctx, conn, proxytest.Call{
			Method: method, Requests: [][]byte{{}}, Metadata: metadata.MD{proxytest.Hold: {"24h"}},
		})
	}()
	eventually(ctx, t, "the long call", func() (string, bool) {
		s, err := c.Status(ctx)
		return fmt.Sprint(s.Proxy.CallsInFlight, err), err == nil && s.Proxy.CallsInFlight > before.Proxy.CallsInFlight
	})
	return outcome, end
}

// TestLockGoesWithTheSuccessor: the successor is killed while the old process still finishes a long
// call. A new cleave can still be started, and that call is not lost; one that the successor had
// taken over ends with it.
func TestLockGoesWithTheSuccessor(t *testing.T) {
	t.Parallel()
	_, c := beforeEcho(t)
	ctx := bounded(t)
	first := testnode.Status(ctx, t, c)
	// A call whose answer is corrected stays with the old process; any other is passed on.
	long, end := held(ctx, t, c, runtimeapi.RuntimeService_ListContainerStats_FullMethodName)
	defer end()
	passed, endPassed := held(ctx, t, c, runtimeapi.ImageService_PullImage_FullMethodName)
	defer endPassed()
	waitOld, err := c.HandOver(ctx)
	if err != nil {
		t.Fatal(err)
	}
	second := testnode.Status(ctx, t, c)
	eventually(ctx, t, "the lock's note", func() (string, bool) {
		note := lockNote(t, c.Config().StateDir)
		return fmt.Sprint(note), note == second.PID
	})
	eventually(ctx, t, "the pull in the successor", func() (string, bool) {
		s, err := c.Status(ctx)
		return fmt.Sprint(s.Proxy.CallsInFlight, err), err == nil && s.PID == second.PID && s.Proxy.CallsInFlight == 1
	})
	if err := syscall.Kill(second.PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	eventually(ctx, t, "the lock", func() (string, bool) { return c.LogTail(3), !locked(t, c.Config().StateDir) })
	if err := c.Start(ctx); err != nil {
		t.Fatalf("a new cleave: %v", err)
	}
	callOK(ctx, t, c.Socket())
	if err := syscall.Kill(first.PID, 0); err != nil {
		t.Errorf("the old process is gone with a call in flight: %v", err)
	}
	select {
	case got := <-long:
		t.Fatalf("the long call was lost: %v %s", got.Code, got.Message)
	default:
	}
	end()
	if got := <-long; got.Code != codes.Canceled {
		t.Errorf("the long call ended with %v %s", got.Code, got.Message)
	}
	if err := waitOld(ctx); err != nil {
		t.Error(err)
	}
	if got := <-passed; got.Code != codes.Unavailable {
		t.Errorf("the pull ended with %v %s, want Unavailable", got.Code, got.Message)
	}
}

// TestOrphanedSuccessorServes kills the old process while its successor is still starting: the
// successor has everything it needs and serves.
func TestOrphanedSuccessorServes(t *testing.T) {
	t.Parallel()
	_, c := beforeEcho(t)
	ctx := bounded(t)
	before := testnode.Status(ctx, t, c)
	// The successor gets as far as its configuration.
	opens, release := hangs(t, c.ConfigFile(), 0)
	if err := syscall.Kill(before.PID, syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	var successor int
	select {
	case successor = <-opens:
	case <-ctx.Done():
		t.Fatalf("no successor reads its configuration:\n%s", c.LogTail(10))
	}
	if err := syscall.Kill(before.PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { end(t, successor); ended(t, successor) })
	ended(t, before.PID) // only then is the other end of the pipe closed
	release()
	eventually(ctx, t, "the successor", func() (string, bool) {
		s, err := c.Status(ctx)
		return fmt.Sprint(s.PID, err), err == nil && s.PID == successor
	})
	callOK(ctx, t, c.Socket())
	eventually(ctx, t, "the log of a successor whose old process was killed in time", func() (string, bool) {
		log := c.LogTail(20)
		return log, strings.Contains(log, "the old process was not told that this one serves")
	})
	if !locked(t, c.Config().StateDir) {
		t.Error("the successor has no lock")
	}
}

// hangs makes the opens of a file or folder wait in the kernel, until it is released or the test ends: fanotify(7),
// FAN_OPEN_PERM. only is the process that has to wait, or 0 for all. The channel receives each process that waits.
func hangs(t *testing.T, path string, only int) (opens <-chan int, release func()) {
	t.Helper()
	fd, err := unix.FanotifyInit(unix.FAN_CLASS_CONTENT|unix.FAN_CLOEXEC|unix.FAN_NONBLOCK, unix.O_RDONLY|unix.O_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	f := os.NewFile(uintptr(fd), "fanotify")
	waits := make(chan int, 100)
	over := make(chan struct{})
	release = sync.OnceFunc(func() {
		if err := f.Close(); err != nil { // releases all waiting processes
			t.Error(err)
		}
		<-over
	})
	t.Cleanup(release)
	if err := unix.FanotifyMark(fd, unix.FAN_MARK_ADD, unix.FAN_OPEN_PERM|unix.FAN_ONDIR, unix.AT_FDCWD, path); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(over)
		event := make([]byte, unsafe.Sizeof(unix.FanotifyEventMetadata{}))
		for {
			if n, err := f.Read(event); err != nil || n != len(event) {
				return
			}
			// The kernel's own struct, whose last fields are the descriptor and the process ID.
			file := int32(binary.NativeEndian.Uint32(event[len(event)-8:]))
			if pid := int(binary.NativeEndian.Uint32(event[len(event)-4:])); only == 0 || pid == only {
				// An answer goes to the oldest event with its descriptor, so no later one may get this number.
				defer unix.Close(int(file)) //nolint:errcheck // not needed
				waits <- pid
				continue
			}
			_ = binary.Write(f, binary.NativeEndian, unix.FanotifyResponse{Fd: file, Response: unix.FAN_ALLOW}) //nolint:errcheck // then it has ended
			_ = unix.Close(int(file))                                                                           //nolint:errcheck // not needed
		}
	}()
	return waits, release
}

// TestHungMeasurementDoesNotDelayTheStop: the walk of a container's layer waits in the kernel for a
// file system that does not answer. Calls are still answered, and cleave ends on SIGTERM.
func TestHungMeasurementDoesNotDelayTheStop(t *testing.T) {
	t.Parallel()
	n := startNode(t, node.Options{})
	ctx := bounded(t)
	c := testnode.Dial(t, n.Cleave.Endpoint())
	id := startWriter(ctx, t, n, c, "hung", "mkdir /hung; while sleep 1; do date >>/changes; done")
	eventually(ctx, t, "the folder", func() (string, bool) {
		_, err := c.Exec(ctx, id, "/bin/ls", "/hung")
		return fmt.Sprint(err), err == nil
	})
	// containerd measures the layer too, and must not wait: until an open has its answer, the kernel lets no process
	// end that traces writes to that filesystem.
	opens, _ := hangs(t, filepath.Join(upperOf(ctx, t, n, id), "hung"), testnode.Status(ctx, t, n.Cleave).PID)
	select {
	case <-opens:
	case <-ctx.Done():
		t.Fatal("no measurement comes by")
	}
	// On a short disk the search for large files may have come first. A stop neither waits for it nor names it.
	eventually(ctx, t, "the layer's measurement that hangs", func() (string, bool) {
		usage, err := n.Cleave.Usage(ctx)
		layer := partsOf(usage, "container", id, "layer")
		isMeasured := len(layer) == 1 && !layer[0].MeasuringSince.IsZero()
		return fmt.Sprintf("%+v, %v", layer, err), isMeasured && time.Since(layer[0].MeasuringSince) > 2*time.Second
	})
	if _, err := c.Runtime.Version(ctx, versionRequest); err != nil {
		t.Errorf("a call meanwhile: %v", err)
	}
	// The wait for a measurement may have used up the test's time limit.
	stopping := bounded(t)
	began := time.Now()
	if err := n.Cleave.Stop(stopping); err != nil {
		t.Fatal(err)
	}
	// The kernel ends a process only when all its threads have left the kernel, and a fatal signal
	// interrupts such a wait.
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("it took %s to end", took)
	}
	if log := n.Cleave.LogTail(10); !strings.Contains(log, "a measurement hangs and is left behind") {
		t.Errorf("the log does not say what hangs:\n%s", log)
	}
	if _, err := os.Lstat(n.Cleave.Socket()); !os.IsNotExist(err) {
		t.Errorf("the socket is still there: %v", err)
	}
}
