package orphan

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/fsstats"
)

// deleted is what the kernel appends to the name of a deleted file (proc_pid_fd(5)).
const deleted = " (deleted)"

// errGone says that a process has ended or a file was closed since it was listed.
var errGone = errors.New("it is gone")

// unlessGone turns the errors for an ended process or a closed file into errGone.
func unlessGone(err error) error {
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("%w: %w", errGone, err)
	}
	return err
}

// process is a process that is being checked. Its folder in /proc stays open, so that another
// process that gets its number can't be mistaken for it.
type process struct {
	pid  int
	name string // pid in digits
	dir  *os.File
}

func openProcess(pid int) (*process, error) {
	name := strconv.Itoa(pid)
	dir, err := os.Open("/proc/" + name)
	if err != nil {
		return nil, unlessGone(err)
	}
	return &process{pid: pid, name: name, dir: dir}, nil
}

func (p *process) close() {
	_ = p.dir.Close() //nolint:errcheck // only read
}

// attributes are the needed attributes of a file.
type attributes struct {
	device  fsstats.Device
	inode   uint64
	mount   uint64 // 0 before Linux 5.8
	links   uint32
	bytes   int64
	regular bool
}

// stat follows a link of the process's folder. It asks no server and opens nothing.
func (p *process) stat(link string) (attributes, error) {
	var stx unix.Statx_t
	const (
		flags = unix.AT_NO_AUTOMOUNT | unix.AT_STATX_DONT_SYNC
		mask  = unix.STATX_TYPE | unix.STATX_NLINK | unix.STATX_INO | unix.STATX_BLOCKS | unix.STATX_MNT_ID
	)
	for {
		err := unix.Statx(int(p.dir.Fd()), link, flags, mask, &stx)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return attributes{}, unlessGone(os.NewSyscallError("statx", err))
		}
		break
	}
	a := attributes{
		device:  fsstats.Device{Major: stx.Dev_major, Minor: stx.Dev_minor},
		inode:   stx.Ino,
		links:   stx.Nlink,
		bytes:   int64(stx.Blocks) * 512,
		regular: stx.Mode&unix.S_IFMT == unix.S_IFREG,
	}
	if stx.Mask&unix.STATX_MNT_ID != 0 {
		a.mount = stx.Mnt_id
	}
	return a, nil
}

// descriptors calls found for each open file that is deleted, and entry before each open file. It
// stops at the first error of either.
func (p *process) descriptors(entry func() error, found func(link, name string, mapped bool) error) error {
	dir, err := openAt(p.dir, "fd")
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // only read
	buffer := make([]byte, 4096+len(deleted))
	for {
		names, err := dir.Readdirnames(256)
		for _, name := range names {
			if err := entry(); err != nil {
				return err
			}
			n, err := unix.Readlinkat(int(dir.Fd()), name, buffer)
			switch {
			case errors.Is(err, unix.ENAMETOOLONG): // then its attributes decide
				n = copy(buffer, "(a name that is too long)"+deleted)
			case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ESRCH):
				continue
			case err != nil:
				return fmt.Errorf("read the link fd/%s: %w", name, err)
			}
			target := string(buffer[:n])
			if !strings.HasSuffix(target, deleted) || target[0] != '/' || inMemoryName(target) {
				continue
			}
			if err := found("fd/"+name, target, false); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return unlessGone(err)
		}
	}
}

// inMemoryName says whether the kernel gives such a name to files in memory.
func inMemoryName(target string) bool {
	return strings.HasPrefix(target, "/memfd:") || strings.HasPrefix(target, "/SYSV") || target == "/dev/zero"+deleted ||
		strings.HasPrefix(target, "/anon_hugepage") || strings.HasPrefix(target, "/drm mm object")
}

// mappings does the same for mapped files, each once.
func (p *process) mappings(entry func() error, found func(link, name string, mapped bool) error) error {
	f, err := openAt(p.dir, "maps")
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	known := map[string]bool{}
	lines := bufio.NewScanner(f)
	lines.Buffer(make([]byte, 0, 8<<10), 64<<10)
	for lines.Scan() {
		if err := entry(); err != nil {
			return err
		}
		area, file, name, ok := parseMapping(lines.Bytes())
		if !ok || known[file] {
			continue
		}
		known[file] = true
		if err := found("map_files/"+area, name, true); err != nil {
			return err
		}
	}
	return unlessGone(lines.Err())
}

// parseMapping splits a line of /proc/PID/maps, if it is that of a deleted file: its address range,
// its device and inode as one word, its name.
func parseMapping(line []byte) (area, file, name string, ok bool) {
	if !bytes.HasSuffix(line, []byte(deleted)) {
		return "", "", "", false
	}
	var fields [5][]byte // area, permissions, offset, device, inode
	rest := line
	for i := range fields {
		fields[i], rest, ok = bytes.Cut(rest, []byte{' '})
		if !ok || len(fields[i]) == 0 {
			return "", "", "", false
		}
	}
	name = string(bytes.TrimLeft(rest, " "))
	if name == "" || name[0] != '/' || inMemoryName(name) || string(fields[4]) == "0" {
		return "", "", "", false
	}
	from, to, ok := bytes.Cut(fields[0], []byte{'-'})
	if !ok {
		return "", "", "", false
	}
	// map_files has the addresses without leading zeros.
	area = string(bytes.TrimLeft(from, "0")) + "-" + string(bytes.TrimLeft(to, "0"))
	return area, string(fields[3]) + " " + string(fields[4]), name, true
}

func openAt(dir *os.File, name string) (*os.File, error) {
	fd, err := unix.Openat(int(dir.Fd()), name, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, unlessGone(&os.PathError{Op: "open", Path: dir.Name() + "/" + name, Err: err})
	}
	return os.NewFile(uintptr(fd), dir.Name()+"/"+name), nil
}

// Limits of a mountTable. A user who may create a namespace may make a hundred thousand mounts in
// it (fs.mount-max), and overlays with upper folders of any name.
const (
	mostMounts     = 1 << 17
	mostUpperBytes = 1 << 20
)

// mount has the needed fields of a mount. A table has many.
type mount struct {
	device fsstats.Device
	kind   mountKind
}

type mountKind uint8

const (
	onDevice mountKind = iota
	memory
	overlay
)

func kindOf(filesystemType string) mountKind {
	switch {
	case filesystemType == "overlay":
		return overlay
	case memoryOnly[filesystemType]:
		return memory
	}
	return onDevice
}

// mountTable is a mount table by mount ID.
type mountTable struct {
	mounts map[uint64]mount
	// uppers are the upper folders of overlays.
	uppers     map[uint64]string
	upperBytes int
	// more is how many mounts did not fit.
	more int
}

func namespaceOf(pid string) (string, error) {
	name, err := os.Readlink("/proc/" + pid + "/ns/mnt")
	return name, unlessGone(err)
}

func readMounts(pid string) (mountTable, error) {
	f, err := os.Open("/proc/" + pid + "/mountinfo")
	if err != nil {
		return mountTable{}, unlessGone(err)
	}
	defer f.Close() //nolint:errcheck // only read
	table, err := parseMounts(f)
	return table, unlessGone(err)
}

// parseMounts reads a mount table. It skips lines that it can't parse.
func parseMounts(r io.Reader) (mountTable, error) {
	table := mountTable{mounts: map[uint64]mount{}, uppers: map[uint64]string{}}
	return table, fsstats.ReadMounts(r, table.add)
}

func (t *mountTable) add(m fsstats.Mount) {
	if len(t.mounts) >= mostMounts {
		t.more++
		return
	}
	kind := kindOf(m.Type)
	if kind == overlay {
		if upper := m.Upper(); upper != "" && t.upperBytes+len(upper) <= mostUpperBytes {
			t.uppers[m.ID] = strings.Clone(upper)
			t.upperBytes += len(upper)
		}
	}
	t.mounts[m.ID] = mount{m.Device, kind}
}

// OnOverlay lists the processes whose root is an overlay with an upper folder for which meant
// returns true: those of one container.
func OnOverlay(ctx context.Context, meant func(upper string) bool) (pids []int, _ error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	known := map[string]bool{} // by mount namespace
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		namespace, err := namespaceOf(e.Name())
		if errors.Is(err, errGone) || namespace == "" {
			continue // a kernel thread has none
		}
		is, ok := known[namespace]
		if !ok {
			if is, err = rootIs(e.Name(), meant); errors.Is(err, errGone) {
				continue
			}
			known[namespace] = is
		}
		if err != nil {
			return nil, fmt.Errorf("find the processes of an overlay: process %d: %w", pid, err)
		}
		if is {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

func rootIs(pid string, meant func(upper string) bool) (is bool, _ error) {
	f, err := os.Open("/proc/" + pid + "/mountinfo")
	if err != nil {
		return false, unlessGone(err)
	}
	defer f.Close() //nolint:errcheck // only read
	upper := ""
	err = fsstats.ReadMounts(f, func(m fsstats.Mount) {
		if m.Mountpoint == "/" {
			upper = ""
			if m.Type == "overlay" {
				upper = strings.Clone(m.Upper())
			}
		}
	})
	if err != nil {
		return false, unlessGone(err)
	}
	return upper != "" && meant(upper), nil
}

// Processes lists the processes of a cgroup and of all cgroups below it. folder is the cgroup's
// folder in any hierarchy, of version 1 or 2. A deleted cgroup has none.
func Processes(folder string) ([]int, error) {
	var pids []int
	entries, err := os.ReadDir(folder)
	if err != nil {
		if errors.Is(unlessGone(err), errGone) {
			return nil, nil
		}
		return nil, fmt.Errorf("list the processes of a cgroup: %w", err)
	}
	content, err := os.ReadFile(filepath.Join(folder, "cgroup.procs"))
	switch {
	case err == nil:
		for line := range strings.Lines(string(content)) {
			pid, err := strconv.Atoi(strings.TrimSpace(line))
			if err != nil {
				return nil, fmt.Errorf("list the processes of the cgroup %s: %q is not a number", folder, line)
			}
			if pid > 0 { // 0 is a process outside of our PID namespace
				pids = append(pids, pid)
			}
		}
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENODEV):
	case errors.Is(err, unix.EOPNOTSUPP): // threaded: its processes are listed further up (cgroups(7))
	default:
		return nil, fmt.Errorf("list the processes of a cgroup: %w", err)
	}
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		below, err := Processes(filepath.Join(folder, e.Name()))
		if err != nil {
			return nil, err
		}
		pids = append(pids, below...)
	}
	return pids, nil
}
