// Package rootfs makes the root filesystem of a small Debian as a folder, with mmdebstrap and from
// the machine's own package sources, and puts files into such a folder.
//
// It is for lab/guest, lab/nspawn and their users. It needs root.
package rootfs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const (
	// Suite is the release of Debian that roots are made of; the machine's own package sources must
	// serve it.
	Suite = "bookworm"
	// debHooks is where mmdebstrap's package keeps its hooks.
	debHooks = "/usr/share/mmdebstrap/hooks/merged-usr"
)

// Files are files by their absolute path in a root.
type Files map[string]File

// File is a symlink to Link, or a copy of the machine's file From, or else a file with Content.
type File struct {
	Link, From, Content string
	// Mode are the permissions; 0 means 0755 for a copy and 0644 for Content.
	Mode fs.FileMode
}

// Make installs the essential packages and the given ones in the new folder tree, and adds files.
// env is the environment of mmdebstrap, which unpacks in its TMPDIR.
func Make(ctx context.Context, tree string, env, packages []string, files Files) error {
	if err := onlySuite(); err != nil {
		return err
	}
	sources, err := packageSources()
	if err != nil {
		return err
	}
	if _, err := Output(ctx, filepath.Dir(tree), env, "mmdebstrap", append(strapArgs(tree, packages), sources...)...); err != nil {
		return err
	}
	return files.Write(tree)
}

// Key is a short hash of what Make makes of packages and files, and of more: a name for the cache.
func Key(packages []string, files Files, more ...string) string {
	h := sha256.New()
	fmt.Fprintf(h, "%q %#v %q", strapArgs("", packages), files, more) // fmt sorts maps
	return hex.EncodeToString(h.Sum(nil))[:16]
}

func strapArgs(tree string, packages []string) []string {
	// usr-is-merged and the hooks replace usrmerge, which would need perl.
	args := []string{"--quiet", "--mode=root", "--variant=essential", "--hook-dir=" + debHooks, "--include=usr-is-merged," + strings.Join(packages, ",")}
	for _, dir := range []string{"man", "doc", "locale", "info", "i18n", "zoneinfo"} {
		args = append(args, "--dpkgopt=path-exclude=/usr/share/"+dir+"/*")
	}
	return append(args, Suite, tree)
}

// Write puts the files into the root in tree, in place of what is there, and makes their folders.
// It follows no symlink out of tree.
func (f Files) Write(tree string) (err error) {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	for _, path := range slices.Sorted(maps.Keys(f)) {
		if err := f[path].write(root, strings.TrimPrefix(path, "/")); err != nil {
			return fmt.Errorf("put %s into the root: %w", path, err)
		}
	}
	return nil
}

func (f File) write(root *os.Root, name string) (err error) {
	if err := root.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	if err := root.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if f.Link != "" {
		return root.Symlink(f.Link, name)
	}
	if f.From == "" {
		return root.WriteFile(name, []byte(f.Content), cmp.Or(f.Mode, 0o644))
	}
	from, err := os.Open(f.From)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, from.Close()) }()
	to, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, cmp.Or(f.Mode, 0o755))
	if err != nil {
		return err
	}
	_, err = io.Copy(to, from)
	return errors.Join(err, to.Close())
}

// onlySuite rejects machines whose package sources are not those of the suite.
func onlySuite() error {
	release, err := os.ReadFile("/etc/os-release")
	if err != nil {
		return err
	}
	if !slices.Contains(strings.Fields(string(release)), "VERSION_CODENAME="+Suite) {
		return fmt.Errorf("a root is made from the machine's own package sources, which must be those of Debian %s", Suite)
	}
	return nil
}

// packageSources are the machine's own package source files.
func packageSources() ([]string, error) {
	var files []string
	for _, pattern := range []string{"/etc/apt/sources.list", "/etc/apt/sources.list.d/*.list", "/etc/apt/sources.list.d/*.sources"} {
		found, err := filepath.Glob(pattern)
		if err != nil {
			return nil, err
		}
		for _, f := range found {
			if info, err := os.Stat(f); err == nil && info.Size() > 0 {
				files = append(files, f)
			}
		}
	}
	if len(files) == 0 {
		return nil, errors.New("find the machine's package sources: there are none in /etc/apt")
	}
	return files, nil
}

// Output runs a program and returns its standard output. The error has the end of its error output.
func Output(ctx context.Context, dir string, env []string, name string, args ...string) (string, error) {
	var out, said bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = dir, env
	cmd.Stdout, cmd.Stderr = &out, &said
	if err := cmd.Run(); err != nil {
		if errors.Is(err, exec.ErrNotFound) {
			return "", fmt.Errorf("%w; `go run ./integration/toolchain deps nspawn`, or `deps guest`, installs it", err)
		}
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		lines := strings.Split(strings.TrimSpace(said.String()+out.String()), "\n")
		return "", fmt.Errorf("%s %s: %w\n%s", name, strings.Join(args, " "), err, strings.Join(lines[max(0, len(lines)-20):], "\n"))
	}
	return out.String(), nil
}
