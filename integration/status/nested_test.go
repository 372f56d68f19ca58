package status

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

// TestNestedContainers: what a container inside a container writes and holds is its pod's, though it has left the pod's
// cgroup, and shares one with that of another pod. A service of the host that enters the pod's PID namespace stays the
// host's. The answer is the same from a cgroup namespace, as in `kubectl debug node`.
func TestNestedContainers(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, oneDisk)
	pid := n.startNested(t, "dind", runtimeapi.NamespaceMode_CONTAINER, 40)
	n.startNested(t, "sharing", runtimeapi.NamespaceMode_POD, 30)
	gone := filepath.Join(n.paths[hostData], "gone")
	n.service(t, "debug.service", fmt.Sprintf("exec nsenter -p -t %s sh -c 'exec 3<>%[2]s; fallocate -l 20M %[2]s; rm %[2]s; touch %[2]s.ready; sleep 1000; :'", pid, gone))
	awaitFile(t, gone+".ready")

	check := func(s view.Status) (err error) {
		for _, want := range []struct {
			name, class string
			least, most uint64
		}{
			{"dind", nodestate.ClassOpen, 40, 40}, {"dind", nodestate.ClassHostPath, 8, 30},
			{"sharing", nodestate.ClassOpen, 30, 30}, {"sharing", nodestate.ClassHostPath, 8, 30},
			{"debug.service", nodestate.ClassHostOpen, 20, 20},
		} {
			fits := func(p nodestate.HeldPart) bool {
				return p.Class == want.class && p.Bytes>>20 >= want.least && p.Bytes>>20 <= want.most
			}
			if !slices.ContainsFunc(s.Holders, func(h nodestate.Holder) bool { return h.Name == want.name && slices.ContainsFunc(h.Parts, fits) }) {
				err = errors.Join(err, fmt.Errorf("want %+v MiB", want))
			}
		}
		return err
	}
	if s, err := n.until(t, findLimit, check); err != nil {
		t.Errorf("the daemon: %v\n%+v", err, s.Holders)
	}
	cmd := n.alone(t, "status", "--output", "json")
	cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-ec", n.enter(t, "pods/debug", "$$") + `exec unshare -C "$@"`, "sh"}, cmd.Args...)
	out, err := cmd.Output()
	var s view.Status
	testnode.Must(t, err, json.Unmarshal(out, &s))
	if err := check(s); err != nil {
		t.Errorf("in a cgroup namespace: %v\n%+v", err, s.Holders)
	}
	n.saysAlone(t, "du sharing", works, `30\.0Mi +\S*/gone `)
}

// startNested starts a pod whose nested container holds a deleted file of its own layer, and appends to a hostPath. It
// returns that container's process.
func (n *laidOut) startNested(t *testing.T, name string, pids runtimeapi.NamespaceMode, deletedMiB int) string {
	t.Helper()
	spec := n.PodSpec(name)
	spec.Namespace, spec.UID = "shop", name+"-0123"
	scratch, data := n.volumeOf(name, "kubernetes.io~empty-dir", "scratch"), filepath.Join(n.paths[hostData], name)
	testnode.Must(t, os.MkdirAll(scratch, 0o755), os.MkdirAll(data, 0o755))
	p, err := n.Client.Run(t.Context(), spec)
	testnode.Must(t, err)
	script := pod.Nested("read pid rest </node/self/stat; echo -n $pid >/scratch/pid; touch /scratch/ready; "+when("moved")+":",
		fmt.Sprintf("exec 3<>/gone; fallocate -l %dM /gone; rm /gone; fallocate -l 8M /data/log; while usleep 100000; do printf %%8192s >>/data/log; done", deletedMiB))
	_, err = p.Start(t.Context(), pod.ContainerSpec{
		Name: "app", Image: node.BusyboxImage, Command: []string{"/bin/sh", "-c", script},
		Mounts: []*runtimeapi.Mount{{HostPath: scratch, ContainerPath: "/scratch"}, {HostPath: data, ContainerPath: "/data"}, {HostPath: "/proc", ContainerPath: "/node", Readonly: true}},
		Edit: func(c *runtimeapi.ContainerConfig) {
			security := c.GetLinux().GetSecurityContext()
			security.NamespaceOptions.Pid, security.Capabilities = pids, &runtimeapi.Capability{AddCapabilities: []string{"SYS_ADMIN"}}
			security.Apparmor = &runtimeapi.SecurityProfile{ProfileType: runtimeapi.SecurityProfile_Unconfined}
		},
	})
	testnode.Must(t, err)
	n.awaitReady(t, name)
	pid, err := os.ReadFile(filepath.Join(scratch, "pid"))
	testnode.Must(t, err)
	testnode.Must(t, exec.CommandContext(t.Context(), "sh", "-ec", n.enter(t, "docker/"+strings.Repeat("d", 64), string(pid))).Run())
	testnode.Must(t, os.WriteFile(filepath.Join(scratch, "moved"), nil, 0o600))
	awaitFile(t, filepath.Join(data, "log"))
	return string(pid)
}

// enter is a script that moves a process to a cgroup of the test, in each hierarchy that takes it without settings.
func (n *laidOut) enter(t *testing.T, name, pid string) (script string) {
	t.Helper()
	all, err := cgroup.Hierarchies()
	testnode.Must(t, err)
	for _, h := range all {
		if filepath.Base(h.Mountpoint) != "cpuset" {
			script += fmt.Sprintf("mkdir -p %s; echo %s >%[1]s/cgroup.procs; ", filepath.Join(h.Mountpoint, n.Run.Cgroup(), name), pid)
		}
	}
	return script
}
