// Package cleanup gives a lab run one folder for everything that it makes, and removes all of it:
// processes, mounts, loop devices, cgroups, files. A second process has one end of a pipe whose
// other end is the run's. When the run closes it, or dies for any reason, including SIGKILL, that
// process cleans up. If it is killed, too, the next run cleans up at its start.
//
// The cleanup process is the program itself, started again: main, or TestMain, calls Main before
// anything else.
package cleanup

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/flock"
	"github.com/cleave-cri/cleave/lab/sweep"
	"github.com/cleave-cri/cleave/lab/wait"
)

const (
	// processEnv marks a cleanup process; the value is the run's folder.
	processEnv = "CLEAVE_LAB_CLEANUP"
	// keepByte in the pipe makes the cleanup process exit and leave everything as it is.
	keepByte = 'k'
	// readyByte is what the cleanup process writes once it has the pipe.
	readyByte = 'r'

	lockFile   = "lock"
	keepFile   = "keep"
	reportFile = "janitor.log" // released: scenarios can use every other name for a disk

	startLimit = 20 * time.Second
	cleanLimit = 2 * time.Minute
)

// BaseName is the folder in the temporary folder that holds the runs.
const BaseName = "cleave-lab"

// Options of a run. The zero value is usable.
type Options struct {
	// Base is the folder that holds the runs' folders; empty means cleave-lab in the temporary
	// folder. It must be short: a socket's path has 107 bytes.
	Base string
	// Log gets a line for each stale run that is cleaned at the start; nil means no log.
	Log io.Writer
}

// Run is a lab run. Everything that it makes must be in Dir, and everything that it starts must
// have Env.
type Run struct {
	dir    string
	pipe   *os.File
	lock   *os.File
	child  *exec.Cmd
	closed bool
}

// Main turns this process into a cleanup process if it was started as one, and then does not
// return. Otherwise it does nothing. It must be the first call of main or TestMain.
func Main() {
	dir := os.Getenv(processEnv)
	if dir == "" {
		return
	}
	// Ctrl-C in a terminal, the end of a session and a closed pipe for output concern the run, not
	// its cleanup process.
	signal.Ignore(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGPIPE)
	if err := watch(dir); err != nil {
		//nolint:errcheck // the run reads it if it is still alive; otherwise there is nothing to report to
		_ = os.WriteFile(filepath.Join(dir, reportFile), []byte(err.Error()+"\n"), 0o600)
		os.Exit(1) //nolint:forbidigo // this is the cleanup process's main
	}
	os.Exit(0) //nolint:forbidigo // this is the cleanup process's main
}

// watch waits for the run's end and cleans up after it. Descriptors: 3 the pipe, 4 the lock, 5 for
// the ready byte.
func watch(dir string) error {
	pipe, ready := os.NewFile(3, "pipe"), os.NewFile(5, "ready")
	if _, err := ready.Write([]byte{readyByte}); err != nil {
		return fmt.Errorf("report to the run that its cleanup process is ready: %w", err)
	}
	if err := ready.Close(); err != nil {
		return fmt.Errorf("report to the run that its cleanup process is ready: %w", err)
	}
	word := make([]byte, 1)
	n, err := pipe.Read(word)
	if n == 1 && word[0] == keepByte {
		return nil
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("wait for the end of the run: %w", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), wait.Limit(cleanLimit)) //nolint:forbidigo // called by the cleanup process's main
	defer cancel()
	return clean(ctx, dir)
}

// StartRun makes a run: it cleans up after dead runs, creates the folder, starts the cleanup
// process and, as root, prepares the run's cgroup. ctx limits only the start.
func StartRun(ctx context.Context, o Options) (*Run, error) {
	if os.Getenv(processEnv) != "" {
		return nil, errors.New("start a lab run: this process was started as a cleanup process; call cleanup.Main first in main or TestMain")
	}
	base, err := o.base()
	if err != nil {
		return nil, err
	}
	baseLock, err := flock.Take(ctx, filepath.Join(base, lockFile), nil)
	if err != nil {
		return nil, err
	}
	stale, err := claimStale(base)
	if err != nil {
		return nil, errors.Join(err, baseLock.Close())
	}
	run, err := makeRun(ctx, base)
	if err := errors.Join(err, baseLock.Close()); err != nil {
		return nil, err
	}
	o.cleanStale(ctx, stale)
	if err := run.startCleanup(ctx); err != nil {
		cleaned := clean(context.WithoutCancel(ctx), run.dir)
		return nil, errors.Join(err, cleaned, run.lock.Close())
	}
	if os.Geteuid() != 0 {
		return run, nil
	}
	if err := cgroup.Prepare(ctx, run.Cgroup()); err != nil {
		return nil, errors.Join(err, run.Close(context.WithoutCancel(ctx)))
	}
	return run, nil
}

// RemoveStale cleans up after dead runs, as the start of a run does.
func RemoveStale(ctx context.Context, o Options) error {
	base, err := o.base()
	if err != nil {
		return err
	}
	baseLock, err := flock.Take(ctx, filepath.Join(base, lockFile), nil)
	if err != nil {
		return err
	}
	stale, err := claimStale(base)
	err = errors.Join(err, baseLock.Close())
	o.cleanStale(ctx, stale)
	return errors.Join(err, sweep.Shared(ctx, ""))
}

func (o Options) cleanStale(ctx context.Context, stale []claim) {
	for _, s := range stale {
		err := errors.Join(clean(ctx, s.dir), s.lock.Close())
		if o.Log == nil {
			continue
		}
		if err != nil {
			fmt.Fprintf(o.Log, "lab: remove leftovers of an earlier run in %s: %v; the next run tries again\n", s.dir, err)
		} else {
			fmt.Fprintf(o.Log, "lab: removed leftovers of an earlier run in %s\n", s.dir)
		}
	}
}

func makeRun(ctx context.Context, base string) (*Run, error) {
	id := make([]byte, 4)
	if _, err := rand.Read(id); err != nil {
		return nil, fmt.Errorf("name the lab run: %w", err)
	}
	run := &Run{dir: filepath.Join(base, hex.EncodeToString(id))}
	if err := os.Mkdir(run.dir, 0o700); err != nil {
		return nil, fmt.Errorf("make the run's folder: %w", err)
	}
	var err error
	if run.lock, err = flock.Take(ctx, filepath.Join(run.dir, lockFile), nil); err != nil {
		return nil, err // a later run treats the empty folder as a stale run
	}
	return run, nil
}

// startCleanup starts the cleanup process and waits until it has the pipe.
func (r *Run) startCleanup(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(startLimit))
	defer cancel()
	theirs, ours, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("make the cleanup process's pipe: %w", err)
	}
	heard, said, err := os.Pipe()
	if err != nil {
		return errors.Join(fmt.Errorf("make the cleanup process's pipe: %w", err), theirs.Close(), ours.Close())
	}
	child := exec.Command("/proc/self/exe")
	child.Args = []string{"cleave-lab-cleanup", r.dir}
	child.Dir = "/"
	// A program built with the race detector would wait a second at its end, and every Close with
	// it.
	child.Env = append(os.Environ(), processEnv+"="+r.dir, "GORACE=atexit_sleep_ms=0")
	child.ExtraFiles = []*os.File{theirs, r.lock, said}
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	startErr := child.Start()
	err = errors.Join(theirs.Close(), said.Close())
	if startErr != nil {
		return errors.Join(fmt.Errorf("start the cleanup process: %w", startErr), err, ours.Close(), heard.Close())
	}
	word := make([]byte, 1)
	if deadline, ok := ctx.Deadline(); ok {
		err = errors.Join(err, heard.SetReadDeadline(deadline))
	}
	if n, readErr := heard.Read(word); n != 1 || word[0] != readyByte {
		err = errors.Join(err, fmt.Errorf("wait for the cleanup process: %w; is cleanup.Main the first call of main or TestMain?", errors.Join(readErr, ctx.Err())))
	}
	if err = errors.Join(err, heard.Close()); err != nil {
		_ = child.Process.Kill() //nolint:errcheck // it may have ended already
		_ = child.Wait()         //nolint:errcheck // killed: its status says nothing
		return errors.Join(err, ours.Close())
	}
	r.pipe, r.child = ours, child
	return nil
}

// Dir is the run's folder. It is short enough for sockets some levels below it.
func (r *Run) Dir() string { return r.dir }

// Cgroup is the run's own cgroup, without a leading slash. CRI wants "/" + Cgroup() as
// cgroup_parent.
func (r *Run) Cgroup() string { return scope(r.dir).Cgroup }

// Env is the environment for processes that the run starts: this process's, and the mark by which
// the cleanup process recognizes them.
func (r *Run) Env() []string {
	// A run that is started in the shell of a lab is no part of that lab.
	return append(os.Environ(), "CLEAVE_LAB=", sweep.MarkEnv+"="+r.dir)
}

// Close ends and removes everything in the run and waits until that is done. The error names what
// could not be removed, which is left for the next run. A second call does nothing.
func (r *Run) Close(ctx context.Context) error {
	if r.closed {
		return nil
	}
	r.closed = true
	return errors.Join(r.awaitCleanup(ctx), r.lock.Close())
}

// Keep leaves everything running and in place, even when later runs start, until Clean is called
// with the run's folder.
func (r *Run) Keep(ctx context.Context) error {
	if r.closed {
		return errors.New("keep the lab run: it is closed")
	}
	if err := os.WriteFile(filepath.Join(r.dir, keepFile), nil, 0o600); err != nil {
		return fmt.Errorf("keep the lab run: %w", err)
	}
	if _, err := r.pipe.Write([]byte{keepByte}); err != nil {
		return fmt.Errorf("make the cleanup process keep the run: %w", err)
	}
	r.closed = true
	return errors.Join(r.awaitCleanup(ctx), r.lock.Close())
}

// awaitCleanup closes the pipe and waits for the cleanup process to end.
func (r *Run) awaitCleanup(ctx context.Context) error {
	if err := r.pipe.Close(); err != nil {
		return fmt.Errorf("close the cleanup process's pipe: %w", err)
	}
	done := make(chan error, 1)
	go func() { done <- r.child.Wait() }()
	select {
	case <-ctx.Done():
		return fmt.Errorf("wait for the cleanup process to clean %s: %w; it continues in the background", r.dir, ctx.Err())
	case err := <-done:
		if err == nil {
			return nil
		}
		report, readErr := os.ReadFile(filepath.Join(r.dir, reportFile))
		if readErr != nil {
			return fmt.Errorf("clean %s: the cleanup process ended with %w and without a report", r.dir, err)
		}
		return fmt.Errorf("clean %s: %s", r.dir, strings.TrimSpace(string(report)))
	}
}

// Kept lists the folders of kept runs.
func Kept(o Options) ([]string, error) {
	base, err := o.base()
	if err != nil {
		return nil, err
	}
	files, err := filepath.Glob(filepath.Join(base, "*", keepFile))
	if err != nil {
		return nil, fmt.Errorf("list kept lab runs: %w", err)
	}
	dirs := make([]string, 0, len(files))
	for _, f := range files {
		if dir := filepath.Dir(f); isKept(dir) {
			dirs = append(dirs, dir)
		}
	}
	return dirs, nil
}

// Left lists the folders of runs that are not kept. had are those in use by a live run or its
// cleanup process, stale are those without an owner that could not be cleaned.
func Left(ctx context.Context, o Options) (had, stale []string, err error) {
	base, err := o.base()
	if err != nil {
		return nil, nil, err
	}
	baseLock, err := flock.Take(ctx, filepath.Join(base, lockFile), nil) // no run starts meanwhile
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, baseLock.Close()) }()
	claims, err := claimStale(base)
	if err != nil {
		return nil, nil, err
	}
	for _, c := range claims {
		stale = append(stale, c.dir)
		err = errors.Join(err, c.lock.Close())
	}
	entries, readErr := os.ReadDir(base)
	for _, e := range entries {
		dir := filepath.Join(base, e.Name())
		if !isKept(dir) && isRun(e) && !slices.Contains(stale, dir) {
			had = append(had, dir)
		}
	}
	return had, stale, errors.Join(err, readErr)
}

// Clean ends and removes a kept run.
func Clean(ctx context.Context, dir string) (err error) {
	if _, err := os.Stat(filepath.Join(dir, keepFile)); err != nil {
		return fmt.Errorf("clean the lab run in %s: it is not a kept run: %w", dir, err)
	}
	lock, err := flock.Take(ctx, filepath.Join(dir, lockFile), nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	return clean(ctx, dir)
}

// clean ends everything in the run and removes it. If something can't be removed, the files stay,
// including the cleanup process's own.
func clean(ctx context.Context, dir string) error {
	s := scope(dir)
	if err := sweep.All(ctx, s); err != nil {
		return err
	}
	if err := sweep.Shared(ctx, s.Cgroup); err != nil {
		return err
	}
	// If this process is killed from here on, the next run cleans the folder: the mark is removed
	// first, the lock last.
	if err := os.Remove(filepath.Join(dir, keepFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("clean the lab run in %s: %w", dir, err)
	}
	return sweep.Files(s)
}

func scope(dir string) sweep.Scope {
	return sweep.Scope{Dir: dir, Cgroup: cgroup.Prefix + filepath.Base(dir), Last: lockFile}
}

type claim struct {
	dir  string
	lock *os.File
}

// claimStale takes the lock of every run that has no owner and is not kept.
func claimStale(base string) ([]claim, error) {
	entries, err := os.ReadDir(base)
	if err != nil {
		return nil, fmt.Errorf("look for stale lab runs: %w", err)
	}
	var claims []claim
	for _, e := range entries {
		dir := filepath.Join(base, e.Name())
		if !isRun(e) {
			continue
		}
		if isKept(dir) {
			continue
		}
		lock, err := openLock(dir)
		if err != nil {
			continue // its own cleanup process has just cleaned it
		}
		if syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
			_ = lock.Close() //nolint:errcheck // a live run's lock; it was only tested
			continue
		}
		claims = append(claims, claim{dir, lock})
	}
	return claims, nil
}

// isKept says whether a run was marked to be kept. Without a lock it is half removed, and its mark
// does not count.
func isKept(dir string) bool {
	_, marked := os.Lstat(filepath.Join(dir, keepFile))
	_, locked := os.Lstat(filepath.Join(dir, lockFile))
	return marked == nil && !errors.Is(locked, os.ErrNotExist)
}

// isRun says by its name whether a folder belongs to a run.
func isRun(e os.DirEntry) bool {
	id, err := hex.DecodeString(e.Name())
	return err == nil && len(id) == 4 && e.IsDir()
}

// openLock opens a run's lock. A run without one is being removed by its cleanup process, which a
// new file would disturb; or that process was killed, so after the cleanup process's time limit the
// lock is created again.
func openLock(dir string) (*os.File, error) {
	path := filepath.Join(dir, lockFile)
	lock, err := os.OpenFile(path, os.O_RDWR, 0)
	if !errors.Is(err, os.ErrNotExist) {
		return lock, err
	}
	info, statErr := os.Lstat(dir)
	if statErr != nil || time.Since(info.ModTime()) < wait.Limit(cleanLimit) {
		return nil, err
	}
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
}

// base creates the folder of all runs and checks its owner: in a temporary folder another user
// could have created it.
func (o Options) base() (string, error) {
	base := o.Base
	if base == "" {
		base = filepath.Join(os.TempDir(), BaseName)
	}
	if err := os.MkdirAll(base, 0o700); err != nil {
		return "", fmt.Errorf("make the folder for lab runs: %w", err)
	}
	info, err := os.Lstat(base)
	if err != nil {
		return "", fmt.Errorf("check the folder for lab runs: %w", err)
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || !info.IsDir() || int(owner.Uid) != os.Geteuid() {
		return "", fmt.Errorf("check the folder for lab runs: %s is not a folder of this user; remove it or set TMPDIR", base)
	}
	resolved, err := filepath.EvalSymlinks(base)
	if err != nil {
		return "", fmt.Errorf("check the folder for lab runs: %w", err)
	}
	return filepath.Abs(resolved)
}
