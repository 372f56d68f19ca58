package ctdconfig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// maxFiles is how many files a configuration may have; a real one has a few.
const maxFiles = 1000

// file is one of containerd's configuration files.
type file struct {
	path string
	text []byte
	tree tree
}

// version is the version that the file states; 0 if it states none.
func (f file) version() int {
	v, _ := f.tree.integer("version")
	return v
}

// overlay are assumed contents of files, by absolute path; nil stands for a
// deleted file.
type overlay map[string][]byte

// read reads a file with its assumed content.
func (o overlay) read(path string) ([]byte, error) {
	text, changed := o[path]
	switch {
	case !changed:
		return readFile(path)
	case text == nil:
		return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	return text, nil
}

// same reports whether all files already have these contents.
func (o overlay) same() bool {
	for path, text := range o {
		now, err := readFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			err = nil
		}
		if err != nil || (now == nil) != (text == nil) || !bytes.Equal(now, text) {
			return false
		}
	}
	return true
}

// files reads the main file and all its imports, in containerd's order (containerd
// 2.4, LoadConfigWithPlugins). missing are imports without a star whose file does
// not exist: containerd does not start with one.
func files(mainFile string, o overlay) (all []file, missing []string, _ error) {
	seen := map[string]bool{}
	pending := []string{mainFile}
	for len(pending) > 0 {
		path := pending[0]
		pending = pending[1:]
		if seen[path] {
			continue
		}
		seen[path] = true
		text, err := o.read(path)
		if errors.Is(err, fs.ErrNotExist) && path != mainFile {
			missing = append(missing, path)
			continue
		}
		if err != nil {
			return nil, nil, err
		}
		parsed, err := parse(path, text)
		if err != nil {
			return nil, nil, err
		}
		if all = append(all, file{path, text, parsed}); len(all) > maxFiles {
			return nil, nil, fmt.Errorf("%s leads to more than %d files", mainFile, maxFiles)
		}
		imports, err := o.resolve(path, parsed.texts("imports"))
		if err != nil {
			return nil, nil, fmt.Errorf("%s: imports: %w", path, err)
		}
		pending = append(pending, imports...)
	}
	return all, missing, nil
}

// resolve lists the files that a file's imports match (containerd 2.4,
// resolveImports).
func (o overlay) resolve(from string, imports []string) ([]string, error) {
	var out []string
	for _, pattern := range imports {
		if pattern = filepath.Clean(pattern); !filepath.IsAbs(pattern) {
			pattern = filepath.Join(filepath.Dir(from), pattern)
		}
		if !strings.Contains(pattern, "*") {
			out = append(out, pattern)
			continue
		}
		found, err := filepath.Glob(pattern)
		if err != nil {
			return nil, err
		}
		found = slices.DeleteFunc(found, func(path string) bool { _, changed := o[path]; return changed })
		for path, text := range o {
			if ok, err := filepath.Match(pattern, path); err == nil && ok && text != nil {
				found = append(found, path)
			}
		}
		slices.Sort(found)
		out = append(out, found...)
	}
	return out, nil
}

// dumpWith asks containerd for its configuration with assumed files. The node's
// own files are not touched: containerd reads copies.
func (t Target) dumpWith(ctx context.Context, o overlay) (_ []byte, err error) {
	if o.same() {
		return t.dump(ctx)
	}
	mainFile, err := filepath.Abs(t.MainFile)
	if err != nil {
		return nil, err
	}
	all, _, err := files(mainFile, o)
	if err != nil {
		return nil, fmt.Errorf("read containerd's configuration: %w", err)
	}
	dir, err := os.MkdirTemp("", "cleave-containerd-")
	if err != nil {
		return nil, fmt.Errorf("make a folder to try containerd's configuration in: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }() //nolint:forbidigo // a folder made above, with our copies in it
	var imports []any
	names := []string{}
	for n, f := range slices.Backward(all) {
		text := f.text
		if f.tree.value("imports") != nil || n == 0 {
			copied := maps.Clone(f.tree)
			delete(copied, "imports")
			if n == 0 && len(imports) > 0 {
				slices.Reverse(imports)
				copied["imports"] = imports
			}
			if text, err = toml.Marshal(map[string]any(copied)); err != nil {
				return nil, fmt.Errorf("copy %s: %w", f.path, err)
			}
		}
		at := filepath.Join(dir, strconv.Itoa(n)+".toml")
		if err := os.WriteFile(at, text, 0o600); err != nil {
			return nil, fmt.Errorf("copy %s: %w", f.path, err)
		}
		imports = append(imports, at)
		names = append(names, at, f.path)
	}
	t.MainFile = filepath.Join(dir, "0.toml")
	out, err := t.dump(ctx)
	var failed *dumpError
	if errors.As(err, &failed) {
		failed.said = strings.NewReplacer(names...).Replace(failed.said)
	}
	return out, err
}

// dumpError is the error of a containerd that rejects its configuration, with its
// output.
type dumpError struct {
	said string
	error
}

func (e *dumpError) Error() string {
	return fmt.Sprintf("ask containerd for its configuration: %v\n%s", e.error, e.said)
}

func (e *dumpError) Unwrap() error { return e.error }

// dump asks containerd for its present configuration.
func (t Target) dump(ctx context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, dumpTimeout)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, t.Containerd, "--config", t.MainFile, "config", "dump")
	cmd.Stdin, cmd.Stderr = &bytes.Buffer{}, &stderr // the root of an image may have no /dev/null
	out, err := cmd.Output()
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("ask containerd for its configuration: %w: name the program with --containerd", err)
	}
	if err != nil {
		return nil, &dumpError{said: string(bytes.TrimSpace(stderr.Bytes())), error: fmt.Errorf("%s config dump: %w", t.Containerd, err)}
	}
	return out, nil
}

// MainFileOf is the main file in the arguments of a containerd, empty if there is
// none.
func MainFileOf(args []string) string { return flagOf(args, "config", "c") }

// flagOf is the value of a flag with one of some names, empty if there is none.
func flagOf(args []string, names ...string) string {
	for i, arg := range args {
		name, value, given := strings.Cut(arg, "=")
		if name = strings.TrimLeft(name, "-"); name == arg || !slices.Contains(names, name) {
			continue
		}
		if !given && i+1 < len(args) {
			value = args[i+1]
		}
		return value
	}
	return ""
}
