// Package handover passes a process's open sockets to a new process of the same program, so that
// there is always a listener. The old process finishes the calls that it has; only one of the two
// accepts new ones.
//
// It handles files and processes, and does not know their purpose; from config/kubelet it uses how
// to tell a process from a later one with the same PID.
//
// It is our own code because the usual libraries allow the next handover only after the previous
// process has ended. Here that process may answer calls for another 15 minutes, and cleave has to
// be replaceable meanwhile.
package handover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// environment is the variable that lists the files passed to a successor: names, each with "=" and
// its note if it has one, separated by commas, in the order of their descriptors from 3 on. The
// last is the pipe on which the successor reports that it is ready.
const environment = "CLEAVE_HANDOVER"

// oldEnvironment is the variable that lists the earlier processes that still answered calls:
// PID:START, separated by commas, where START is the process's start time.
const oldEnvironment = "CLEAVE_HANDOVER_OLD"

// MostOld is how many old processes may still answer calls when the next one takes over. Each keeps
// its memory until then: the unit's MemoryMax allows for this many.
const MostOld = 5

// ErrManyOld says that this limit is reached.
var ErrManyOld = errors.New("too many old processes still answer calls, for 15 min at most: try again when one has ended, or restart cleave, which breaks those calls off")

const (
	firstDescriptor = 3
	readyName       = "ready"
	readyMessage    = "ready\n"
)

// startTimeout bounds how long a successor may take to become ready.
const startTimeout = 30 * time.Second

// killTimeout bounds the wait for a killed successor: one that hangs on a disk ends only when that answers.
const killTimeout = 5 * time.Second

// Inheritance is what a predecessor has passed on.
type Inheritance struct {
	files     map[string]File
	ready     *os.File
	inherited bool
}

// Inherit takes over the files that a predecessor passed. Without a predecessor it returns an empty
// Inheritance. It may be called once per process.
func Inherit() (*Inheritance, error) {
	value, ok := os.LookupEnv(environment)
	if !ok {
		return &Inheritance{}, nil
	}
	// Children of this process are not successors.
	if err := os.Unsetenv(environment); err != nil {
		return nil, fmt.Errorf("take over from the old process: %w", err)
	}
	in := &Inheritance{files: map[string]File{}, inherited: true}
	for i, entry := range strings.Split(value, ",") {
		name, note, _ := strings.Cut(entry, "=")
		// This process's own children must not keep the sockets open.
		unix.CloseOnExec(firstDescriptor + i)
		f := os.NewFile(uintptr(firstDescriptor+i), name)
		if f == nil {
			return nil, fmt.Errorf("take over from the old process: descriptor %d for %q is not open", firstDescriptor+i, name)
		}
		if name == readyName {
			in.ready = f
			continue
		}
		in.files[name] = File{Name: name, Note: note, File: f}
	}
	if in.ready == nil {
		return nil, fmt.Errorf("take over from the old process: %s=%q names no %q", environment, value, readyName)
	}
	return in, nil
}

// Inherited reports whether there was a predecessor.
func (in *Inheritance) Inherited() bool { return in.inherited }

// Take returns an inherited file with its note and transfers its ownership to the caller; nil if
// there is none of that name.
func (in *Inheritance) Take(name string) (_ *os.File, note string) {
	f := in.files[name]
	delete(in.files, name)
	return f.File, f.Note
}

// Done tells the predecessor that this process accepts calls now, and closes the files that were
// not taken. It does nothing without a predecessor.
func (in *Inheritance) Done() error {
	var errs []error
	for _, f := range in.files {
		errs = append(errs, f.File.Close())
	}
	in.files = nil
	if in.ready != nil {
		if _, err := io.WriteString(in.ready, readyMessage); err != nil {
			errs = append(errs, fmt.Errorf("tell the old process that this one is ready: %w", err))
		}
		errs = append(errs, in.ready.Close())
		in.ready = nil
	}
	return errors.Join(errs...)
}

// File is an open file with the name by which the successor finds it.
type File struct {
	Name string
	// Note is what the successor needs to know about it, without commas.
	Note string
	File *os.File
}

// entry is the file's part of the environment variable.
func (f File) entry() string {
	if f.Note == "" {
		return f.Name
	}
	return f.Name + "=" + f.Note
}

// Duplicate returns a second descriptor of an open socket, for a successor.
//
// It does not use the File method of package net: exec gets the descriptor from os.File.Fd, which
// would set the socket that both descriptors share to blocking mode, so that this process's Accept
// could never be interrupted again (os, file_unix.go: net_newUnixFile).
func Duplicate(name string, socket syscall.Conn) (File, error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return File{}, fmt.Errorf("duplicate the %s socket: %w", name, err)
	}
	var fd int
	var dupErr error
	if err := raw.Control(func(s uintptr) { fd, dupErr = unix.FcntlInt(s, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return File{}, fmt.Errorf("duplicate the %s socket: %w", name, err)
	}
	if dupErr != nil {
		return File{}, fmt.Errorf("duplicate the %s socket: %w", name, dupErr)
	}
	return File{Name: name, File: os.NewFile(uintptr(fd), name)}, nil
}

// lastWords bounds the final message of a process.
const lastWords = 16 << 20

// Pipe is for a process's message to its successor after its last call: the successor gets said, to
// be read with [Hear], and say stays here, with a time limit in case the successor no longer reads.
func Pipe(name string) (said File, say *os.File, err error) {
	r, w, err := os.Pipe()
	if err != nil {
		return File{}, nil, fmt.Errorf("make a pipe to the successor: %w", err)
	}
	return File{Name: name, File: r}, w, nil
}

// Pair is for messages between a process and its successor in both directions: the successor gets
// theirs, to be used with [Connection], and ours stays here.
func Pair(name string) (theirs File, ours *net.UnixConn, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return File{}, nil, fmt.Errorf("make a socket pair to the successor: %w", err)
	}
	theirs = File{Name: name, File: os.NewFile(uintptr(fds[0]), name)}
	if ours, err = Connection(os.NewFile(uintptr(fds[1]), name)); err != nil {
		return File{}, nil, errors.Join(err, theirs.File.Close())
	}
	return theirs, ours, nil
}

// Connection returns the connection of a file from [Pair], and closes the file.
func Connection(file *os.File) (*net.UnixConn, error) {
	conn, err := net.FileConn(file)
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("use the socket between the old and the new process: %w", err)
	}
	socket, ok := conn.(*net.UnixConn)
	if !ok {
		return nil, errors.Join(fmt.Errorf("the file between the old and the new process is a %T", conn), conn.Close())
	}
	return socket, nil
}

// Hear reads from a pipe until its other end is closed, or ctx ends, and closes the file.
func Hear(ctx context.Context, said *os.File) (_ []byte, err error) {
	fd, err := unix.FcntlInt(said.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err = errors.Join(err, said.Close()); err != nil {
		return nil, fmt.Errorf("hear the old process: %w", err)
	}
	// So that waiting blocks no thread, and ends with ctx.
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(fmt.Errorf("hear the old process: %w", err), unix.Close(fd))
	}
	f := os.NewFile(uintptr(fd), said.Name())
	defer func() { err = errors.Join(err, f.Close()) }()
	stop := context.AfterFunc(ctx, func() { _ = f.SetReadDeadline(time.Now()) }) //nolint:errcheck // in that case it waits for the old process
	defer stop()
	text, err := io.ReadAll(io.LimitReader(f, lastWords))
	if err != nil {
		return nil, fmt.Errorf("hear the old process: %w", errors.Join(ctx.Err(), err))
	}
	return text, nil
}

// Start starts a successor with this process's arguments and environment, passes the files on, and
// waits until it is ready. If it ends before, or is not ready within 30 s, it is killed and an
// error returned; the caller then continues as before. The caller keeps its own descriptors.
func Start(ctx context.Context, executable string, args []string, files []File) (*Successor, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("start a successor: %w", err)
	}
	if slices.ContainsFunc(files, func(f File) bool {
		return f.Name == readyName || strings.ContainsAny(f.Name, ",=") || strings.Contains(f.Note, ",")
	}) {
		return nil, fmt.Errorf("start a successor: a file has a reserved name or note")
	}
	old := running(os.Getenv(oldEnvironment))
	if len(old) >= MostOld {
		return nil, fmt.Errorf("start a successor: %w", ErrManyOld)
	}
	if self, err := named(os.Getpid()); err == nil {
		old = append(old, self)
	}
	read, write, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("start a successor: %w", err)
	}
	defer func() { _ = read.Close() }() //nolint:errcheck // nothing is lost with it

	// The successor outlives ctx and this process.
	cmd := exec.Command(executable, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	names := make([]string, 0, len(files)+1)
	for _, f := range files {
		names = append(names, f.entry())
		cmd.ExtraFiles = append(cmd.ExtraFiles, f.File)
	}
	cmd.ExtraFiles = append(cmd.ExtraFiles, write)
	cmd.Env = append(os.Environ(), environment+"="+strings.Join(append(names, readyName), ","), oldEnvironment+"="+strings.Join(old, ","))
	err = cmd.Start()
	closeErr := write.Close()
	if err != nil {
		return nil, fmt.Errorf("start a successor from %s: %w", executable, err)
	}
	if closeErr != nil {
		return nil, errors.Join(fmt.Errorf("start a successor: %w", closeErr), cmd.Process.Kill(), cmd.Wait())
	}

	limit := time.Now().Add(startTimeout)
	if d, ok := ctx.Deadline(); ok && d.Before(limit) {
		limit = d
	}
	if err := read.SetReadDeadline(limit); err != nil {
		return nil, errors.Join(fmt.Errorf("wait for the successor: %w", err), cmd.Process.Kill(), cmd.Wait())
	}
	// After the limit is set, because that would overwrite this deadline.
	stop := context.AfterFunc(ctx, func() { _ = read.SetReadDeadline(time.Now()) }) //nolint:errcheck // in that case the limit ends the read
	defer stop()
	message := make([]byte, len(readyMessage))
	_, err = io.ReadFull(read, message)
	if err == nil && ctx.Err() != nil {
		// The successor is ready, but this process was told to stop meanwhile, so the successor has
		// to stop, too.
		err = ctx.Err()
	}
	if err != nil || string(message) != readyMessage {
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			err = errors.New("it ended before it was ready; its messages say why")
		}
		killErr := cmd.Process.Kill()
		if errors.Is(killErr, os.ErrProcessDone) {
			killErr = nil
		}
		waitErr := wait.Within(context.WithoutCancel(ctx), killTimeout, cmd.Wait)
		return nil, errors.Join(fmt.Errorf("wait for the successor (pid %d): %w", cmd.Process.Pid, err), killErr, waitErr)
	}
	return &Successor{PID: cmd.Process.Pid, cmd: cmd}, nil
}

// named identifies a process in oldEnvironment: its PID alone may be reused.
func named(pid int) (string, error) {
	ticks, err := kubelet.Reader{}.Started(pid)
	return fmt.Sprintf("%d:%d", pid, ticks), err
}

// running returns the processes of a list that have not ended.
func running(list string) (out []string) {
	for entry := range strings.SplitSeq(list, ",") {
		number, _, _ := strings.Cut(entry, ":")
		pid, err := strconv.Atoi(number)
		if err != nil {
			continue
		}
		if now, err := named(pid); err == nil && now == entry {
			out = append(out, entry)
		}
	}
	return out
}

// Successor is a process that has taken over. It may outlive this one.
type Successor struct {
	// PID is its process ID.
	PID int

	cmd *exec.Cmd
}

// Wait returns when the successor has ended, perhaps long after this process should have: nil if it
// was told to stop or had a successor of its own, otherwise how it ended.
func (s *Successor) Wait() error {
	if err := s.cmd.Wait(); err != nil {
		return fmt.Errorf("the new process (pid %d) has ended: %w", s.PID, err)
	}
	return nil
}
