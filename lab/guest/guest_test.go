package guest

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/lab/disk"
)

func TestVerdict(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name, said string
		want       verdict
		found      bool
	}{
		{"passed", "PASS\n\nGUEST-EXIT 0 0\n", verdict{"PASS\n", 0, 0}, true},
		{"command failed", "FAIL\n\nGUEST-EXIT 1 0\n", verdict{"FAIL\n", 1, 0}, true},
		{"results did not fit", "\nGUEST-EXIT 0 2\n", verdict{"", 0, 2}, true},
		{"nothing said", "", verdict{said: ""}, false},
		{"cut off", "PASS\n\nGUEST-EXIT 0", verdict{said: "PASS\n\nGUEST-EXIT 0"}, false},
		{"no number", "\nGUEST-EXIT x 0\n", verdict{said: "\nGUEST-EXIT x 0\n"}, false},
		{"the command imitates it and hangs", "GUEST-EXIT 0 0\nmore\n", verdict{said: "GUEST-EXIT 0 0\nmore\n"}, false},
		{"the command imitates it and fails", "GUEST-EXIT 0 0\n\nGUEST-EXIT 1 0\n", verdict{"GUEST-EXIT 0 0\n", 1, 0}, true},
		{"not at a line's beginning", "x GUEST-EXIT 0 0\n", verdict{said: "x GUEST-EXIT 0 0\n"}, false},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			got, found := parseVerdict(tc.said)
			if diff := cmp.Diff(tc.want, got, cmp.AllowUnexported(verdict{})); diff != "" || found != tc.found {
				t.Errorf("found %v, want %v; -want +got:\n%s", found, tc.found, diff)
			}
		})
	}
}

func TestOnlyAFailedRootDiskIsBootedAgain(t *testing.T) {
	t.Parallel()
	const noRoot = "Kernel panic - not syncing: VFS: Unable to mount root fs on unknown-block(0,0)"
	for _, tc := range []struct {
		name, console, said string
		failures, boots     int
	}{
		{"once", noRoot, "", 1, 2},
		{"always", noRoot, "", 9, maxBoots},
		{"another panic", "Kernel panic - not syncing: Out of memory", "", 1, 1},
		{"the command has begun", "I/O error, dev nvme0n1", "STARTED", 1, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			boots := 0
			r, err := rebooting(func() (Result, error) {
				if boots++; boots > tc.failures {
					return Result{}, nil
				}
				return Result{Exit: -1, Console: tc.console, Said: tc.said}, os.ErrInvalid
			})
			if boots != tc.boots || len(r.FailedBoots) != boots-1 || (err == nil) != (boots > tc.failures) {
				t.Errorf("%d boots, %d reported as failed, %v; want %d boots", boots, len(r.FailedBoots), err, tc.boots)
			}
		})
	}
}

func FuzzVerdict(f *testing.F) {
	f.Add("PASS\n\nGUEST-EXIT 0 0\n")
	f.Add("GUEST-EXIT 0 0\nGUEST-EXIT 1 0")
	f.Fuzz(func(t *testing.T, said string) {
		v, found := parseVerdict(said)
		if !strings.HasPrefix(said, v.said) {
			t.Errorf("%q became %q", said, v.said)
		}
		if rest := said[len(v.said):]; found && !strings.Contains(rest, exitLine) {
			t.Errorf("a verdict %+v was read from %q", v, rest)
		}
	})
}

func TestFilesGoInAndOut(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	program := filepath.Join(dir, "program")
	if err := os.WriteFile(program, bytes.Repeat([]byte("x"), 5000), 0o600); err != nil {
		t.Fatal(err)
	}
	m := machine{dir: dir, Options: Options{
		Command: "exit 0",
		Files:   map[string]File{"bin/program": {Path: program}, "etc/text": {Content: []byte("text"), Mode: 0o600}},
	}}
	if err := m.pack(m.at("in.tar")); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(m.at("in.tar")); err != nil || info.Size()%4096 != 0 {
		t.Fatalf("the tar is not a whole number of sectors: %v, %v", info, err)
	}
	out := filepath.Join(dir, "output")
	if err := unpack(m.at("in.tar"), out); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]int{"run": len("#!/bin/sh\nexit 0\n"), "bin/program": 5000, "etc/text": 4} {
		info, err := os.Stat(filepath.Join(out, name))
		if err != nil || info.Size() != int64(want) {
			t.Errorf("%s: %v, %v, want %d bytes", name, info, err, want)
		}
	}
}

// TestUnpackStaysInItsFolder: the guest runs any code that a test passes in, and its tar is
// unpacked as root.
func TestUnpackStaysInItsFolder(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name    string
		headers []tar.Header
		refused bool
	}{
		{"a parent", []tar.Header{{Typeflag: tar.TypeReg, Name: "../escaped"}}, true},
		{"an absolute path", []tar.Header{{Typeflag: tar.TypeReg, Name: "/escaped"}}, true},
		{"a symlink is not made", []tar.Header{
			{Typeflag: tar.TypeSymlink, Name: "link", Linkname: ".."},
			{Typeflag: tar.TypeReg, Name: "link/inside"},
		}, false},
		{"a device is not made", []tar.Header{{Typeflag: tar.TypeChar, Name: "null", Devmajor: 1, Devminor: 3}}, false},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			var content bytes.Buffer
			w := tar.NewWriter(&content)
			for _, h := range tc.headers {
				if err := w.WriteHeader(&h); err != nil {
					t.Fatal(err)
				}
			}
			if err := w.Close(); err != nil {
				t.Fatal(err)
			}
			file := filepath.Join(dir, "tar")
			if err := os.WriteFile(file, content.Bytes(), 0o600); err != nil {
				t.Fatal(err)
			}
			err := unpack(file, filepath.Join(dir, "output"))
			if (err != nil) != tc.refused {
				t.Errorf("refused: %v, want %v", err, tc.refused)
			}
			entries, err := os.ReadDir(dir)
			if err != nil || len(entries) != 2 {
				t.Errorf("beside tar and output there is %v (%v)", entries, err)
			}
			if info, err := os.Lstat(filepath.Join(dir, "output", "null")); err == nil {
				t.Errorf("a device was made: %v", info.Mode())
			}
		})
	}
}

// system makes a root that looks complete.
func system(t *testing.T, dir, release string) System {
	t.Helper()
	for _, name := range []string{imageFile, kernelPrefix + release} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return cached(dir)
}

func TestOptionsThatAreRefused(t *testing.T) {
	t.Parallel()
	whole := system(t, t.TempDir(), "1-cloud")
	long := strings.Repeat("d", maxSerialBytes+1)
	tests := []struct {
		name    string
		o       Options
		refused string
	}{
		{"good", Options{System: whole, Command: "true", Files: map[string]File{"a/b": {}}, Disks: []disk.Spec{{Name: "d1"}}}, ""},
		{"no command", Options{System: whole}, "no command"},
		{"no root", Options{Command: "true"}, "guest.Root"},
		{"file outside", Options{System: whole, Command: "true", Files: map[string]File{"../a": {}}}, "clean path"},
		{"file in the place of the command", Options{System: whole, Command: "true", Files: map[string]File{"run": {}}}, "not run or out"},
		{"two contents", Options{System: whole, Command: "true", Files: map[string]File{"a": {Path: "/a", Content: []byte("b")}}}, "not both"},
		{"disk in the place of the results", Options{System: whole, Command: "true", Disks: []disk.Spec{{Name: "out"}}}, `"out"`},
		{"disk twice", Options{System: whole, Command: "true", Disks: []disk.Spec{{Name: "d"}, {Name: "d"}}}, `"d"`},
		{"disk whose name is cut off", Options{System: whole, Command: "true", Disks: []disk.Spec{{Name: long}}}, "at most 20"},
		{"disk whose name is an option", Options{System: whole, Command: "true", Disks: []disk.Spec{{Name: "d,readonly=on"}}}, "letters"},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			err := tc.o.check()
			if tc.refused == "" && err != nil || tc.refused != "" && (err == nil || !strings.Contains(err.Error(), tc.refused)) {
				t.Errorf("got %v, want an error with %q", err, tc.refused)
			}
		})
	}
}

// TestAnInterruptedRootIsNotUsed: the image is what an attempt leaves last.
func TestAnInterruptedRootIsNotUsed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := system(t, dir, "6.12.1+deb13-cloud-amd64")
	if !s.complete() || s.Version != "6.12.1+deb13-cloud-amd64" {
		t.Errorf("a whole root is %+v", s)
	}
	if err := os.Rename(s.image, s.image+".part"); err != nil {
		t.Fatal(err)
	}
	if cached(dir).complete() {
		t.Error("a root without its image counts as complete")
	}
}
