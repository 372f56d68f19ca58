package bin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/lab/cachedir"
	"github.com/cleave-cri/cleave/lab/flock"
)

// Releases are the versions of cleave that nodes can be upgraded from and downgraded to, oldest
// first, as commits of this repository. A new release gets a row here, and each upgrade test runs
// for it.
func Releases() []string {
	return []string{
		"af5211d",
		"2ed99e8",
		"bef757a6",
		"adbd1ce5",
		"755502f6", // 0.1.0
	}
}

// ErrNoHistory says that the checkout lacks the commit of a release, because it is a shallow clone,
// or no clone.
var ErrNoHistory = errors.New("the checkout has no history")

// Sources unpacks the files of a release into a folder that exists.
func Sources(ctx context.Context, commit, dir string) error {
	root, err := checkout()
	if err != nil {
		return err
	}
	if out, err := exec.CommandContext(ctx, "git", "-C", root, "cat-file", "-e", commit+"^{commit}").CombinedOutput(); err != nil {
		return fmt.Errorf("find release %s: %w: git says %w: %s", commit, ErrNoHistory, err, bytes.TrimSpace(out))
	}
	archive := filepath.Join(dir, "sources.tar")
	for _, command := range [][]string{{"git", "-C", root, "archive", "-o", archive, commit}, {"tar", "-xf", archive, "-C", dir}} {
		if out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("take release %s from the history: %w: %s", commit, err, bytes.TrimSpace(out))
		}
	}
	return nil
}

// Release returns the program of a release, built from its own sources. Like the other binaries it
// is built once, outside of the checkout.
func Release(ctx context.Context, progress io.Writer, commit string) (_ string, err error) {
	cache, err := cachedir.For("toolchain")
	if err != nil {
		return "", err
	}
	dir := filepath.Join(cache, strings.Join([]string{"cleave", commit, runtime.Version(), runtime.GOARCH}, "-"))
	wanted := []binary{{name: "cleave"}}
	program := filepath.Join(dir, "cleave")
	if len(missing(dir, wanted)) == 0 {
		return program, nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("make the cache folder for release %s: %w", commit, err)
	}
	lock, err := flock.Take(ctx, dir+".lock", func() {
		fmt.Fprintf(progress, "toolchain: waiting for another process that builds release %s\n", commit)
	})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if len(missing(dir, wanted)) == 0 {
		return program, nil
	}
	sources, err := os.MkdirTemp(dir, "build-")
	if err != nil {
		return "", fmt.Errorf("make a folder to build release %s in: %w", commit, err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(sources)) }() //nolint:forbidigo // a folder made above, with our own sources in it
	if err := Sources(ctx, commit, sources); err != nil {
		return "", err
	}
	say := announce(progress, group{}, commit, []binary{{name: "cleave", cold: time.Minute}})
	// In a folder of its own, so that a half-written file is never mistaken for the program.
	built := filepath.Join(sources, "built")
	if err := goTool(ctx, sources, say, nil, append(append([]string{"build"}, buildArgs(built, []string{"-X main.version=" + commit})...), "./cmd/cleave")); err != nil {
		return "", err
	}
	if err := os.Rename(built, program); err != nil {
		return "", fmt.Errorf("keep release %s in the cache: %w", commit, err)
	}
	say("built")
	return program, nil
}
