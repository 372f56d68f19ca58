package reclaim_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
)

// hostDisk is a disk with the files 0 to 5 of the host, 0 being the oldest.
type hostDisk struct {
	reclaim.Node
	dir   string
	lacks int64
	// unknown is why the protected folders are not known; hangs, unless nil, blocks each look at dir.
	unknown error
	hangs   chan struct{}
}

const hostFileBytes = 1 << 20

func withHostFiles(t *testing.T) (*reclaim.Reclaimer, *hostDisk) {
	t.Helper()
	dir, err := filepath.EvalSymlinks(t.TempDir())
	for i := range 6 {
		path, then := filepath.Join(dir, fmt.Sprint(i)), time.Now().Add(time.Duration(i-9)*time.Hour)
		err = errors.Join(err, os.WriteFile(path, make([]byte, hostFileBytes), 0o600), os.Chtimes(path, then, then))
	}
	if err != nil {
		t.Fatal(err)
	}
	n := &hostDisk{dir: dir}
	return &reclaim.Reclaimer{Node: n, HostFiles: &reclaim.HostFiles{
		Node: n, Patterns: []hostfiles.Pattern{{Path: dir + "/*", Folder: dir, MinAge: time.Hour}},
		Folders: func() (fsstats.MountTable, []fsstats.Spot, error) { return nil, nil, n.unknown },
	}}, n
}

// left are the names of the files that still exist.
func (n *hostDisk) left() (names string) {
	entries, _ := os.ReadDir(n.dir) //nolint:errcheck // then none is left
	for _, e := range entries {
		names += e.Name()
	}
	return names
}

func (n *hostDisk) Lacks(engine.Signal) int64 { return n.lacks }

func (n *hostDisk) Filesystem(engine.Signal) (fsstats.Filesystem, error) {
	return fsstats.Filesystem{AvailableBytes: uint64(10-len(n.left())) * hostFileBytes}, nil
}

func (n *hostDisk) FilesystemOf(string) (fsstats.Filesystem, error) {
	if n.hangs != nil {
		<-n.hangs
	}
	return fsstats.Filesystem{}, nil
}

func hostTarget(signal engine.Signal, need int64) control.Target {
	return control.Target{Kind: engine.HostFiles, Signal: signal, NeedBytes: need, Urgency: control.Pressure}
}

func TestHostFilesGoAsFarAsNeeded(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		target control.Target
		lacks  int64
		left   string
	}{
		"bytes":                   {hostTarget(engine.NodeFSAvailable, 3*hostFileBytes/2), 0, "2345"},
		"more than there is":      {hostTarget(engine.NodeFSAvailable, 1<<30), 0, ""},
		"bytes without a limit":   {hostTarget(engine.NodeFSAvailable, garbage.Everything), 5 * hostFileBytes / 2, "345"},
		"inodes":                  {hostTarget(engine.NodeFSInodesFree, garbage.Everything), 4, "45"},
		"inodes have come free":   {hostTarget(engine.NodeFSInodesFree, garbage.Everything), -2, "012345"},
		"the shortage is unknown": {hostTarget(engine.NodeFSInodesFree, garbage.Everything), 0, "012345"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, n := withHostFiles(t)
				n.lacks = tc.lacks
				step, err := r.Plan(t.Context(), tc.target)
				if err != nil || n.left() != "012345" {
					t.Fatalf("the plan leaves %q: %v", n.left(), err)
				}
				step, err = r.Run(t.Context(), tc.target, step)
				if gone := 6 - len(tc.left); err != nil || n.left() != tc.left || step.Deleted() != gone || step.FreedBytes() != int64(gone)*hostFileBytes {
					t.Errorf("%q are left, want %q; %d bytes of %d files are recorded; %v", n.left(), tc.left, step.FreedBytes(), step.Deleted(), err)
				}
			})
		})
	}
}

func TestHostFilesStopAtTheFirstSurprise(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*hostDisk, context.CancelFunc) error
		want   error
		left   string
	}{
		"written to": {func(n *hostDisk, _ context.CancelFunc) error { return os.WriteFile(n.dir+"/1", nil, 0o600) }, reclaim.ErrStalePlan, "12345"},
		"a fact is missing": {func(n *hostDisk, _ context.CancelFunc) error {
			n.unknown = errors.New("unknown")
			return nil
		}, reclaim.ErrStalePlan, "012345"},
		"paused": {func(_ *hostDisk, cancel context.CancelFunc) error {
			cancel()
			return nil
		}, context.Canceled, "012345"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, n := withHostFiles(t)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				target := hostTarget(engine.NodeFSAvailable, 1<<30)
				step, err := r.Plan(ctx, target)
				if err := errors.Join(err, tc.change(n, cancel)); err != nil {
					t.Fatal(err)
				}
				if step, err = r.Run(ctx, target, step); !errors.Is(err, tc.want) || n.left() != tc.left || step.Deleted() != 6-len(tc.left) {
					t.Errorf("%q are left, want %q; %d are recorded; %v", n.left(), tc.left, step.Deleted(), err)
				}
			})
		})
	}
}

// The kernel refuses to delete the oldest file, as it does in another user's sticky folder. The others still go.
func TestAHostFileThatCannotBeDeletedBlocksNoOther(t *testing.T) {
	need.Root(t)
	need.Tools(t, "chattr")
	synctest.Test(t, func(t *testing.T) {
		r, n := withHostFiles(t)
		target := hostTarget(engine.NodeFSAvailable, 1)
		chattr := func(change string) {
			if out, err := exec.CommandContext(t.Context(), "chattr", change, n.dir).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		}
		plan := func(want string) record.Step {
			t.Helper()
			step, err := r.Plan(t.Context(), target)
			if err != nil || len(step.Items) != 1 || step.Items[0].ID != n.dir+"/"+want {
				t.Fatalf("%+v, %v; want file %s", step.Items, err, want)
			}
			return step
		}
		step := plan("0")
		chattr("+a")
		_, err := r.Run(t.Context(), target, step)
		if chattr("-a"); !errors.Is(err, fs.ErrPermission) {
			t.Fatal(err)
		}
		plan("1")
		<-time.After(time.Hour)
		plan("0")
	})
}

func TestAListOfHostFilesIsNoPlan(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, n := withHostFiles(t)
		step, _, err := r.HostFiles.List(t.Context(), engine.NodeFSAvailable)
		if err != nil || len(step.Items) != 6 {
			t.Fatalf("%+v, %v", step, err)
		}
		if _, err := r.Run(t.Context(), hostTarget(engine.NodeFSAvailable, 1), step); !errors.Is(err, reclaim.ErrStalePlan) || n.left() != "012345" {
			t.Errorf("%q are left: %v", n.left(), err)
		}
	})
}

// A search that takes long is waited for once, blocks no eviction, and serves a later plan. A deletion that
// hangs is given up, and nothing more is planned before it has ended.
func TestHostFilesDoNotHoldUpTheCaller(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, n := withHostFiles(t)
		target, began := hostTarget(engine.NodeFSAvailable, 1), time.Now()
		n.hangs = make(chan struct{})
		for range 5 {
			if _, err := r.Plan(t.Context(), target); err == nil || errors.Is(err, control.ErrUnknown) || time.Since(began) > time.Second {
				t.Fatalf("after %s: %v", time.Since(began), err)
			}
		}
		close(n.hangs)
		synctest.Wait()
		n.hangs = make(chan struct{})
		step, err := r.Plan(t.Context(), target)
		if err != nil || len(step.Items) != 1 {
			t.Fatalf("%+v, %v", step, err)
		}
		if step, err = r.Run(t.Context(), target, step); err == nil || step.Deleted() > 0 || time.Since(began) > 10*time.Second {
			t.Errorf("after %s: %+v, %v", time.Since(began), step, err)
		}
		if _, err := r.Plan(t.Context(), target); err == nil || !strings.Contains(err.Error(), "deletion") {
			t.Errorf("a plan during the deletion: %v", err)
		}
		close(n.hangs)
		synctest.Wait()
		if step, err := r.Plan(t.Context(), target); err != nil || len(step.Items) != 1 || step.Items[0].ID != n.dir+"/1" {
			t.Errorf("afterwards: %+v, %v", step, err)
		}
	})
}
