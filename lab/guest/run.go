package guest

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

const (
	// inSerial and outSerial are the serial numbers by which the guest identifies the disks with
	// the tars.
	inSerial  = "in"
	outSerial = "out"
	// exitLine begins the line with the exit codes of the command and of the packing of its
	// results.
	exitLine = "GUEST-EXIT"

	// outBytes is the limit for the results: the size of their disk.
	outBytes = 64 << 20
	// maxSerialBytes is how long a virtio disk's serial number may be (virtio 1.1, 5.2.6).
	maxSerialBytes = 20

	defaultMemoryMiB = 1024
	defaultLimit     = 5 * time.Minute
	tailLines        = 40
	maxBoots         = 3
)

// ErrFailed says that the guest booted and its command ended with an error; any other error is a
// failure of the guest itself.
var ErrFailed = errors.New("the command in the guest failed")

// ErrCut says that the guest's power was cut, as Options.Cut wanted it. What the guest had not
// written to its disks is lost.
var ErrCut = errors.New("the guest's power was cut")

// Options of one guest. System and Command are required.
type Options struct {
	// System is what to boot, from Root.
	System System
	// Command is a shell script, run by /bin/sh as root in /guest, where Files are. The files that
	// it leaves in /guest/out are copied back, 64 MiB at most.
	Command string
	// Files are passed in, by their path below /guest.
	Files map[string]File
	// Disks are made and formatted on the host, and appear in the guest as
	// /dev/disk/by-id/virtio-NAME, not mounted.
	Disks []disk.Spec
	// KeepDisks is a folder in which the disks stay for the next guest; empty means that each guest
	// has new ones.
	KeepDisks string
	// KeepRoot keeps what the guest writes to its root in KeepDisks too, so that the next guest is this
	// one after a reboot.
	KeepRoot bool
	// Shares are folders of the host that the guest reads and writes at the same paths.
	Shares []string
	// Cut decides when the guest's power is cut: when it returns, qemu is killed, and Run returns
	// ErrCut. said returns what the command has said so far. nil means never.
	Cut func(ctx context.Context, said func() string)
	// MemoryMiB is the guest's memory in MiB; 0 means 1024.
	MemoryMiB int
	// OwnClock lets the guest's clock advance by 1 ns for each instruction, and with the host's only while the guest is
	// idle. Its programs then see the same processor on any host. By the host's clock, the polling of a kubelet and an API
	// server can take all of an emulated processor. It is no clock to measure disks by.
	OwnClock bool
	// Limit is how long the guest may live, boot included; 0 means 5 minutes.
	Limit time.Duration
}

// File is one file to pass in: Path is copied, or if that is empty Content is its content.
type File struct {
	Path    string
	Content []byte
	// Mode are the permissions; 0 means 0755 for a Path, 0644 for a Content.
	Mode fs.FileMode
}

// Result is the outcome of a guest. After an error it holds what is available.
type Result struct {
	// Output is the folder with the files that the command left in /guest/out, and with
	// journal.log.
	Output string
	// Said is the command's standard output and error output.
	Said string
	// Console is the output of the kernel and systemd.
	Console string
	// Exit is the command's exit code, -1 if unknown.
	Exit int
	// Took is how long the guest ran.
	Took time.Duration
	// FailedBoots has the end of the console of each earlier boot whose root disk failed.
	FailedBoots []string
}

// Run boots a guest and returns when it has powered off. It succeeds only if qemu ended without
// error within the limit, and the guest reported 0 for the command and for packing its results. An
// error includes the end of the guest's output; errors.Is(err, ErrFailed) distinguishes a failed
// command from a failure of the guest itself.
//
// A guest whose emulated root disk fails before the command has said anything is booted again,
// twice at most.
func Run(ctx context.Context, run *cleanup.Run, o Options) (Result, error) {
	return rebooting(func() (Result, error) { return runOnce(ctx, run, o) })
}

// rootFailed matches the kernel's panics before its first process (Linux, init/do_mounts.c and
// init/main.c), and read errors of the root disk.
var rootFailed = regexp.MustCompile(`Unable to mount root fs|No working init found|I/O error, dev nvme0n1`)

func rebooting(boot func() (Result, error)) (Result, error) {
	var failed []string
	for {
		r, err := boot()
		r.FailedBoots = failed
		if err == nil || r.Exit >= 0 || r.Said != "" || !rootFailed.MatchString(r.Console) || len(failed)+1 == maxBoots {
			return r, err
		}
		failed = append(failed, lastLines(r.Console, tailLines))
	}
}

func runOnce(ctx context.Context, run *cleanup.Run, o Options) (Result, error) {
	r := Result{Exit: -1}
	if err := o.check(); err != nil {
		return r, fmt.Errorf("start a guest: %w", err)
	}
	dir, err := os.MkdirTemp(run.Dir(), "guest-")
	if err != nil {
		return r, fmt.Errorf("start a guest: %w", err)
	}
	m := machine{Options: o, dir: dir}
	if err := m.prepare(ctx); err != nil {
		return r, fmt.Errorf("start a guest: %w", err)
	}
	start := time.Now()
	bootErr := m.boot(ctx, run.Env())
	r.Took = time.Since(start)
	r.Console, r.Said = readLog(m.at("console.log")), readLog(m.at("said.log"))
	v, found := parseVerdict(r.Said)
	r.Said = v.said
	if found {
		r.Exit = v.command
	}
	switch {
	case bootErr != nil:
		return r, fmt.Errorf("run a guest of kernel %s: %w after %s\n%s", o.System.Version, bootErr, r.Took.Round(time.Second), r.tail())
	case !found:
		return r, fmt.Errorf("run a guest of kernel %s: it ended after %s without the exit code of its command\n%s", o.System.Version, r.Took.Round(time.Second), r.tail())
	case v.tar != 0:
		return r, fmt.Errorf("run a guest: packing the results ended with %d; they may take %d MiB\n%s", v.tar, outBytes>>20, r.tail())
	}
	r.Output = m.at("output")
	if err := unpack(m.at("out.tar"), r.Output); err != nil {
		return r, fmt.Errorf("unpack the guest's results: %w", err)
	}
	if v.command != 0 {
		return r, fmt.Errorf("%w with exit code %d\n%s", ErrFailed, v.command, lastLines(r.Said, tailLines))
	}
	return r, nil
}

func (o Options) check() error {
	if o.Command == "" {
		return errors.New("it has no command")
	}
	if !o.System.complete() {
		return fmt.Errorf("there is no root %q; get one from guest.Root", o.System.image)
	}
	if o.KeepRoot && o.KeepDisks == "" {
		return errors.New("KeepRoot needs a folder in KeepDisks")
	}
	for name, f := range o.Files {
		if !filepath.IsLocal(name) || filepath.Clean(name) != name || name == "run" || name == "out" {
			return fmt.Errorf("file %q: the name must be a clean path below /guest, and not run or out", name)
		}
		if f.Path != "" && f.Content != nil {
			return fmt.Errorf("file %q: give a path or a content, not both", name)
		}
	}
	seen := map[string]bool{inSerial: true, outSerial: true}
	for _, d := range o.Disks {
		if seen[d.Name] || len(d.Name) > maxSerialBytes || !serialOK.MatchString(d.Name) {
			return fmt.Errorf("disk %q: the name must be letters, digits and - , at most %d, not in or out, and each once", d.Name, maxSerialBytes)
		}
		seen[d.Name] = true
	}
	return nil
}

var serialOK = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9-]*$`)

// A machine is one guest and the folder with its files.
type machine struct {
	Options
	dir string
}

func (m machine) at(name string) string { return filepath.Join(m.dir, name) }

// prepare makes the disks.
func (m machine) prepare(ctx context.Context) error {
	if err := m.pack(m.at("in.tar")); err != nil {
		return fmt.Errorf("pack its files: %w", err)
	}
	out, err := os.Create(m.at("out.tar"))
	if err != nil {
		return err
	}
	if err := errors.Join(out.Truncate(outBytes), out.Close()); err != nil {
		return err
	}
	if _, err := os.Stat(m.root()); err != nil {
		if _, err := rootfs.Output(ctx, "", nil, "cp", "--sparse=always", m.System.image, m.root()); err != nil {
			return err
		}
	}
	for _, d := range m.Disks {
		if _, err := os.Stat(m.disk(d.Name)); err == nil {
			continue // of the guest before
		}
		if err := disk.Image(ctx, m.disk(d.Name), d); err != nil {
			return err
		}
	}
	return nil
}

// root is the image that the guest boots.
func (m machine) root() string {
	if m.KeepRoot {
		return filepath.Join(m.KeepDisks, imageFile)
	}
	return m.System.image
}

func (m machine) disk(name string) string {
	return filepath.Join(cmp.Or(m.KeepDisks, m.dir), "disk-"+name)
}

// pack writes the tar that the guest unpacks into /guest.
func (m machine) pack(path string) (err error) {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	w := tar.NewWriter(file)
	files := map[string]File{"run": {Content: []byte("#!/bin/sh\n" + m.mountShares() + m.Command + "\n"), Mode: 0o755}}
	for name, f := range m.Files {
		files[name] = f
	}
	for name, f := range files {
		if err := add(w, name, f); err != nil {
			return err
		}
	}
	if err := w.Close(); err != nil {
		return err
	}
	// A disk consists of whole sectors. A tar ends with zeros anyway.
	const sectorBytes = 4096
	size, err := file.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	return file.Truncate((size + sectorBytes - 1) / sectorBytes * sectorBytes)
}

func add(w *tar.Writer, name string, f File) (err error) {
	h := &tar.Header{Typeflag: tar.TypeReg, Name: name, Format: tar.FormatPAX}
	if f.Path == "" {
		h.Mode, h.Size = int64(cmp.Or(f.Mode, 0o644)), int64(len(f.Content))
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		_, err = w.Write(f.Content)
		return err
	}
	file, err := os.Open(f.Path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", f.Path)
	}
	h.Mode, h.Size = int64(cmp.Or(f.Mode, 0o755)), info.Size()
	if err := w.WriteHeader(h); err != nil {
		return err
	}
	_, err = io.Copy(w, file)
	return err
}

// cheapToEmulate are kernel parameters that shorten the time in which a guest starts a program or walks a tree. With
// random addresses, qemu translates the libraries anew for each process. Each retpoline costs it a lookup of translated code.
const cheapToEmulate = "norandmaps mitigations=off"

// args are the arguments for qemu. The root's image in the cache is never written to.
func (m machine) args() []string {
	snapshot := "on"
	if m.KeepRoot {
		snapshot = "off"
	}
	// A kernel panic reboots at once, which ends qemu and counts as an end without a result.
	args := []string{
		// With two emulated processors, one can keep a stale translation of code that the other has patched.
		// The kernel then panics with "int3", in qemu 7.2 as in 10.0.
		"-accel", "tcg", "-smp", "1", "-m", m.memory(),
		"-display", "none", "-monitor", "none", "-nodefaults", "-no-reboot",
		"-kernel", m.System.kernel,
		"-append", "console=ttyS0 root=/dev/nvme0n1 rw quiet systemd.show_status=0 panic=-1 " + cheapToEmulate,
		"-drive", "file=" + escape(m.root()) + ",format=raw,if=none,id=root,cache=unsafe,snapshot=" + snapshot,
		"-device", "nvme,serial=root,drive=root",
		"-serial", "file:" + m.at("console.log"), "-serial", "file:" + m.at("said.log"),
	}
	if m.OwnClock {
		args = append(args, "-icount", "shift=0,sleep=on")
	}
	add := func(path, serial, more string) {
		id := "disk-" + serial
		args = append(args, "-drive", "file="+escape(path)+",format=raw,if=none,id="+id+more, "-device", "virtio-blk-pci,drive="+id+",serial="+serial)
	}
	add(m.at("in.tar"), inSerial, ",readonly=on")
	add(m.at("out.tar"), outSerial, ",cache=unsafe")
	cache := "unsafe"
	if m.KeepDisks != "" {
		cache = "writeback"
	}
	for _, d := range m.Disks {
		add(m.disk(d.Name), d.Name, ",cache="+cache)
	}
	return append(args, m.shareArgs()...)
}

// memory is the size of the guest's memory in qemu's notation.
func (m machine) memory() string { return strconv.Itoa(cmp.Or(m.MemoryMiB, defaultMemoryMiB)) + "M" }

// escape doubles commas, which separate qemu's options.
func escape(path string) string { return strings.ReplaceAll(path, ",", ",,") }

// boot runs qemu until it ends or the limit is reached.
func (m machine) boot(ctx context.Context, env []string) error {
	limit := cmp.Or(m.Limit, defaultLimit)
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("it did not end within its limit of %s", limit))
	defer cancel()
	if m.Cut != nil {
		cutting, cut := context.WithCancelCause(ctx)
		var cutter sync.WaitGroup
		defer cutter.Wait()
		defer cut(nil)
		ctx = cutting
		cutter.Go(func() {
			m.Cut(cutting, func() string { return readLog(m.at("said.log")) })
			cut(ErrCut)
		})
	}
	stopShares, err := m.serveShares(ctx, env)
	defer stopShares()
	if err != nil {
		return err
	}
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, "qemu-system-x86_64", m.args()...)
	// TMPDIR is where qemu stores the guest's writes to its root.
	cmd.Env = append(env, "TMPDIR="+m.dir)
	cmd.Stdout, cmd.Stderr = &said, &said
	err = cmd.Run()
	switch {
	case err == nil:
		return nil
	case errors.Is(err, exec.ErrNotFound):
		return fmt.Errorf("%w; `go run ./integration/toolchain deps guest` installs it", err)
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return fmt.Errorf("qemu ended with %w: %s", err, lastLines(said.String(), tailLines))
}

// tail is the output that explains a guest's failure.
func (r Result) tail() string {
	return "its command said last:\n" + lastLines(r.Said, tailLines) + "\nits console said last:\n" + lastLines(r.Console, tailLines)
}

// A verdict is the content of the guest's last line.
type verdict struct {
	said         string // everything before that line
	command, tar int    // exit codes
}

var verdictLine = regexp.MustCompile(`(?m)^` + exitLine + ` ([0-9]{1,3}) ([0-9]{1,3})\s*\z`)

// parseVerdict reads the exit codes at the end. Only the last line counts: the command may print
// anything.
func parseVerdict(said string) (verdict, bool) {
	at := verdictLine.FindStringSubmatchIndex(said)
	if at == nil {
		return verdict{said: said}, false
	}
	command, err1 := strconv.Atoi(said[at[2]:at[3]])
	packed, err2 := strconv.Atoi(said[at[4]:at[5]])
	if errors.Join(err1, err2) != nil {
		return verdict{said: said}, false
	}
	return verdict{said: strings.TrimSuffix(said[:at[0]], "\n"), command: command, tar: packed}, true
}

// readLog reads the output of a serial line, without the carriage returns that such a line adds.
func readLog(path string) string {
	content, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	return strings.ReplaceAll(string(content), "\r", "")
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// unpack extracts folders and regular files from a tar that the guest wrote, and nothing that could
// lead out of dir.
func unpack(path, dir string) (err error) {
	if err := os.Mkdir(dir, 0o755); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	for r := tar.NewReader(file); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		name := filepath.Clean(h.Name)
		switch h.Typeflag {
		case tar.TypeDir:
			err = root.MkdirAll(name, 0o755)
		case tar.TypeReg:
			err = write(root, name, r)
		}
		if err != nil {
			return err
		}
	}
}

func write(root *os.Root, name string, content io.Reader) error {
	if err := root.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	file, err := root.Create(name)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	return errors.Join(err, file.Close())
}
