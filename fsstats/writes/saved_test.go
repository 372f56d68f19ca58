package writes

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// saved measures and saves. It returns once a change gets a later ctime: that clock moves in ticks.
func saved(t *testing.T, f *Files, d Disk) []SavedFolder {
	t.Helper()
	blocksOf(t, f, d)
	for measured := time.Now(); ; {
		must(t, os.WriteFile(d.Root+"/clock", []byte{0}, 0o600))
		if e, _ := d.stat("/clock"); e.changed.After(measured) {
			return f.Save()
		}
	}
}

func TestOnlyUnchangedFilesKeepTheirWriters(t *testing.T) {
	t.Parallel()
	write := func(path string) func(string, []SavedFolder) error {
		return func(root string, _ []SavedFolder) error { return os.WriteFile(root+path, make([]byte, block), 0o600) }
	}
	const ofA, ofB, tree = "2 in /d/log.1", "1 in /d/log.3", "4 in /tree"
	for _, tc := range []struct {
		name      string
		meanwhile func(root string, s []SavedFolder) error
		want      map[string]string
	}{
		{"another file", write("/d/notes"), map[string]string{"a.service": ofA, "b": ofB, "tar": tree}},
		{"a new file with a like name", write("/d/log.4"), map[string]string{"a.service": ofA, "b": ofB, "tar": tree}},
		{"a file is overwritten", write("/d/log.3"), map[string]string{"a.service": ofA, "tar": tree}},
		{"the tree grows", write("/tree/1/more"), map[string]string{"a.service": ofA, "b": ofB}},
		{"an old file takes a name", func(root string, _ []SavedFolder) error {
			return os.Rename(root+"/other/log.3", root+"/d/log.3")
		}, map[string]string{"a.service": ofA, "tar": tree}},
		{"an old folder takes a name", func(root string, _ []SavedFolder) error {
			if err := os.RemoveAll(root + "/d"); err != nil {
				return err
			}
			return os.Rename(root+"/other", root+"/d")
		}, map[string]string{"tar": tree}},
		{"the clock is set back", func(_ string, s []SavedFolder) error {
			for i := range s {
				s[i].At = s[i].At.Add(time.Hour)
			}
			return nil
		}, map[string]string{}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			d, f := folderAsDisk(t, "/d/log.1", "/d/log.2", "/d/log.3", "/other/log.3", "/tree/0/x", "/tree/1/x", "/tree/2/x", "/tree/3/x"), &Files{}
			f.Add(d, "/d/log.1", a)
			f.Add(d, "/d/log.2", a)
			f.Add(d, "/d/log.3", b)
			for i := range numberedFrom {
				f.Add(d, fmt.Sprintf("/tree/%d/x", i), Writer{Command: "tar"})
			}
			s := saved(t, f, d)
			must(t, tc.meanwhile(d.Root, s))
			for restart := range 2 {
				*f = Restore(t.Context(), d, s)
				if diff := cmp.Diff(tc.want, blocksOf(t, f, d)); diff != "" {
					t.Errorf("restart %d (-want +got):\n%s", restart, diff)
				}
				s = f.Save()
			}
		})
	}
}

// A service goes on writing after the last measurement, and ends before the next process traces it.
func TestManyFilesKeepTheirWriterBesideALaterOne(t *testing.T) {
	t.Parallel()
	const files = mostRestoredNames + 10
	d, f := folderAsDisk(t, "/d/msg0"), &Files{}
	for i := 1; i < files; i++ {
		must(t, os.WriteFile(fmt.Sprint(d.Root, "/d/msg", i), nil, 0o600))
	}
	f.Add(d, "/d/msg0", a)
	s := saved(t, f, d)
	must(t, os.WriteFile(fmt.Sprint(d.Root, "/d/msg", files), nil, 0o600))
	for restart := range 2 {
		*f = Restore(t.Context(), d, s)
		all, err := Measure(t.Context(), f, d, func(_ string, ws []Writer) Writer { return ws[0] })
		if must(t, err); all[a] == nil || all[a].Inodes != files {
			t.Fatalf("restart %d: the service has %+v, want %d files", restart, all[a], files)
		}
		s = f.Save()
	}
}

// Pods are evicted for what they have added.
func TestARestoredWriterHasAddedNothing(t *testing.T) {
	t.Parallel()
	d, f := folderAsDisk(t, "/d/log"), &Files{}
	d.NewAfter = map[string]time.Time{b.Container: time.Now().Add(-time.Minute)}
	f.Add(d, "/d/log", b)
	*f = Restore(t.Context(), d, saved(t, f, d))
	check := func(what string, want int64) {
		t.Helper()
		all, err := Measure(t.Context(), f, d, func(string, []Writer) bool { return true })
		if must(t, err); all[true].AddedBytes/block != want {
			t.Errorf("%s: %d blocks added, want %d", what, all[true].AddedBytes/block, want)
		}
	}
	check("restored", 0)
	must(t, os.WriteFile(d.Root+"/d/log", make([]byte, 3*block), 0o600))
	check("it grows without a write of the container", 0)
	must(t, os.WriteFile(d.Root+"/d/log", make([]byte, 4*block), 0o600))
	f.Add(d, "/d/log", b)
	check("the container appends", 1)
}

// The other writer's folder, which kept them from being a tree, has changed.
func TestRestoredFoldersMakeNoTree(t *testing.T) {
	t.Parallel()
	d, f := folderAsDisk(t, "/d/0/x", "/d/1/x", "/d/2/x", "/d/3/x", "/d/4/x", "/d/9/x"), &Files{}
	f.Add(d, "/d/9/x", b)
	for i := range numberedFrom {
		f.Add(d, fmt.Sprintf("/d/%d/x", i), a)
	}
	s := saved(t, f, d)
	must(t, os.Rename(d.Root+"/d/9", d.Root+"/d/8"))
	*f = Restore(t.Context(), d, s)
	f.Add(d, "/d/4/x", a)
	if diff := cmp.Diff(map[string]string{"a.service": "5 in /d"}, blocksOf(t, f, d)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// A pod can replace a folder by a symlink, which may lead to a filesystem that hangs.
func TestRestoreFollowsNoSymlink(t *testing.T) {
	t.Parallel()
	d, f := folderAsDisk(t, "/d/tree/0/x", "/d/tree/1/x", "/d/tree/2/x", "/d/tree/3/x"), &Files{}
	for i := range numberedFrom {
		f.Add(d, fmt.Sprintf("/d/tree/%d/x", i), a)
	}
	s := saved(t, f, d)
	must(t, os.Rename(d.Root+"/d", d.Root+"/moved"))
	must(t, os.Symlink("moved", d.Root+"/d"))
	if *f = Restore(t.Context(), d, s); !f.Empty() {
		t.Errorf("restored %v", blocksOf(t, f, d))
	}
}
