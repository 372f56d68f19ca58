package writes

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/fsstats"
)

const (
	// mostEvents end a trace early. Each costs the writer some microseconds, and cleave some tens.
	mostEvents = 200
	// muteAfter is after how many writes to a file the kernel is told to report no more of them.
	muteAfter = 2
	// mostMounts bounds the groups of a trace: a user may have 128 (fanotify(7)).
	mostMounts = 24
)

// Mount is where a container has a folder of the disk.
type Mount struct {
	Container string
	// PID is one of its processes, Path the mountpoint as that sees it.
	PID  int
	Path string
}

func (m Mount) open() (int, error) {
	return openIn("/proc/"+strconv.Itoa(m.PID)+"/root", m.Path, unix.O_PATH)
}

// Trace notes who writes to the disk, for a while or until it has seen enough. A process may have
// ended by the time that its write is read; those of containers are told by the mount that they
// write through. It needs Linux 5.9 and CAP_SYS_ADMIN, and does not work in subvolumes of btrfs.
func (d Disk) Trace(ctx context.Context, f *Files, mounts []Mount, while time.Duration) error {
	t, err := d.newTrace(f)
	if err != nil {
		return err
	}
	defer t.close()
	if err := t.listen(t.top, unix.FAN_MARK_FILESYSTEM, ""); err != nil {
		return fmt.Errorf("trace writes to %s: %w", t.mount.Mountpoint, err)
	}
	for _, m := range mounts[:min(len(mounts), mostMounts)] {
		if dir, err := m.open(); err == nil {
			_ = t.listen(dir, unix.FAN_MARK_MOUNT, m.Container) //nolint:errcheck // its processes still tell
			_ = unix.Close(dir)                                 //nolint:errcheck // opened with O_PATH
		}
	}
	return t.run(ctx, time.Now().Add(while))
}

func (d Disk) newTrace(f *Files) (*trace, error) {
	tops := d.Mounts.Tops(d.Device)
	if len(tops) == 0 {
		return nil, fmt.Errorf("trace writes to device %s: it is not mounted", d.Device)
	}
	top, err := openIn(d.Root, tops[0], unix.O_RDONLY)
	if err != nil {
		return nil, fmt.Errorf("trace writes: %w", err)
	}
	return &trace{Disk: d, files: f, top: top, mount: d.Mounts.Of(tops[0]), folders: map[string]string{}, writers: map[int32]Writer{}, seen: map[file]int{}}, nil
}

// trace has one fanotify group for the filesystem, and one for each mount of a container.
type trace struct {
	Disk
	files *Files
	// top is the open mountpoint of mount, which shows most of the filesystem.
	top   int
	mount fsstats.Mount
	// groups and containers have the same order.
	groups     []unix.PollFd
	containers []string
	// folders are the paths of handles; empty for those that are left out.
	folders map[string]string
	writers map[int32]Writer
	seen    map[file]int
}

// file is a name in the folder with a handle, as one group reports it.
type file struct {
	group        int
	handle, name string
}

// newGroup makes a group. Its events have handles and no descriptors, so the kernel opens no file for
// them, and they keep neither a file nor a mount busy. No writer waits for them to be read.
func newGroup() (int, error) {
	return unix.FanotifyInit(unix.FAN_CLASS_NOTIF|unix.FAN_REPORT_DFID_NAME|unix.FAN_CLOEXEC|unix.FAN_NONBLOCK, unix.O_RDONLY)
}

// listen adds a group.
func (t *trace) listen(dir int, scope uint, container string) error {
	group, err := newGroup()
	if err != nil {
		return os.NewSyscallError("fanotify_init", err)
	}
	t.groups, t.containers = append(t.groups, unix.PollFd{Fd: int32(group), Events: unix.POLLIN}), append(t.containers, container)
	return os.NewSyscallError("fanotify_mark", unix.FanotifyMark(group, unix.FAN_MARK_ADD|scope, t.events(), dir, "."))
}

func (t *trace) events() uint64 {
	if t.EmptyFiles {
		return unix.FAN_MODIFY | unix.FAN_CLOSE_WRITE
	}
	return unix.FAN_MODIFY
}

func (t *trace) close() {
	for _, g := range t.groups {
		_ = unix.Close(int(g.Fd)) //nolint:errcheck // only read
	}
	_ = unix.Close(t.top) //nolint:errcheck // only read
}

func (t *trace) run(ctx context.Context, until time.Time) error {
	buffer := make([]byte, 4096)
	for left := mostEvents; left > 0 && ctx.Err() == nil && time.Now().Before(until); {
		if _, err := unix.Poll(t.groups, int(time.Until(until).Milliseconds())+1); err != nil && !errors.Is(err, unix.EINTR) {
			return fmt.Errorf("trace writes: %w", os.NewSyscallError("poll", err))
		}
		for i, g := range t.groups {
			if g.Revents != 0 {
				left -= readEvents(int(g.Fd), buffer, func(e event) { t.note(i, e) })
			}
		}
	}
	for i, g := range t.groups { // on a busy machine one round can take all the time
		readEvents(int(g.Fd), buffer, func(e event) { t.note(i, e) })
	}
	return nil
}

// readEvents reads one buffer of a group's events, and returns their number.
func readEvents(group int, buffer []byte, note func(event)) (count int) {
	n, _ := unix.Read(group, buffer) //nolint:errcheck // then there are no events
	for rest := buffer[:max(n, 0)]; len(rest) > 0; count++ {
		var e event
		if e, rest = parseEvent(rest); e.name != "" {
			note(e)
		}
	}
	return count
}

// add notes the writer of an event's file, and returns its folder; empty if that is left out.
func (t *trace) add(e event, w Writer) string {
	dir, known := t.folders[e.handle]
	if !known {
		dir = t.pathOf(e)
		t.folders[e.handle] = dir
	}
	if dir != "" {
		t.files.Add(t.Disk, filepath.Join(dir, e.name), w)
	}
	return dir
}

func (t *trace) note(group int, e event) {
	dir, known := t.folders[e.handle]
	writer := Writer{Container: t.containers[group]}
	if group == 0 && (!known || dir != "") { // first of all: the process may be about to end
		if writer = t.writers[e.pid]; writer == (Writer{}) {
			writer = WriterOf(int(e.pid))
			t.writers[e.pid] = writer
		}
	}
	dir = t.add(e, writer)
	key := file{group, e.handle, e.name}
	if t.seen[key]++; t.seen[key] == muteAfter && (writer != Writer{} || dir == "") {
		t.mute(group, e)
	} else if t.seen[key] == muteAfter {
		t.seen[key]-- // its next writer may be known
	}
}

func (t *trace) open(e event) (int, error) {
	return unix.OpenByHandleAt(t.top, unix.NewFileHandle(e.kind, []byte(e.handle)), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC)
}

// pathOf is the path of an event's folder; empty if it is gone or has an owner.
func (t *trace) pathOf(e event) string {
	dir, err := t.open(e)
	if err != nil {
		return ""
	}
	defer unix.Close(dir) //nolint:errcheck // opened with O_PATH
	path, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(dir))
	if err != nil || !fsstats.Within(path, t.mount.Mountpoint) {
		return ""
	}
	path = t.Mounts.PathOf(fsstats.Spot{Device: t.Device, Path: filepath.Join(t.mount.Root, strings.TrimPrefix(path, t.mount.Mountpoint))})
	if path == "" || t.owned(path) {
		return ""
	}
	return path
}

// mute ends the events for a file, so that a busy one neither costs nor hides the others.
func (t *trace) mute(group int, e event) {
	if dir, err := t.open(e); err == nil {
		const ignore = unix.FAN_MARK_ADD | unix.FAN_MARK_IGNORED_MASK | unix.FAN_MARK_IGNORED_SURV_MODIFY | unix.FAN_MARK_DONT_FOLLOW
		_ = unix.FanotifyMark(int(t.groups[group].Fd), ignore, t.events(), dir, e.name) //nolint:errcheck // then the trace ends early
		_ = unix.Close(dir)                                                             //nolint:errcheck // opened with O_PATH
	}
}

// event is a write to a name in the folder with a handle.
type event struct {
	pid, kind    int32
	handle, name string
}

// parseEvent reads the first event of a buffer: fanotify_event_metadata, then fanotify_event_info_fid
// with a file_handle and the name. An event without these, such as an overflow, has no name.
func parseEvent(b []byte) (e event, rest []byte) {
	const metadata, handleAt = 24, 24 + 4 + 8
	order := binary.NativeEndian
	if len(b) < metadata {
		return e, nil
	}
	length := int(order.Uint32(b))
	if length < metadata || length > len(b) {
		return e, nil
	}
	b, rest = b[:length], b[length:]
	if length < handleAt+8 || b[metadata] != unix.FAN_EVENT_INFO_TYPE_DFID_NAME {
		return e, rest
	}
	size, handle := int(order.Uint32(b[handleAt:])), b[handleAt+8:]
	if size > len(handle) {
		return e, rest
	}
	e.pid, e.kind = int32(order.Uint32(b[20:])), int32(order.Uint32(b[handleAt+4:])) // they are signed in the kernel
	e.handle, e.name = string(handle[:size]), unix.ByteSliceToString(handle[size:])
	return e, rest
}
