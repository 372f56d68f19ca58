package writes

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
	"github.com/cleave-cri/cleave/lab/need"
)

const block = 64 << 10

var a, b = Writer{Unit: "a.service"}, Writer{Container: "b"}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// folderAsDisk is a disk whose root is a fresh folder, with files of one block.
func folderAsDisk(t *testing.T, files ...string) Disk {
	t.Helper()
	d := Disk{Root: t.TempDir(), Mounts: fsstats.MountTable{{Mountpoint: "/", Root: "/"}}, Owned: []fsstats.Spot{{Path: "/var/lib/kubelet"}}}
	for _, name := range files {
		must(t, os.MkdirAll(filepath.Dir(d.Root+name), 0o700), os.WriteFile(d.Root+name, make([]byte, block), 0o600))
	}
	return d
}

// blocksOf measures, and returns the blocks of each set of writers and where they are.
func blocksOf(t *testing.T, f *Files, d Disk) map[string]string {
	t.Helper()
	all, err := Measure(t.Context(), f, d, func(_ string, ws []Writer) string {
		var names []string
		for _, w := range ws {
			names = append(names, w.Unit+w.Container+w.Command)
		}
		return strings.Join(names, "+")
	})
	must(t, err)
	out := map[string]string{}
	for who, u := range all {
		out[who] = fmt.Sprint(u.Bytes/block, " in ", u.Largest[0].Path)
	}
	return out
}

func TestWhoseFiles(t *testing.T) {
	t.Parallel()
	type write struct {
		path string
		by   Writer
	}
	for _, tc := range []struct {
		name   string
		files  []string
		writes []write
		want   map[string]string
	}{
		{
			"a writer has the files like those that it was seen to write", []string{"/d/1.chunk", "/d/2.chunk", "/d/9f3a77c0.chunk", "/d/4.chunk", "/d/notes"},
			[]write{{"/d/2.chunk", a}}, map[string]string{"a.service": "4 in /d"},
		},
		{
			"a shipper has only its own file", []string{"/var/log/syslog", "/var/log/syslog.1.gz", "/var/log/messages", "/var/log/position.db"},
			[]write{{"/var/log/position.db", b}, {"/var/log/syslog", a}}, map[string]string{"a.service": "2 in /var/log/syslog", "b": "1 in /var/log/position.db"},
		},
		{
			"like files of two writers", []string{"/d/1", "/d/2", "/d/3"},
			[]write{{"/d/1", a}, {"/d/2", b}}, map[string]string{"a.service": "1 in /d/1", "b": "1 in /d/2", "a.service+b": "1 in /d/3"},
		},
		{
			"an unknown writer gives way", []string{"/d/1", "/d/2", "/e/1"},
			[]write{{"/d/1", Writer{}}, {"/d/2", a}, {"/d/2", Writer{}}, {"/e/1", Writer{}}}, map[string]string{"a.service": "2 in /d/1", "": "1 in /e/1"},
		},
		{
			"files that are gone or have an owner", []string{"/var/lib/kubelet/x"},
			[]write{{"/var/lib/kubelet/x", a}, {"/gone/x", a}}, map[string]string{},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			d, f := folderAsDisk(t, tc.files...), &Files{}
			for _, w := range tc.writes {
				f.Add(d, w.path, w.by)
			}
			if diff := cmp.Diff(tc.want, blocksOf(t, f, d)); diff != "" || f.Empty() != (len(tc.want) == 0) {
				t.Errorf("empty: %t; (-want +got):\n%s", f.Empty(), diff)
			}
		})
	}
}

func TestMeasureActive(t *testing.T) {
	t.Parallel()
	d, f := folderAsDisk(t, "/many/0", "/calm/0", "/growing/0", "/gone/0"), &Files{}
	for i := range quickInodes {
		must(t, os.WriteFile(fmt.Sprint(d.Root, "/many/", i+1), nil, 0o600))
	}
	write := func(dirs ...string) {
		for _, dir := range dirs {
			must(t, os.MkdirAll(d.Root+dir, 0o700), os.WriteFile(d.Root+dir+"/0", make([]byte, 2*block), 0o600))
		}
	}
	for _, dir := range []string{"/many", "/calm", "/growing", "/gone"} {
		f.Add(d, dir+"/0", Writer{Unit: dir})
	}
	blocksOf(t, f, d)
	write("/growing")
	blocksOf(t, f, d)

	write("/many", "/calm", "/new")
	f.Add(d, "/many/0", Writer{Unit: "/many"})
	f.Add(d, "/new/0", Writer{Unit: "/new"})
	must(t, os.RemoveAll(d.Root+"/gone"), os.WriteFile(d.Root+"/growing/0", make([]byte, 3*block), 0o600))
	all, err := MeasureActive(t.Context(), f, d, func(dir string, _ []Writer) string { return dir })
	got := map[string]int64{}
	for dir, u := range all {
		got[dir] = u.Bytes / block
	}
	if diff := cmp.Diff(map[string]int64{"/many": 1, "/calm": 1, "/growing": 3, "/new": 2}, got); diff != "" || err != nil {
		t.Errorf("%v; blocks (-want +got):\n%s", err, diff)
	}
}

// A writer in many folders has their tree, until another one shows there. A folder of the system is never one.
func TestTrees(t *testing.T) {
	t.Parallel()
	for root, whole := range map[string]bool{"/data/jobs": true, "/var/log": false} {
		var files []string
		for i := range 3 * treeFrom {
			files = append(files, fmt.Sprintf("%s/%d/out", root, i))
		}
		d, f := folderAsDisk(t, files...), &Files{}
		for _, file := range files[:2*treeFrom] {
			f.Add(d, file, a)
		}
		if got := f.known(filepath.Dir(files[len(files)-1]), "out"); got != whole {
			t.Errorf("%s: the folders that were not seen have a writer: %t", root, got)
		}
		f.Add(d, files[0], b)
		if f.known(filepath.Dir(files[len(files)-1]), "out") {
			t.Errorf("%s is still one writer's", root)
		}
	}
}

// The host is seen through containerd's process. Its end deletes no files.
func TestWritersOutliveTheRootsProcess(t *testing.T) {
	t.Parallel()
	d, f := folderAsDisk(t, "/kept/1", "/deleted/1"), &Files{}
	runtime := exec.CommandContext(t.Context(), "sleep", "600")
	runtime.Dir = d.Root
	must(t, runtime.Start())
	through := d
	through.Root = fmt.Sprintf("/proc/%d/cwd", runtime.Process.Pid)
	f.Add(through, "/kept/1", a)
	f.Add(through, "/deleted/1", b)
	want := map[string]string{"a.service": "1 in /kept/1", "b": "1 in /deleted/1"}
	check := func(when string, d Disk) {
		t.Helper()
		if diff := cmp.Diff(want, blocksOf(t, f, d)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", when, diff)
		}
	}
	check("while it runs", through)
	must(t, runtime.Process.Kill(), os.RemoveAll(d.Root+"/deleted"))
	_ = runtime.Wait() //nolint:errcheck // it was killed
	check("after its end", through)
	delete(want, "b")
	check("with a new root", d)
}

func TestMemoryIsBounded(t *testing.T) {
	t.Parallel()
	d, f := folderAsDisk(t), &Files{}
	for i := range 2 * mostNames {
		f.Add(d, fmt.Sprintf("/d/%c%c", 'g'+i%150, 'g'+i/150), a)
	}
	for i := range 2 * mostFolders {
		f.Add(d, fmt.Sprintf("/tmp/%d/x", i), Writer{})
	}
	if in := f.folders["/d"]; len(f.folders) > mostFolders || len(in.byName) > mostNames || len(in.byShape) > mostShapes {
		t.Errorf("%d folders, %d names, %d shapes", len(f.folders), len(in.byName), len(in.byShape))
	}
}

// A folder that was replaced by a link is not followed.
func TestNoSymlinks(t *testing.T) {
	t.Parallel()
	d, f := folderAsDisk(t, "/other/1"), &Files{}
	must(t, os.Symlink("other", d.Root+"/d"))
	if f.Add(d, "/d/1", a); len(blocksOf(t, f, d)) > 0 {
		t.Error("another folder's file is counted")
	}
}

func TestWriterIn(t *testing.T) {
	t.Parallel()
	id, inner := strings.Repeat("ab", 32), strings.Repeat("cd", 32)
	const own = "0::/system.slice/cleave.service\n"
	for _, tc := range []struct {
		cgroups, own string
		want         Writer
	}{
		{"0::/system.slice/rsyslog.service\n", own, Writer{Unit: "rsyslog.service"}},
		{"0::/user.slice/user-0.slice/session-3.scope\n", own, Writer{Unit: "session-3.scope"}},
		{"4:memory:/system.slice/other.service\n1:name=systemd:/system.slice/cron.service\n", "", Writer{Unit: "cron.service"}},
		{"0::/kubepods.slice/kubepods-pod1.slice/cri-containerd-" + id + ".scope/docker/" + inner + "\n", own, Writer{Container: id}},
		{"0::/docker/" + id + "/system.slice/x.service\n", "0::/docker/" + id + "/system.slice/cleave.service\n", Writer{Unit: "x.service"}},
		{"0::/\n", own, Writer{}},
	} {
		if got := writerIn(tc.cgroups, tc.own); got != tc.want {
			t.Errorf("%q: %+v, want %+v", tc.cgroups, got, tc.want)
		}
	}
}

// A busy file does not hide one that is written now and then; a file that is merely open is found without a trace.
func TestTraceAndOpen(t *testing.T) {
	t.Parallel()
	need.Root(t)
	dir := t.TempDir()
	must(t, syscall.Mount("test", dir, "tmpfs", 0, "size=16m"))
	t.Cleanup(func() { must(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	var d Disk
	must(t, fsstats.EachMount(func(m fsstats.Mount) {
		if m.Mountpoint == dir {
			d = Disk{Device: m.Device, Mounts: fsstats.MountTable{{Device: m.Device, Mountpoint: dir, Root: "/"}}}
		}
	}))
	start := func(script string) int {
		cmd := exec.CommandContext(t.Context(), "sh", "-c", script)
		cmd.Dir = dir
		must(t, cmd.Start())
		t.Cleanup(func() { _ = cmd.Wait() }) //nolint:errcheck // it is killed
		return cmd.Process.Pid
	}
	must(t, os.WriteFile(dir+"/open", make([]byte, leastOpenBytes), 0o600), os.WriteFile(dir+"/read", make([]byte, leastOpenBytes), 0o600))
	holder := start("exec 3>>open 4<read; exec sleep 1000")
	start("while :; do echo x 1<>busy; done")
	start("while :; do sleep 0.5; echo x >>rare; done")
	f := &Files{}
	must(t, d.Trace(t.Context(), f, nil, 3*time.Second))
	if !f.known(dir, "busy") || !f.known(dir, "rare") || f.known(dir, "open") {
		t.Errorf("after the trace: %v", blocksOf(t, f, d))
	}
	if d.AddOpenFiles(t.Context(), f, []int{holder}, "/", "/"); !f.known(dir, "open") || f.known(dir, "read") {
		t.Errorf("with open files: %v", blocksOf(t, f, d))
	}
}

func FuzzEvents(f *testing.F) {
	f.Add(append([]byte{48, 0, 0, 0}, append(make([]byte, 20), append([]byte{2}, make([]byte, 23)...)...)...))
	f.Fuzz(func(t *testing.T, events []byte) {
		if _, rest := parseEvent(events); len(rest) > 0 && len(rest) >= len(events) {
			t.Error("no progress")
		}
	})
}

func (f *Files) known(dir, name string) bool { return f.writersOf(dir, name).known() }
