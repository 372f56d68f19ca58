package hostfiles

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/fuse"
	"github.com/cleave-cri/cleave/lab/need"
)

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(m.Run())
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// tree is a folder of a test, and a scope for it.
type tree struct {
	Scope
	t   *testing.T
	dir string
}

// newTree has patterns, relative to dir, for files that are an hour old.
func newTree(t *testing.T, dir string, patterns ...string) *tree {
	t.Helper()
	dir, err := filepath.EvalSymlinks(dir)
	must(t, err)
	prober := fsstats.NewProber()
	f, err := prober.FilesystemOf(dir)
	must(t, err)
	tr := &tree{Scope{Device: f.Device, Mounts: fsstats.MountTable{{Device: f.Device, Mountpoint: "/", Root: "/"}}, FilesystemOf: prober.FilesystemOf}, t, dir}
	for _, p := range patterns {
		first, _, _ := strings.Cut(p, "/")
		tr.Patterns = append(tr.Patterns, Pattern{Path: tr.at(p), Folder: tr.at(first), MinAge: time.Hour})
	}
	return tr
}

func (tr *tree) at(name string) string { return filepath.Join(tr.dir, name) }

// write makes a file that was written some hours ago, and returns its path.
func (tr *tree) write(name string, bytes, hours int) string {
	tr.t.Helper()
	path, then := tr.at(name), time.Now().Add(-time.Duration(hours)*time.Hour)
	must(tr.t, os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, make([]byte, bytes), 0o600), os.Chtimes(path, then, then))
	return path
}

func (tr *tree) finds(inodes bool, want ...string) Found {
	tr.t.Helper()
	found := tr.Find(tr.t.Context(), inodes)
	var got []string
	for _, f := range found.Files {
		got = append(got, strings.TrimPrefix(f.Path, tr.dir+"/"))
	}
	if diff := cmp.Diff(want, got); diff != "" {
		tr.t.Fatalf("(-want +got):\n%s\nproblems: %v", diff, found.Problems)
	}
	return found
}

func (tr *tree) open(path string) {
	tr.t.Helper()
	f, err := os.Open(path)
	must(tr.t, err)
	tr.t.Cleanup(func() { must(tr.t, f.Close()) })
}

// mapAndClose leaves a file mapped, without a descriptor.
func (tr *tree) mapAndClose(path string) {
	tr.t.Helper()
	f, err := os.Open(path)
	must(tr.t, err)
	memory, err := syscall.Mmap(int(f.Fd()), 0, 1, syscall.PROT_READ, syscall.MAP_PRIVATE)
	must(tr.t, err, f.Close())
	tr.t.Cleanup(func() { must(tr.t, syscall.Munmap(memory)) })
}

func TestFindsOnlyWhatMayGoOldestFirst(t *testing.T) {
	t.Parallel()
	tr := newTree(t, t.TempDir(), "log/*.gz", "log/*/*.gz", "log/b*")
	tr.Patterns = append(tr.Patterns, Pattern{Path: tr.at("log/orders*"), Folder: tr.at("log"), MinAge: 24 * time.Hour})
	tr.Protected = []fsstats.Spot{tr.Mounts.Locate(tr.at("log/pods"))}
	for name, hours := range map[string]int{
		"log/a.gz": 2, "log/b.gz": 4, "log/app/c.gz": 3, "log/orders-old.gz": 25,
		"log/young.gz": 0, "log/future.gz": -5, "log/orders-new.gz": 9, "log/other.txt": 9, "log/.hidden.gz": 9, "log/.git/a.gz": 9,
		"log/app/deeper/d.gz": 9, "log/pods/e.gz": 9, "log/folder.gz/f": 9,
	} {
		tr.write(name, 5000, hours)
	}
	tr.write("log/empty.gz", 0, 5)
	tr.open(tr.write("log/open.gz", 5000, 9))
	tr.mapAndClose(tr.write("log/mapped.gz", 5000, 9))
	outside := tr.write("outside/g.gz", 5000, 9)
	must(t, os.Link(tr.write("log/linked.gz", 5000, 9), tr.at("second-name")), os.Symlink(outside, tr.at("log/symlink.gz")),
		os.Symlink(tr.at("outside"), tr.at("log/elsewhere")), syscall.Mkfifo(tr.at("log/pipe.gz"), 0o600), os.Chtimes(tr.at("log/pipe.gz"), time.Unix(1, 0), time.Unix(1, 0)))

	tr.finds(true, "log/orders-old.gz", "log/empty.gz", "log/b.gz", "log/app/c.gz", "log/a.gz")
	found := tr.finds(false, "log/orders-old.gz", "log/b.gz", "log/app/c.gz", "log/a.gz")
	if len(found.Problems) > 0 {
		t.Errorf("problems: %v", found.Problems)
	}
	for _, f := range found.Files {
		must(t, tr.Remove(f))
	}
	tr.finds(true, "log/empty.gz")
}

func TestSecondLook(t *testing.T) {
	t.Parallel()
	const name = "log/app/a.gz"
	for what, change := range map[string]func(*tree){
		"opened":  func(tr *tree) { tr.open(tr.at(name)) },
		"mapped":  func(tr *tree) { tr.mapAndClose(tr.at(name)) },
		"written": func(tr *tree) { must(tr.t, os.WriteFile(tr.at(name), []byte("more"), 0o600)) },
		"linked":  func(tr *tree) { must(tr.t, os.Link(tr.at(name), tr.at("kept"))) },
		"replaced by an older one": func(tr *tree) {
			must(tr.t, os.Rename(tr.write("other", 5000, 9), tr.at(name)))
		},
		"replaced by a symlink to it": func(tr *tree) {
			must(tr.t, os.Rename(tr.at(name), tr.at("moved")), os.Symlink(tr.at("moved"), tr.at(name)))
		},
		"its folder is a symlink": func(tr *tree) {
			must(tr.t, os.Rename(tr.at("log/app"), tr.at("log/moved")), os.Symlink("moved", tr.at("log/app")))
		},
		"the pattern's folder is a symlink": func(tr *tree) {
			must(tr.t, os.Rename(tr.at("log"), tr.at("moved")), os.Symlink("moved", tr.at("log")))
		},
		"its folder is a volume": func(tr *tree) { tr.Protected = []fsstats.Spot{tr.Mounts.Locate(tr.at("log/app"))} },
		"no longer old enough":   func(tr *tree) { tr.Patterns[0].MinAge = 3 * time.Hour },
		"on another filesystem":  func(tr *tree) { tr.Device.Minor++ },
		"its disk does not answer": func(tr *tree) {
			tr.FilesystemOf = func(string) (fsstats.Filesystem, error) {
				return fsstats.Filesystem{Device: tr.Device}, fsstats.ErrNoAnswer
			}
		},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			tr := newTree(t, t.TempDir(), "log/*/*.gz")
			tr.write(name, 5000, 2)
			found := tr.finds(false, name)
			change(tr)
			if err := tr.Remove(found.Files[0]); !errors.Is(err, ErrChanged) {
				t.Errorf("Remove: %v", err)
			}
			if _, err := os.Stat(tr.at(name)); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestProblemsOfOnePatternLeaveTheOthers(t *testing.T) {
	t.Parallel()
	tr := newTree(t, t.TempDir(), "missing/*.gz", "link/*.gz", "kubelet/*.gz", "bound/*.gz", "log/*.gz")
	for _, name := range []string{"real/a.gz", "kubelet/a.gz", "bound/a.gz", "log/a.gz"} {
		tr.write(name, 5000, 2)
	}
	must(t, os.Symlink("real", tr.at("link")))
	tr.Protected = []fsstats.Spot{tr.Mounts.Locate(tr.at("kubelet"))}
	tr.Mounts = append(tr.Mounts, fsstats.Mount{Device: tr.Device, Mountpoint: tr.at("bound"), Root: tr.at("kubelet/pods")})
	problems := tr.finds(false, "log/a.gz").Problems
	for i, want := range []error{syscall.ENOENT, syscall.ELOOP, errProtected, errProtected, nil} {
		if got := problems[tr.Patterns[i].Path]; !errors.Is(got, want) {
			t.Errorf("%s: %v, want %v", tr.Patterns[i].Path, got, want)
		}
	}
}

func TestOnlyTheOldestOfManyAreKept(t *testing.T) {
	t.Parallel()
	tr := newTree(t, t.TempDir(), "log/*.gz")
	var want []string
	for i := range 2*MostFiles + 100 {
		name := fmt.Sprintf("log/%d.gz", i)
		if tr.write(name, 0, 3*MostFiles-i); i < MostFiles {
			want = append(want, name)
		}
	}
	tr.finds(true, want...)
}

// TestMounts is not parallel: a process that is being started has the other tests' files open.
func TestMounts(t *testing.T) {
	need.Root(t)
	need.Tools(t, "chattr")
	tr := newTree(t, need.Lab(t).Dir(), "log/*.gz", "log/*/*.gz", "readonly/*.gz", "remote/*.gz")
	for _, name := range []string{"log/a.gz", "log/bound/covered", "log/file.gz", "log/hung/covered", "outside/b.gz", "outside/c", "readonly/d.gz", "remote/covered"} {
		tr.write(name, 5000, 2)
	}
	bind := func(from, to string) {
		must(t, syscall.Mount(tr.at(from), tr.at(to), "", syscall.MS_BIND, ""))
		t.Cleanup(func() { must(t, syscall.Unmount(tr.at(to), 0)) })
	}
	bind("outside", "log/bound")
	bind("outside/c", "log/file.gz")
	bind("readonly", "readonly")
	must(t, syscall.Mount("", tr.at("readonly"), "", syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_RDONLY, ""))
	immutable := tr.write("log/immutable.gz", 5000, 9)
	must(t, exec.CommandContext(t.Context(), "chattr", "+i", immutable).Run())
	defer func() { must(t, exec.CommandContext(t.Context(), "chattr", "-i", immutable).Run()) }()
	for _, name := range []string{"log/hung", "remote"} {
		hung, err := fuse.New(tr.at(name), fuse.Hangs)
		must(t, err)
		tr.Mounts = append(tr.Mounts, fsstats.Mount{Mountpoint: tr.at(name), Root: "/"})
		defer func() {
			if must(t, hung.Close()); hung.Asked() > 0 {
				t.Errorf("%s was asked %d times", name, hung.Asked())
			}
		}()
	}
	if problems := tr.finds(false, "log/a.gz").Problems; len(problems) != 1 || !errors.Is(problems[tr.at("readonly/*.gz")], syscall.EROFS) {
		t.Errorf("problems: %v", problems)
	}
}

func TestSuggest(t *testing.T) {
	t.Parallel()
	tr := newTree(t, t.TempDir(), "log/*.gz")
	for name, mib := range map[string]int{
		"log/journal/0123/system@ab-01.journal": 6, "log/nginx/access.log.1": 4, "log/messages-20260131": 3, "lib/systemd/coredump/core.app.0.zst": 2,
		"log/journal/0123/system.journal": 1, "log/syslog": 1, "log/syslog.2.gz": 1, "log/orders/audit.log.1": 1, "log/mysql/mysql-bin.000001": 1,
	} {
		tr.write(name, mib<<20, 48)
	}
	tr.write("log/small.1", 5000, 48)
	var got []string
	for _, s := range tr.Suggest(t.Context(), tr.dir) {
		got = append(got, fmt.Sprint(strings.TrimPrefix(s.Path, tr.dir), " ", s.Bytes>>20))
	}
	want := []string{"/log/journal/*/*@*.journal 6", "/log/nginx/*.[0-9] 4", "/log/*-20[0-9][0-9][01][0-9][0-3][0-9] 3", "/lib/systemd/coredump/core.* 2"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
