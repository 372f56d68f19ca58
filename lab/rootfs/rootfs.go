// Package rootfs makes the root filesystem of a small Debian as a folder, with mmdebstrap, and puts
// files into such a folder. The machine may run another release or distribution.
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

// A Release of Debian, by its code name.
type Release string

const (
	// Debian12 has a systemd that boots on cgroup v1 as well as on v2, as a machine on the host's
	// kernel has to.
	Debian12 Release = "bookworm"
	// Debian13 has only cgroup v2.
	Debian13 Release = "trixie"
)

const (
	// debHooks is where mmdebstrap's package keeps its hooks.
	debHooks = "/usr/share/mmdebstrap/hooks/merged-usr"
	// Keyring has the keys of Debian's archive. Only on Debian does apt trust them by itself.
	Keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
)

// A Recipe says what a root consists of.
type Recipe struct {
	Release Release
	// Packages are installed in addition to the essential ones.
	Packages []string
	// Script is run by sh in the root after that. It can use apt, if that is among Packages.
	Script string
	// Files are added last.
	Files Files
}

// Files are files by their absolute path in a root.
type Files map[string]File

// File is a symlink to Link, or a copy of the machine's file From, or else a file with Content.
type File struct {
	Link, From, Content string
	// Mode are the permissions; 0 means 0755 for a copy and 0644 for Content.
	Mode fs.FileMode
}

// Make makes the root in the new folder tree. env is the environment of mmdebstrap, which unpacks
// in its TMPDIR.
func (r Recipe) Make(ctx context.Context, tree string, env []string) error {
	args := slices.Concat(r.strapArgs(), []string{string(r.Release), tree}, ownMirror(ctx))
	env = append(slices.Clone(env), scriptEnv+"="+r.Script)
	if _, err := Output(ctx, filepath.Dir(tree), env, "mmdebstrap", args...); err != nil {
		return err
	}
	return r.Files.Write(tree)
}

// Key is a short hash of the recipe and of more: a name for the cache.
func (r Recipe) Key(more ...string) string {
	h := sha256.New()
	fmt.Fprintf(h, "%q %#v %q", r.strapArgs(), r, more) // fmt sorts maps
	return hex.EncodeToString(h.Sum(nil))[:16]
}

// scriptEnv passes a recipe's script to mmdebstrap's hook.
const scriptEnv = "CLEAVE_ROOTFS_SCRIPT"

func (r Recipe) strapArgs() []string {
	args := []string{"--quiet", "--mode=root", "--variant=essential", "--keyring=" + Keyring, "--include=" + strings.Join(r.Packages, ",")}
	if r.Release == Debian12 {
		// These replace usrmerge, which would need perl.
		args = append(args, "--hook-dir="+debHooks, "--include=usr-is-merged")
	}
	for _, dir := range []string{"man", "doc", "locale", "info", "i18n", "zoneinfo"} {
		args = append(args, "--dpkgopt=path-exclude=/usr/share/"+dir+"/*")
	}
	return append(args, `--customize-hook=chroot "$1" sh -ec "$`+scriptEnv+`"`)
}

// ownMirror returns the mirror of Debian that this machine installs from. It returns none if the
// machine has no package lists of Debian; mmdebstrap then takes Debian's default mirror.
func ownMirror(ctx context.Context) []string {
	listed, err := Output(ctx, "", nil, "apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian")
	mirrors := strings.Fields(listed)
	if err != nil || len(mirrors) == 0 {
		return nil
	}
	return mirrors[:1]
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
