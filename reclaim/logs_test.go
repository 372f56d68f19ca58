package reclaim_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/reclaimtest"
)

const (
	uidA = "11111111-2222-3333-4444-55555555aaaa"
	uidB = "11111111-2222-3333-4444-55555555bbbb"
	podA = "default_app-a_" + uidA
	podB = "default_app-b_" + uidB
)

// write creates a file of 16 KiB, each a minute newer than the one before.
func write(t *testing.T, path string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, make([]byte, 16<<10), 0o600); err != nil {
		t.Fatal(err)
	}
}

// logDir is a pods' log directory with these files, in order of age.
func logDir(t *testing.T, files ...string) string {
	t.Helper()
	dir := t.TempDir()
	for i, f := range files {
		path := filepath.Join(dir, f)
		write(t, path)
		at := time.Date(2026, 1, 1, 0, i, 0, 0, time.UTC)
		if err := os.Chtimes(path, at, at); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func names(t *testing.T, dir, sub string) (out []string) {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(dir, sub))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

// tree lists all files.
func tree(t *testing.T, dir string) (out []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		out = append(out, strings.TrimPrefix(path, dir))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// logs is an executor on a folder, with pod A deleted and pod B alive.
func logs(dir string) (*reclaim.Logs, *reclaimtest.Fates, *reclaimtest.Runtime) {
	r := reclaimtest.NewRuntime()
	fates := &reclaimtest.Fates{}
	fates.Set(uidA, garbage.Gone)
	fates.Set(uidB, garbage.Alive)
	return &reclaim.Logs{Runtime: r.Containers, Pods: fates, Dir: func() string { return dir }}, fates, r
}

// onDisk counts the usage of a folder: the filesystem's other users do not matter.
type onDisk struct{ dir string }

func (d *onDisk) AvailableBytes(ctx context.Context) (int64, error) {
	u, err := walk.Measure(ctx, d.dir, walk.Options{})
	return 1<<40 - u.Bytes, err
}

func pickLogs(t *testing.T, x *reclaim.Logs, need int64) record.Step {
	t.Helper()
	choice, err := x.Choice(t.Context(), need)
	if err != nil {
		t.Fatal(err)
	}
	return record.Step{Kind: engine.OldLogs, Logs: &choice, Items: choice.Items()}
}

func paths(step record.Step) (out []string) {
	for _, i := range step.Items {
		out = append(out, i.ID)
	}
	return out
}

// All logs of a deleted pod are deleted, and rotated ones of a living one except the newest and
// those in use.
func TestDeletedLogs(t *testing.T) {
	t.Parallel()
	app := podB + "/app/"
	dir := logDir(t,
		podA+"/app/0.log", podA+"/app/0.log.20260101-000000.gz", podA+"/side/1.log",
		app+"0.log.20260101-000000.gz", app+"0.log.20260101-000100.gz", app+"0.log.20260101-000200", app+"0.log",
		app+"1.log.20260101-000300", app+"1.log.20260101-000400", app+"1.log.20260101-000400.tmp", app+"1.log.20260101-000500", app+"1.log",
		app+"2.log.20260101-000600", app+"2.log",
	)
	x, _, _ := logs(dir)
	step := pickLogs(t, x, garbage.Everything)
	want := []string{podA, app + "0.log.20260101-000000.gz", app + "0.log.20260101-000100.gz", app + "1.log.20260101-000300"}
	if diff := cmp.Diff(want, paths(step)); diff != "" {
		t.Fatalf("picked (-want +got):\n%s", diff)
	}
	done, err := x.Run(t.Context(), reclaim.Site{Space: &onDisk{dir: x.Dir()}}, step)
	if err != nil {
		t.Fatalf("%+v: %v", done.Items, err)
	}
	reclaimtest.Exact(t, done)
	if diff := cmp.Diff([]string{podB}, names(t, dir, "")); diff != "" {
		t.Error(diff)
	}
	if got := names(t, dir, app); !slices.Equal(got, []string{
		"0.log", "0.log.20260101-000200", "1.log", "1.log.20260101-000400", "1.log.20260101-000400.tmp", "1.log.20260101-000500", "2.log", "2.log.20260101-000600",
	}) {
		t.Errorf("left: %v", got)
	}
	if step := pickLogs(t, x, garbage.Everything); len(step.Items) > 0 {
		t.Errorf("a second plan: %v", paths(step))
	}
}

// LOG-14: the clock was set back an hour, so the newest file has an older name.
func TestRotatedLogsWhenTheClockGoesBack(t *testing.T) {
	t.Parallel()
	app := podB + "/app/"
	dir := logDir(t, app+"0.log.20261025-025900", app+"0.log.20261025-025800", app+"0.log.20261025-021000", app+"0.log")
	x, _, _ := logs(dir)
	step := pickLogs(t, x, garbage.Everything)
	if diff := cmp.Diff([]string{app + "0.log.20261025-025800"}, paths(step)); diff != "" {
		t.Errorf("picked (-want +got):\n%s", diff)
	}
}

// GAP-37: files that are not the kubelet's are never deleted, and no link is followed.
func TestUnknownThingsAmongLogsStay(t *testing.T) {
	t.Parallel()
	outside := t.TempDir()
	write(t, filepath.Join(outside, "app", "0.log.20260101-000000"))
	write(t, filepath.Join(outside, "app", "0.log.20260101-000100"))
	for name, make := range map[string]func(t *testing.T, dir string){
		"a folder without a UID":        func(t *testing.T, dir string) { write(t, filepath.Join(dir, "backup", "app", "0.log")) },
		"a folder of no namespace":      func(t *testing.T, dir string) { write(t, filepath.Join(dir, "_a_"+uidA, "app", "0.log")) },
		"a UID that is none":            func(t *testing.T, dir string) { write(t, filepath.Join(dir, "ns_a_everything", "app", "0.log")) },
		"a file in a pod's folder":      func(t *testing.T, dir string) { write(t, filepath.Join(dir, podA, "core.1234")) },
		"a file beside logs":            func(t *testing.T, dir string) { write(t, filepath.Join(dir, podA, "app", "heap.hprof")) },
		"a folder beside logs":          func(t *testing.T, dir string) { write(t, filepath.Join(dir, podA, "app", "old", "0.log")) },
		"a pod's folder that is a link": func(t *testing.T, dir string) { link(t, outside, filepath.Join(dir, podA)) },
		"a living pod's that is one":    func(t *testing.T, dir string) { link(t, outside, filepath.Join(dir, podB)) },
		"a container's folder is a link": func(t *testing.T, dir string) {
			mkdir(t, filepath.Join(dir, podB))
			link(t, filepath.Join(outside, "app"), filepath.Join(dir, podB, "app"))
		},
		"a dead container's is a link": func(t *testing.T, dir string) {
			mkdir(t, filepath.Join(dir, podA))
			link(t, filepath.Join(outside, "app"), filepath.Join(dir, podA, "app"))
		},
		"a log that is a link": func(t *testing.T, dir string) {
			mkdir(t, filepath.Join(dir, podA, "app"))
			link(t, filepath.Join(outside, "app", "0.log.20260101-000000"), filepath.Join(dir, podA, "app", "0.log"))
		},
		"a rotated log that is a link": func(t *testing.T, dir string) {
			write(t, filepath.Join(dir, podB, "app", "0.log.20260101-000100"))
			link(t, filepath.Join(outside, "app", "0.log.20260101-000000"), filepath.Join(dir, podB, "app", "0.log.20260101-000000"))
		},
		"a file among pods": func(t *testing.T, dir string) { write(t, filepath.Join(dir, "README")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			make(t, dir)
			before := append(tree(t, dir), tree(t, outside)...)
			x, _, _ := logs(dir)
			step := pickLogs(t, x, garbage.Everything)
			if len(step.Items) > 0 {
				t.Errorf("picked %v", paths(step))
			}
			// A plan that has them all the same.
			step.Logs.Gone = append(step.Logs.Gone, garbage.LogFile{Path: podA}, garbage.LogFile{Path: "backup"}, garbage.LogFile{Path: "."}, garbage.LogFile{Path: "../" + filepath.Base(outside)})
			step.Logs.Rotated = append(step.Logs.Rotated, garbage.LogFile{Path: podB + "/app/0.log.20260101-000000"}, garbage.LogFile{Path: podB + "/../../" + filepath.Base(outside)})
			for _, item := range step.Logs.Items() {
				one := step
				one.Items = []record.Item{item}
				if _, err := x.Run(t.Context(), reclaim.Site{Space: &onDisk{dir: x.Dir()}}, one); !errors.Is(err, reclaim.ErrStalePlan) {
					t.Errorf("%s: %v", item.ID, err)
				}
			}
			if diff := cmp.Diff(before, append(tree(t, dir), tree(t, outside)...)); diff != "" {
				t.Errorf("files (-before +after):\n%s", diff)
			}
		})
	}
}

func mkdir(t *testing.T, path string) {
	t.Helper()
	if err := os.MkdirAll(path, 0o755); err != nil {
		t.Fatal(err)
	}
}

func link(t *testing.T, to, path string) {
	t.Helper()
	if err := os.Symlink(to, path); err != nil {
		t.Fatal(err)
	}
}

// The state changes between the plan and its execution.
func TestLogStepsThatDoNotHold(t *testing.T) {
	t.Parallel()
	old := podB + "/app/0.log.20260101-000000"
	for name, tc := range map[string]struct {
		item   string
		happen func(t *testing.T, dir string, f *reclaimtest.Fates, r *reclaimtest.Runtime)
	}{
		"the pod is alive": {podA, func(_ *testing.T, _ string, f *reclaimtest.Fates, _ *reclaimtest.Runtime) { f.Set(uidA, garbage.Alive) }},
		"the pod ended":    {podA, func(_ *testing.T, _ string, f *reclaimtest.Fates, _ *reclaimtest.Runtime) { f.Set(uidA, garbage.Ended) }},
		"a container of it is there": {podA, func(_ *testing.T, _ string, _ *reclaimtest.Fates, r *reclaimtest.Runtime) {
			r.RunContainer(uidA, "app", "image")
		}},
		"it was written to": {podA, func(t *testing.T, dir string, _ *reclaimtest.Fates, _ *reclaimtest.Runtime) {
			write(t, filepath.Join(dir, podA, "app", "0.log"))
		}},
		"something unknown came": {podA, func(t *testing.T, dir string, _ *reclaimtest.Fates, _ *reclaimtest.Runtime) {
			write(t, filepath.Join(dir, podA, "app", "x"))
		}},
		"the file is gone": {old, func(t *testing.T, dir string, _ *reclaimtest.Fates, _ *reclaimtest.Runtime) {
			if err := os.Remove(filepath.Join(dir, old)); err != nil {
				t.Fatal(err)
			}
		}},
		"the file became a link": {old, func(t *testing.T, dir string, _ *reclaimtest.Fates, _ *reclaimtest.Runtime) {
			if err := os.Rename(filepath.Join(dir, old), filepath.Join(dir, "saved")); err != nil {
				t.Fatal(err)
			}
			link(t, filepath.Join(dir, "saved"), filepath.Join(dir, old))
		}},
		"it is being compressed": {old, func(t *testing.T, dir string, _ *reclaimtest.Fates, _ *reclaimtest.Runtime) {
			write(t, filepath.Join(dir, old+".tmp"))
		}},
		"it is the newest now": {old, func(t *testing.T, dir string, _ *reclaimtest.Fates, _ *reclaimtest.Runtime) {
			if err := os.Remove(filepath.Join(dir, podB+"/app/0.log.20260101-000100")); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := logDir(t, podA+"/app/0.log", old, podB+"/app/0.log.20260101-000100", podB+"/app/0.log")
			x, fates, r := logs(dir)
			step := pickLogs(t, x, garbage.Everything)
			if !slices.Contains(paths(step), tc.item) {
				t.Fatalf("picked %v", paths(step))
			}
			step.Items = slices.DeleteFunc(step.Items, func(i record.Item) bool { return i.ID != tc.item })
			tc.happen(t, dir, fates, r)
			before := tree(t, dir)
			if _, err := x.Run(t.Context(), reclaim.Site{Space: &onDisk{dir: x.Dir()}}, step); !errors.Is(err, reclaim.ErrStalePlan) {
				t.Errorf("run: %v", err)
			}
			if diff := cmp.Diff(before, tree(t, dir)); diff != "" {
				t.Errorf("files (-before +after):\n%s", diff)
			}
		})
	}
	x, _, _ := logs(filepath.Join(t.TempDir(), "missing"))
	if _, err := x.Choice(t.Context(), 1); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no pods' log directory: %v", err)
	}
}
