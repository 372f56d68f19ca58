// Package fleet tests the ways onto many nodes on a cluster of lab/kubeadm: the Helm chart, `kubectl
// cleave` and the offline install. `make test-fleet` runs it.
package fleet

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	realcluster "github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
)

const (
	fleetEnv = "CLEAVE_FLEET"
	// kubernetes is the oldest version that the chart has to work with.
	kubernetes = "1.34"
	// patience is far longer than any step should take on a busy machine.
	patience = 8 * time.Minute
	checkout = "../.."
)

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(m.Run())
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func requested(t *testing.T) *cleanup.Run {
	t.Helper()
	if os.Getenv(fleetEnv) == "" {
		t.Skip("boots nodes and needs Helm: `make test-fleet` runs it")
	}
	return need.Lab(t)
}

// await waits until try succeeds, and logs how long that took.
func await(t *testing.T, what string, try func() error) {
	t.Helper()
	awaitWithin(t, patience, what, try)
}

func awaitWithin(t *testing.T, limit time.Duration, what string, try func() error) {
	t.Helper()
	began := time.Now()
	for err := try(); err != nil; err = try() {
		if time.Since(began) > limit {
			t.Fatalf("%s: not within %s: %v", what, limit, err)
		}
		<-time.After(time.Second)
	}
	t.Logf("%s, after %s", what, time.Since(began).Round(time.Second))
}

// contains fails unless a text has all parts.
func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}

// shell runs programs of the host.
type shell struct {
	run *cleanup.Run
	// wrap, unless nil, changes a command before it runs.
	wrap func(command ...string) []string
}

// try runs a program, and returns all that it wrote.
func (s shell) try(t *testing.T, command ...string) (string, error) {
	t.Helper()
	args := command
	if s.wrap != nil {
		args = s.wrap(command...)
	}
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Env = append(s.run.Env(), "HELM_CACHE_HOME="+s.run.Dir())
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(command, " "), err, out)
	}
	return string(out), err
}

func (s shell) do(t *testing.T, command ...string) string {
	t.Helper()
	out, err := s.try(t, command...)
	check(t, err)
	return out
}

// cluster has the shell of its administrator.
type cluster struct {
	*kubeadm.Cluster
	shell

	programs kubeadm.Programs
}

// startCluster makes a cluster whose control plane has further disks.
func startCluster(t *testing.T, disks map[string]disk.Spec) *cluster {
	t.Helper()
	return startClusterWith(t, kubeadm.Options{Disks: disks})
}

func startClusterWith(t *testing.T, o kubeadm.Options) *cluster {
	t.Helper()
	t.Parallel() // such tests mostly wait
	run := requested(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	programs, err := realcluster.Programs(t.Context(), t.Output(), kubernetes)
	check(t, err)
	o.Programs, o.Progress = programs, t.Output()
	made, err := kubeadm.Init(t.Context(), run, o)
	check(t, err)
	t.Cleanup(func() { check(t, made.Registry.Close()) })
	_, err = made.Client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "cleave"}}, metav1.CreateOptions{})
	check(t, err)
	return &cluster{Cluster: made, shell: shell{run, made.Outside}, programs: programs}
}

// setAPIServer starts or stops the API server, a static pod, and waits until that shows.
func (c *cluster) setAPIServer(t *testing.T, on bool) {
	t.Helper()
	from, to := c.ControlPlane.Path("/etc/kubernetes/manifests/kube-apiserver.yaml"), c.ControlPlane.Path("/etc/kubernetes/kube-apiserver.yaml")
	if on {
		from, to = to, from
	}
	check(t, os.Rename(from, to))
	await(t, fmt.Sprint("the API server is on: ", on), func() error {
		running, err := c.ControlPlane.Run(t.Context(), "crictl", "ps", "--quiet", "--name", "kube-apiserver")
		switch {
		case err != nil:
			return err
		case on:
			return c.ready(t, kubeadm.ControlPlaneName)
		case running != "":
			return fmt.Errorf("its container is %s", running)
		}
		return nil
	})
}

// build builds a program of this checkout as it is shipped, at a path.
func build(t *testing.T, path, version, architecture string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-ldflags", "-s -w -X main.version="+version, "-o", path, checkout+"/cmd/"+filepath.Base(path))
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOARCH="+architecture)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", path, err, out)
	}
	return path
}

func (c *cluster) ready(t *testing.T, name string) error {
	t.Helper()
	n, err := c.Client.CoreV1().Nodes().Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	for _, condition := range n.Status.Conditions {
		if condition.Type == corev1.NodeReady && condition.Status == corev1.ConditionTrue {
			return nil
		}
	}
	return fmt.Errorf("node %s has the conditions %v", name, n.Status.Conditions)
}
