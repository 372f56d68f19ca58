package writes

import (
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/need"
)

func TestAdded(t *testing.T) {
	t.Parallel()
	d, f := folderAsDisk(t, "/d/old.log"), &Files{}
	write := func(name string, blocks int) { must(t, os.WriteFile(d.Root+name, make([]byte, blocks*block), 0o600)) }
	check := func(what string, want int64) {
		t.Helper()
		all, err := Measure(t.Context(), f, d, func(string, []Writer) bool { return true })
		if must(t, err); all[true].AddedBytes/block != want {
			t.Errorf("%s: %d blocks added, want %d", what, all[true].AddedBytes/block, want)
		}
	}
	d.NewAfter = map[string]time.Time{b.Container: time.Now()}
	f.Add(d, "/d/old.log", b)
	check("a file from before the container", 0)
	write("/d/old.log", 3)
	f.Add(d, "/d/old.log", b)
	check("it appends", 2)
	write("/d/old.log", 9)
	check("the file grows without a write of the container", 0)

	d.NewAfter[b.Container] = time.Now().Add(-time.Minute)
	write("/d/dump-1", 4)
	f.Add(d, "/d/dump-1", b)
	check("a new file", 4)
	write("/d/dump-2", 4)
	check("a file that only has a like name", 0)
	f.Add(d, "/d/old.log", b)
	must(t, os.Rename(d.Root+"/d/old.log", d.Root+"/d/old.log.1"))
	check("a rotation", 0)
}

func TestMappedFiles(t *testing.T) {
	t.Parallel()
	need.Root(t)
	d, f := folderAsDisk(t, "/d/written", "/d/read"), &Files{}
	for name, how := range map[string][2]int{"written": {os.O_RDWR, syscall.PROT_WRITE}, "read": {os.O_RDONLY, syscall.PROT_READ}} {
		file, err := os.OpenFile(d.Root+"/d/"+name, how[0], 0)
		must(t, err, os.Truncate(d.Root+"/d/"+name, leastOpenBytes))
		area, err := syscall.Mmap(int(file.Fd()), 0, block, how[1], syscall.MAP_SHARED)
		must(t, err, file.Close())
		t.Cleanup(func() { must(t, syscall.Munmap(area)) })
	}
	if d.AddOpenFiles(t.Context(), f, []int{os.Getpid()}, "/d", d.Root+"/d"); !f.known("/d", "written") || f.known("/d", "read") {
		t.Errorf("found %v", blocksOf(t, f, d))
	}
}

func TestWhenAnOpenFileCountsAsWritten(t *testing.T) {
	t.Parallel()
	d := folderAsDisk(t, "/log")
	for _, tc := range []struct {
		mode  int
		heard []string
		want  bool
	}{{os.O_WRONLY, []string{b.Container}, false}, {os.O_WRONLY, nil, true}, {os.O_RDWR, []string{b.Container}, true}} {
		file, err := os.OpenFile(d.Root+"/log", tc.mode, 0)
		must(t, err)
		d.Heard = tc.heard
		if d.writingUntil(b, fmt.Sprint("/proc/self/fd/", file.Fd())).After(time.Now()) != tc.want {
			t.Errorf("%+v: got the opposite", tc)
		}
		must(t, file.Close())
	}
}

// TestFileMadeDuringAMeasurement: the next run's file does not count for the last run, whose file has a like name.
func TestFileMadeDuringAMeasurement(t *testing.T) {
	t.Parallel()
	d, f, next := folderAsDisk(t, "/d/dump-1"), &Files{}, Writer{Container: "next"}
	d.NewAfter = map[string]time.Time{next.Container: time.Now().Add(-time.Minute)}
	check := func(w Writer, has, added int64) {
		t.Helper()
		all, err := Measure(t.Context(), f, d, func(_ string, ws []Writer) Writer { return ws[0] })
		if must(t, err); all[w].Bytes/block != has || all[w].AddedBytes/block != added {
			t.Errorf("%v: %+v, want %d blocks, %d of them added", w, all[w], has, added)
		}
	}
	f.Add(d, "/d/dump-1", b)
	check(b, 1, 0)
	new(Listener).Collect(d, f, nil)
	must(t, os.WriteFile(d.Root+"/d/dump-2", make([]byte, 4*block), 0o600))
	check(b, 1, 0)
	f.Add(d, "/d/dump-2", next)
	check(next, 4, 4)
}
