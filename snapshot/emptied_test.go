package snapshot

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/cleave-cri/cleave/doctor"
)

// writeLayer writes a compressed layer with an empty file, a program, a file that a later entry
// replaces, and one behind a symlink that leads out of the layer.
func writeLayer(t *testing.T, compress func(io.Writer) io.WriteCloser) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "blob")
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	out := compress(file)
	w := tar.NewWriter(out)
	for _, e := range []struct{ name, content string }{
		{"__init__.py", ""}, {"bin/sh", "program"}, {"twice", "long"}, {"twice", ""}, {"etc/hostname", "longer than the machine's name can ever be, " + strings.Repeat("x", 100)}, {".wh.gone", "?"},
	} {
		if err := w.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: e.name, Size: int64(len(e.content)), Mode: 0o644}); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte(e.content)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(w.Close(), out.Close(), file.Close()); err != nil {
		t.Fatal(err)
	}
	return path
}

type plain struct{ io.Writer }

func (plain) Close() error { return nil }

func TestFilesShorterThanInTheImage(t *testing.T) {
	t.Parallel()
	zstdAfter := func(start string) func(io.Writer) io.WriteCloser {
		return func(w io.Writer) io.WriteCloser {
			_, errStart := io.WriteString(w, start)
			out, err := zstd.NewWriter(w)
			if err := errors.Join(errStart, err); err != nil {
				t.Error(err)
			}
			return out
		}
	}
	compressions := map[string]func(io.Writer) io.WriteCloser{
		"gzip":                         func(w io.Writer) io.WriteCloser { return gzip.NewWriter(w) },
		"none":                         func(w io.Writer) io.WriteCloser { return plain{w} },
		"zstd":                         zstdAfter(""),
		"zstd after a skippable frame": zstdAfter("\x53\x2a\x4d\x18\x02\x00\x00\x00ab"),
	}
	for name, compress := range compressions {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			blob, layer := writeLayer(t, compress), t.TempDir()
			write := func(name, content string) {
				t.Helper()
				if err := os.WriteFile(filepath.Join(layer, name), []byte(content), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if err := errors.Join(os.Mkdir(filepath.Join(layer, "bin"), 0o755), os.Symlink("/etc", filepath.Join(layer, "etc"))); err != nil {
				t.Fatal(err)
			}
			write("bin/sh", "program")
			if empty, err := hasEmptyFile(t.Context(), layer); empty || err != nil {
				t.Errorf("without an empty file: %v, %v", empty, err)
			}
			write("__init__.py", "")
			write("twice", "")
			if empty, err := hasEmptyFile(t.Context(), layer); !empty || err != nil {
				t.Errorf("with an empty file: %v, %v", empty, err)
			}
			if paths, err := shorter(t.Context(), layer, blob); len(paths) > 0 || err != nil {
				t.Errorf("a whole layer: %v, %v", paths, err)
			}
			write("bin/sh", "")
			paths, err := shorter(t.Context(), layer, blob)
			if err != nil || !slices.Equal(paths, []string{filepath.Join(layer, "bin/sh")}) {
				t.Errorf("an emptied program: %v, %v", paths, err)
			}
		})
	}
	damaged := filepath.Join(t.TempDir(), "blob")
	if err := os.WriteFile(damaged, []byte(strings.Repeat("no tar", 200)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := shorter(t.Context(), t.TempDir(), damaged); err == nil {
		t.Error("a blob of unknown compression is taken for a layer without files")
	}
}

func TestJudgeEmptied(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name     string
		unknown  int
		broken   []string
		level    doctor.Level
		contains []string
	}{
		{"all whole", 0, nil, doctor.Pass, []string{"5 layers"}},
		{"some not compared", 2, nil, doctor.Pass, []string{"2 with empty files could not be compared"}},
		{"a broken one", 0, []string{"/l/bin/sh", "/l/lib"}, doctor.Warn, []string{"2 files", "/l/bin/sh", "a:1, b:1"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			r := judgeEmptied(Truncated{Files: tc.broken, Images: []string{"a:1", "b:1"}, Layers: 5, Unknown: tc.unknown})
			if r.Level != tc.level {
				t.Errorf("got %+v", r)
			}
			for _, want := range tc.contains {
				if !strings.Contains(r.Reason+r.Remedy, want) {
					t.Errorf("%q is not in %+v", want, r)
				}
			}
		})
	}
}

func TestBootTime(t *testing.T) {
	t.Parallel()
	if at, err := bootTime("/proc"); err != nil || at.After(time.Now()) || at.Before(time.Unix(1e9, 0)) {
		t.Errorf("got %v, %v", at, err)
	}
	if _, err := bootTime("/proc/self"); err == nil {
		t.Error("a file without the time gave one")
	}
}
