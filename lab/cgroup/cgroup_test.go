package cgroup_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/need"
)

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(m.Run())
}

func TestMachinesThatAreRefused(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name        string
		hierarchies []cgroup.Hierarchy
		refused     string
	}{
		{"version 1", []cgroup.Hierarchy{cgroup.V1("/", "cpu", "cpuacct"), cgroup.V1("/", "memory"), cgroup.V1("/", "pids")}, ""},
		{"a container's part of version 1", []cgroup.Hierarchy{cgroup.V1("/docker/1", "cpu", "memory", "pids")}, ""},
		{"nothing mounted", nil, "none are mounted"},
		{"no memory", []cgroup.Hierarchy{cgroup.V1("/", "cpu"), cgroup.V1("/", "pids")}, "lacks the controllers memory:"},
		{"the mount of another namespace", []cgroup.Hierarchy{cgroup.V1("/../..", "cpu", "memory", "pids")}, "mount it again"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			said := ""
			if err := cgroup.Check(tc.hierarchies); err != nil {
				said = err.Error()
			}
			if (said == "") != (tc.refused == "") || !strings.Contains(said, tc.refused) || strings.Contains(said, "\n") {
				t.Errorf("got %q, want one line with %q", said, tc.refused)
			}
		})
	}
}

func TestFolderOfACgroup(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, root, path, want string }{
		{"on a host", "/", "/user.slice", "/user.slice"},
		{"a container's own", "/docker/1", "/docker/1", ""},
		{"below a container's own", "/docker/1", "/docker/1/shell", "/shell"},
		{"one with a longer name", "/docker/1", "/docker/12", "/docker/12"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			h := cgroup.V1(tc.root, "memory")
			if got := h.FolderOf(tc.path); got != h.Mountpoint+tc.want {
				t.Errorf("got %s, want %s", got, h.Mountpoint+tc.want)
			}
		})
	}
}

// rootState is what the lab may change in a container's root cgroup.
type rootState struct{ Processes, PassedOn, Children []string }

func stateOf(t *testing.T, root string) rootState {
	t.Helper()
	words := func(file string) []string {
		text, err := os.ReadFile(filepath.Join(root, file))
		must(t, err)
		return strings.Fields(string(text))
	}
	return rootState{words("cgroup.procs"), words("cgroup.subtree_control"), cgroup.Children(root)}
}

// containerRoot returns a cgroup of version 2 with a process, as a container's root is. Beside version 1
// it has no controllers: `make test-fresh-machine` runs these tests where it has.
func containerRoot(t *testing.T) string {
	t.Helper()
	run := need.Lab(t)
	all, err := cgroup.Hierarchies()
	must(t, err)
	i := slices.IndexFunc(all, func(h cgroup.Hierarchy) bool { return h.FSType == "cgroup2" })
	if i < 0 {
		t.Skip("this machine has only cgroup v1")
	}
	root := filepath.Join(all[i].Mountpoint, run.Cgroup(), "container")
	must(t, all[i].Make(root))
	shell := exec.CommandContext(t.Context(), "sleep", "9999")
	must(t, shell.Start())
	t.Cleanup(func() { _ = shell.Wait() }) //nolint:errcheck // it is killed with the test's context
	must(t, cgroup.Enter(root, shell.Process.Pid))
	if got := stateOf(t, root).Processes; !slices.Equal(got, []string{strconv.Itoa(shell.Process.Pid)}) {
		t.Fatalf("the root has the processes %v", got)
	}
	return root
}

func TestAContainersRootIsGivenBack(t *testing.T) {
	t.Parallel()
	root := containerRoot(t)
	before := stateOf(t, root)
	for range 2 {
		must(t, cgroup.OpenRoot(t.Context(), root))
	}
	if opened := stateOf(t, root); len(opened.Processes) > 0 || !cgroup.Populated(root) {
		t.Errorf("its process is not in a cgroup below: %+v", opened)
	}
	must(t, cgroup.CloseRoot(t.Context(), root))
	if diff := cmp.Diff(before, stateOf(t, root)); diff != "" {
		t.Errorf("-before +after:\n%s", diff)
	}
}

func TestAContainersRootStaysOpenForAnotherCgroup(t *testing.T) {
	t.Parallel()
	root := containerRoot(t)
	must(t, cgroup.OpenRoot(t.Context(), root), os.Mkdir(filepath.Join(root, "other"), 0o755))
	opened := stateOf(t, root)
	must(t, cgroup.CloseRoot(t.Context(), root))
	if diff := cmp.Diff(opened, stateOf(t, root)); diff != "" {
		t.Errorf("-before +after:\n%s", diff)
	}
}

func TestOnlyTheLabsDefaultParentIsRemoved(t *testing.T) {
	t.Parallel()
	for name, machineHasOne := range map[string]bool{"the lab's": false, "the machine's": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run := need.Lab(t)
			all, err := cgroup.Hierarchies()
			must(t, err)
			for _, h := range all {
				h.Mountpoint = filepath.Join(h.Mountpoint, run.Cgroup())
				parent := filepath.Join(h.Mountpoint, "k8s.io")
				if machineHasOne {
					must(t, h.Make(parent))
				}
				must(t, cgroup.MakeDefaultParent(h))
				cgroup.RemoveDefaultParent(h)
				if _, err := os.Stat(parent); (err == nil) != machineHasOne {
					t.Errorf("%s afterwards: %v", parent, err)
				}
			}
		})
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
