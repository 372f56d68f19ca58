// Package fleet tests the ways onto many nodes on a real cluster: the Helm chart, `kubectl cleave`
// and the offline install. The control plane runs on this machine, in a network of its own, and the
// nodes are guests with systemd. `make test-fleet` runs it.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/controlplane"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/namespaces"
	"github.com/cleave-cri/cleave/lab/need"
)

const (
	fleetEnv = "CLEAVE_FLEET"
	// host is this machine's address in the nodes' network.
	host = "10.77.0.1"
	// patience is far longer than any step should take in a guest on a busy machine.
	patience = 12 * time.Minute
	checkout = "../.."
)

func TestMain(m *testing.M) {
	cleanup.Main()
	if os.Getenv(fleetEnv) != "" {
		inside, status, err := namespaces.Reexec(download)
		if err == nil && inside {
			err = exec.Command("sh", "-ec", "ip link add nodes type bridge; ip address add "+host+"/24 dev nodes; ip link set nodes up").Run() //nolint:noctx // before any test
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		if !inside {
			os.Exit(status)
		}
	}
	os.Exit(m.Run())
}

// download fetches what needs the machine's network.
func download() error {
	ctx := context.Background()
	run, err := cleanup.StartRun(ctx, cleanup.Options{})
	if err != nil {
		return err
	}
	_, err = guest.Root(ctx, run, os.Stderr)
	return errors.Join(err, downloadARM64(ctx, run), run.Close(ctx))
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
		t.Skip("needs guests and Helm: `make test-fleet` runs it")
	}
	return need.Lab(t)
}

// await waits until try succeeds, and logs how long that took.
func await(t *testing.T, what string, try func() error) {
	t.Helper()
	began := time.Now()
	for err := try(); err != nil; err = try() {
		if time.Since(began) > patience {
			t.Fatalf("%s: not within %s: %v", what, patience, err)
		}
		<-time.After(2 * time.Second)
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

type cluster struct {
	*controlplane.ControlPlane
	run        *cleanup.Run
	api        *kubernetes.Clientset
	kubeconfig string
}

func startCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{run: requested(t)}
	peers, err := bin.Get(t.Context(), t.Output(), "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
	check(t, err)
	c.ControlPlane, err = controlplane.Start(t.Context(), controlplane.Options{
		Dir: filepath.Join(c.run.Dir(), "plane"), Etcd: peers[0], APIServer: peers[1], Env: c.run.Env(), Restrict: true,
		Cluster: &controlplane.Cluster{Address: host, ControllerManager: peers[2], Scheduler: peers[3]},
	})
	check(t, err)
	t.Cleanup(func() { check(t, errors.Join(c.KillServer(context.Background()), c.Close(context.Background()))) })
	c.kubeconfig = filepath.Join(c.run.Dir(), "kubeconfig")
	check(t, c.WriteKubeconfig(c.kubeconfig))
	config, err := clientcmd.BuildConfigFromFlags("", c.kubeconfig)
	check(t, err)
	c.api, err = kubernetes.NewForConfig(config)
	check(t, err)
	_, err = c.api.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "cleave"}}, metav1.CreateOptions{})
	check(t, err)
	return c
}

// try runs a program of the cluster's administrator, and returns all that it wrote.
func (c *cluster) try(t *testing.T, command ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Env = append(c.run.Env(), "KUBECONFIG="+c.kubeconfig, "HELM_CACHE_HOME="+c.run.Dir())
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(command, " "), err, out)
	}
	return string(out), err
}

func (c *cluster) do(t *testing.T, command ...string) string {
	t.Helper()
	out, err := c.try(t, command...)
	check(t, err)
	return out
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
	n, err := c.api.CoreV1().Nodes().Get(t.Context(), name, metav1.GetOptions{})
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
