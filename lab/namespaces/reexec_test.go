package namespaces_test

import (
	"bufio"
	"context"
	"fmt"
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
)

// insideEnv makes this program move into its own namespaces, check that they are fit for a kubelet,
// and stay until its input ends.
const insideEnv = "CLEAVE_TEST_NAMESPACES"

func TestMain(m *testing.M) {
	cleanup.Main()
	if os.Getenv(insideEnv) == "" {
		os.Exit(m.Run())
	}
	inside, status, err := namespaces.Reexec(nil)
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
	groups, err := cgroupsNamed(sweep.ApartPrefix + "*")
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
	fmt.Println("ready")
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
// cgroups, so that both can have a kubelet, and leave no cgroups behind.
func TestProgramsHaveTheirOwnCgroups(t *testing.T) {
	t.Parallel()
	need.Root(t)
	var all []*exec.Cmd
	var ends []func() error
	for range 2 {
		cmd := exec.CommandContext(t.Context(), "/proc/self/exe")
		cmd.Env = append(os.Environ(), insideEnv+"=1")
		in, err := cmd.StdinPipe()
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
		if said, err := bufio.NewReader(out).ReadString('\n'); err != nil || said != "ready\n" {
			t.Fatalf("it says %q, %v", said, err)
		}
		all, ends = append(all, cmd), append(ends, in.Close)
	}
	for i, cmd := range all {
		if err := ends[i](); err != nil {
			t.Error(err)
		}
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
		left, err := cgroupsNamed(fmt.Sprint(sweep.ApartPrefix, cmd.Process.Pid))
		if err != nil || len(left) > 0 {
			t.Errorf("left are %s, %v", strings.Join(left, ", "), err)
		}
	}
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
	if said, err := cmd.Output(); err != nil || string(said) != "ready\n" {
		t.Errorf("it says %q, %v", said, err)
	}
	if diff := cmp.Diff(before, read()); diff != "" {
		t.Errorf("the machine's sysctls (-before +after):\n%s", diff)
	}
	if err := namespaces.SafeForKubelet(); err == nil {
		t.Error("the machine itself counts as safe for a kubelet")
	}
}
