package namespaces_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/namespaces"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/sweep"
	"github.com/cleave-cri/cleave/lab/wait"
)

// insideEnv makes this program move into its own namespaces, check that they are fit for a kubelet,
// and stay until its input ends.
const insideEnv = "CLEAVE_TEST_NAMESPACES"

// runEnv tells the program inside the ID of the run that has started it.
const runEnv = "CLEAVE_TEST_RUN"

func TestMain(m *testing.M) {
	cleanup.Main()
	if os.Getenv(insideEnv) == "" {
		os.Exit(m.Run())
	}
	inside, status, err := namespaces.Reexec(func(dir string) error { return os.Setenv(runEnv, filepath.Base(dir)) })
	if inside && err == nil {
		err = stay()
	}
	if err != nil {
		fmt.Println(err)
		status = 1
	}
	os.Exit(status)
}

func stay() error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	alone, err := namespaces.ReserveForKubelet(ctx, func() {})
	if err != nil {
		return err
	}
	defer alone.Close() //nolint:errcheck // it goes with this process
	groups, err := cgroupsNamed("*" + sweep.ApartSuffix)
	if err != nil || len(groups) > 0 {
		return fmt.Errorf("it sees cgroups of others: %v, %w", groups, err)
	}
	if err := namespaces.SafeForKubelet(); err != nil {
		return err
	}
	for path, want := range namespaces.KubeletSysctls() {
		if got, err := os.ReadFile(path); err != nil || strings.TrimSpace(string(got)) != want {
			return fmt.Errorf("a kubelet would write %s, which has %q: %w", path, got, err)
		}
	}
	fmt.Println("ready", os.Getenv(runEnv))
	_, _ = bufio.NewReader(os.Stdin).ReadString('\n') //nolint:errcheck // only its end matters
	return nil
}

// cgroupsNamed returns the cgroups that match a pattern, below each root and below this process's own.
func cgroupsNamed(pattern string) (found []string, _ error) {
	hierarchies, err := cgroup.Hierarchies()
	if err != nil {
		return nil, err
	}
	for _, h := range hierarchies {
		own, err := h.Own()
		if err != nil {
			return nil, err
		}
		for _, parent := range []string{h.Mountpoint, own} {
			matches, err := filepath.Glob(filepath.Join(parent, pattern))
			if err != nil {
				return nil, err
			}
			found = append(found, matches...)
		}
	}
	return found, nil
}

// TestProgramsHaveTheirOwnCgroups: two programs in their own namespaces don't see each other's
// cgroups, so that both can have a kubelet. They leave no cgroups behind, also if they are killed.
func TestProgramsHaveTheirOwnCgroups(t *testing.T) {
	t.Parallel()
	need.Root(t)
	ending, endingInput, endingRun := startInside(t)
	killed, _, killedRun := startInside(t)
	gone := func(run string) error {
		left, err := cgroupsNamed(cgroup.Prefix + run + "*")
		if len(left) > 0 {
			return fmt.Errorf("left are %s", strings.Join(left, ", "))
		}
		return err
	}
	if err := errors.Join(endingInput.Close(), ending.Wait(), gone(endingRun)); err != nil {
		t.Error(err)
	}
	if gone(killedRun) == nil {
		t.Error("the end of one program has removed the cgroups of the other")
	}
	if err := killed.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = killed.Wait() //nolint:errcheck // killed: its status says nothing
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	wait.Eventually(ctx, t, "the cgroups of the killed program are gone", func() error { return gone(killedRun) })
}

// startInside starts a program that stays in its own namespaces until input is closed.
func startInside(t *testing.T) (cmd *exec.Cmd, input io.Closer, run string) {
	t.Helper()
	cmd = exec.CommandContext(t.Context(), "/proc/self/exe")
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	said, err := bufio.NewReader(out).ReadString('\n')
	run, ready := strings.CutPrefix(strings.TrimSpace(said), "ready ")
	if err != nil || !ready {
		t.Fatalf("it says %q, %v", said, err)
	}
	return cmd, input, run
}

// TestSysctlsAreCoveredOnlyInside: a program in its own namespaces finds the values that a kubelet
// wants, while the machine keeps its own and is refused for a kubelet.
func TestSysctlsAreCoveredOnlyInside(t *testing.T) {
	t.Parallel()
	need.Root(t)
	read := func() map[string]string {
		values := map[string]string{}
		for path := range namespaces.KubeletSysctls() {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			values[path] = string(text)
		}
		return values
	}
	before := read()
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe")
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	if said, err := cmd.Output(); err != nil || !strings.HasPrefix(string(said), "ready ") {
		t.Errorf("it says %q, %v", said, err)
	}
	if diff := cmp.Diff(before, read()); diff != "" {
		t.Errorf("the machine's sysctls (-before +after):\n%s", diff)
	}
	if err := namespaces.SafeForKubelet(); err == nil {
		t.Error("the machine itself counts as safe for a kubelet")
	}
}
