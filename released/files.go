package released

import (
	"bytes"
	"compress/gzip"
	"embed"
	"encoding"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

//go:embed files
var files embed.FS

// File has read look at a file as each release wrote it, in a folder of its own and under the name
// that it has on a node.
func File(t *testing.T, name string, read func(t *testing.T, path string)) {
	t.Helper()
	releases, err := files.ReadDir("files")
	if err != nil {
		t.Fatal(err)
	}
	found := false
	for _, release := range releases {
		r, err := content(path.Join("files", release.Name(), name))
		if errors.Is(err, fs.ErrNotExist) {
			continue // that release had no such file
		}
		if err != nil {
			t.Fatal(err)
		}
		found = true
		t.Run("of release "+release.Name(), func(t *testing.T) {
			file := filepath.Join(t.TempDir(), name)
			w, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE, 0o600)
			if err != nil {
				t.Fatal(err)
			}
			_, err = io.Copy(w, r)
			if err := errors.Join(err, w.Close()); err != nil {
				t.Fatal(err)
			}
			read(t, file)
		})
	}
	if !found {
		t.Fatalf("no release has left a file %s in released/files", name)
	}
}

// content is that of a file, which may be packed.
func content(name string) (io.Reader, error) {
	text, err := files.ReadFile(name)
	if !errors.Is(err, fs.ErrNotExist) {
		return bytes.NewReader(text), err
	}
	if text, err = files.ReadFile(name + ".gz"); err != nil {
		return nil, err
	}
	return gzip.NewReader(bytes.NewReader(text))
}

// Whole fails unless read, which was read from a JSON file, has all that the file has.
func Whole(t *testing.T, file string, read any) {
	t.Helper()
	before, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	after, err := json.Marshal(read)
	if err != nil {
		t.Fatal(err)
	}
	var want, got any
	if err := errors.Join(json.Unmarshal(before, &want), json.Unmarshal(after, &got)); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(want, got) {
		t.Errorf("the file has\n%s\nand read was\n%s", before, after)
	}
}

// Stored fails if what is written to a file as JSON has a key that releases don't know, or lacks
// one that they had: a node may go back to them, and they read the file. value is what is written.
func Stored(t *testing.T, file string, value any) {
	t.Helper()
	text, err := lists.ReadFile("stored.txt")
	if err != nil {
		t.Fatal(err)
	}
	var listed strings.Builder
	for line := range strings.Lines(string(text)) {
		if key, ok := strings.CutPrefix(line, file+": "); ok {
			listed.WriteString(key)
		}
	}
	gone, fresh := compare(listed.String(), Keys(value))
	for _, key := range gone {
		t.Errorf("%s: %s\nis what releases read, and is not written any more, or otherwise", file, key)
	}
	for _, key := range fresh {
		t.Errorf("%s: %s\nis new, and a release that a node goes back to may refuse the file for it: released/doc.go says how a format changes", file, key)
	}
}

// Keys are the paths of all keys that a value may have as JSON, each with what it holds.
func Keys(value any) []string {
	var out []string
	keys(reflect.TypeOf(value), "", nil, func(path, kind string) { out = append(out, path+" "+kind) })
	return out
}

// keys calls add for each key that a value of a type may have in JSON.
func keys(t reflect.Type, path string, within []reflect.Type, add func(path, kind string)) {
	marshals := func(i reflect.Type) bool { return t.Implements(i) || reflect.PointerTo(t).Implements(i) }
	switch {
	case t.Kind() == reflect.Pointer:
		keys(t.Elem(), path, within, add)
	case marshals(reflect.TypeFor[json.Marshaler]()), marshals(reflect.TypeFor[encoding.TextMarshaler]()):
		add(path, t.String())
	case t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8, t.Kind() == reflect.Array:
		keys(t.Elem(), path+"[]", within, add)
	case t.Kind() == reflect.Map:
		keys(t.Elem(), path+"{}", within, add)
	case t.Kind() == reflect.Struct:
		if slices.Contains(within, t) {
			add(path, "as above")
			return
		}
		within = append(slices.Clone(within), t)
		for f := range t.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			switch {
			case name == "-" || !f.IsExported() && !f.Anonymous:
			case f.Anonymous && name == "":
				keys(f.Type, path, within, add)
			default:
				if name == "" {
					name = f.Name
				}
				keys(f.Type, strings.TrimPrefix(path+"."+name, "."), within, add)
			}
		}
	default:
		add(path, jsonKind(t))
	}
}

// jsonKind is what JSON calls the values of a type.
func jsonKind(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Bool:
		return "boolean"
	case reflect.String, reflect.Slice:
		return "string"
	case reflect.Interface:
		return "any"
	default:
		return "number"
	}
}
