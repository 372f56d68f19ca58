// Package program builds cleave for the tests of a package: once, when the first test asks for it.
package program

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/flock"
	"github.com/cleave-cri/cleave/lab/node"
)

// Program is one build of cleave.
type Program struct {
	build  func(ctx context.Context, dir string) (string, error)
	folder *folder

	once sync.Once
	path string
	err  error
}

// New returns a program that is not built yet. build gets a folder and returns the program's path
// in it; programs of one package share the folder.
func New(build func(ctx context.Context, dir string) (string, error)) *Program {
	return &Program{build: build}
}

// Cleave returns this checkout's cleave as [Build] makes it.
func Cleave(race bool, tags ...string) *Program {
	return New(func(ctx context.Context, dir string) (string, error) { return Build(ctx, dir, race, tags...) })
}

// sharedEnv names a folder in which all test packages keep their builds of cleave. `make test` sets it.
const sharedEnv = "CLEAVE_TEST_PROGRAMS"

// Build builds cleave below dir, or in the shared folder if there is one, and returns its path. The
// go command does not link a program again that is up to date. Without race the program is static.
func Build(ctx context.Context, dir string, race bool, tags ...string) (string, error) {
	variant := "static"
	if race {
		variant = "race"
	}
	dir = filepath.Join(cmp.Or(os.Getenv(sharedEnv), dir), strings.Join(append([]string{variant}, tags...), "-"))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("build cleave: %w", err)
	}
	lock, err := flock.TakeFolder(ctx, dir, nil)
	if err != nil {
		return "", err
	}
	path, err := node.BuildCleave(ctx, dir, race, tags...)
	return path, errors.Join(err, lock.Close())
}

// Path builds the program if that has not been done, and returns its path.
func (p *Program) Path(t testing.TB) string {
	t.Helper()
	p.once.Do(func() {
		ctx := context.WithoutCancel(t.Context())
		dir, err := p.folder.path(ctx)
		if err != nil {
			p.err = err
			return
		}
		p.path, p.err = p.build(ctx, dir)
	})
	if p.err != nil {
		t.Fatal(p.err)
	}
	return p.path
}

// Run runs a package's tests, which may use these programs, and returns the status to exit with.
// TestMain calls it, after cleanup.Main.
func Run(m *testing.M, programs ...*Program) int {
	var shared folder
	for _, p := range programs {
		p.folder = &shared
	}
	status := m.Run()
	if shared.run == nil {
		return status
	}
	if err := shared.run.Close(context.Background()); err != nil { //nolint:forbidigo // TestMain has no context
		fmt.Fprintln(os.Stderr, err)
		return cmp.Or(status, 1)
	}
	return status
}

// folder holds the programs of a package, unless there is a shared one. It is a lab run, so it is removed
// however the tests end. It is made at its first use: test programs also run as stand-ins for others, such as the kubelet.
type folder struct {
	once sync.Once
	run  *cleanup.Run
	err  error
}

func (f *folder) path(ctx context.Context) (string, error) {
	if shared := os.Getenv(sharedEnv); shared != "" {
		return shared, os.MkdirAll(shared, 0o755)
	}
	f.once.Do(func() {
		var o cleanup.Options
		if user := os.Geteuid(); user != 0 { // the usual base may be root's
			o.Base = filepath.Join(os.TempDir(), fmt.Sprint(cleanup.BaseName, "-", user))
		}
		f.run, f.err = cleanup.StartRun(ctx, o)
	})
	if f.err != nil {
		return "", f.err
	}
	return f.run.Dir(), nil
}
