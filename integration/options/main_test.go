// Package options tests what docs/options.md describes, with a real kubelet and containerd, one
// node at a time. It needs root and many minutes: `make test-options` runs it.
package options

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/lab/controlplane"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/namespaces"
	labnode "github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/scenarionode"
)

// cleaveEnv is the path of the static program under test. Without it the tests are skipped.
const cleaveEnv = "CLEAVE_OPTIONS"

func TestMain(m *testing.M) {
	scenarionode.Main()
	if os.Getenv(cleaveEnv) != "" {
		inside, status, err := namespaces.Reexec(func(string) error {
			peers, err := bin.Get(context.Background(), os.Stderr, "containerd", "kubelet", "apiserver", "etcd")
			for _, p := range peers {
				err = errors.Join(err, os.Setenv("PATH", filepath.Dir(p)+":"+os.Getenv("PATH")))
			}
			return err
		})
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

func options(t *testing.T) scenarionode.Options {
	t.Helper()
	if os.Getenv(cleaveEnv) == "" {
		t.Skip("make test-options runs it")
	}
	return scenarionode.Options{Kubelet: true, Programs: scenarionode.Programs{Cleave: os.Getenv(cleaveEnv)}}
}

// node is a node under test, with one filesystem called "node".
type node struct {
	*scenarionode.Node
	t *testing.T
}

// start makes the node of a scenario, and waits until cleave knows its kubelet.
func start(t *testing.T, o scenarionode.Options, text string) node {
	t.Helper()
	n := node{testnode.StartScenario(t, o, "version: 1\nlasts: 1s\n"+text), t}
	busybox, err := image.Busybox(t.Context(), image.Config{})
	testnode.Must(t, err)
	_, err = n.Registry.Push(t.Context(), labnode.BusyboxImage, busybox)
	testnode.Must(t, err)
	testnode.Must(t, n.API.EnsureNamespace(t.Context(), "default"))
	testnode.AwaitTrue(n.t, "cleave knows the kubelet", 2*time.Minute, func() bool {
		s, err := n.Cleave.Status(t.Context())
		return err == nil && s.Kubelet.PID == n.KubeletPID() && (s.Reclaim == nil || s.Reclaim.LookedAt != nil && s.Reclaim.Problem == "")
	})
	return n
}

// podOf is a pod whose container "app" runs a script.
func podOf(name, script string, change ...func(*corev1.PodSpec)) *corev1.Pod {
	p := &corev1.Pod{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}, ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"},
		Spec: corev1.PodSpec{
			NodeName: controlplane.NodeName, HostNetwork: true, Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
			Containers: []corev1.Container{{Name: "app", Image: labnode.BusyboxImage, Command: []string{"sh", "-c", script}}},
		},
	}
	for _, f := range change {
		f(&p.Spec)
	}
	return p
}

// run starts [podOf] its arguments, and waits until that has started.
func (n node) run(name, script string, change ...func(*corev1.PodSpec)) *corev1.Pod {
	n.t.Helper()
	p, err := n.API.Create(n.t.Context(), podOf(name, script, change...))
	testnode.Must(n.t, err)
	testnode.AwaitTrue(n.t, name+" has started", 2*time.Minute, func() bool { return n.pod(name).Status.Phase != corev1.PodPending })
	return p
}

func (n node) pod(name string) *corev1.Pod {
	n.t.Helper()
	p, err := n.API.Pod(n.t.Context(), "default", name)
	testnode.Must(n.t, err)
	return p
}

// survives fails if a pod is evicted up to the kubelet's next pass.
func (n node) survives(name string) {
	n.t.Helper()
	<-time.After(15 * time.Second)
	if p := n.pod(name); p.DeletionTimestamp != nil || p.Status.Phase != corev1.PodRunning {
		n.t.Errorf("%s was evicted: %+v", name, p.Status)
	}
}

// says runs a command of cleave, and fails unless its output has all texts.
func (n node) says(command string, texts ...string) string {
	n.t.Helper()
	out, err := testnode.Command(n.t.Context(), n.Cleave, strings.Fields(command)...).CombinedOutput()
	for _, text := range texts {
		if !strings.Contains(string(out), text) {
			n.t.Errorf("cleave %s does not say %q (%v):\n%s", command, text, err, out)
		}
	}
	return string(out)
}

func (n node) available() (bytes, inodes int64) {
	n.t.Helper()
	s := testnode.SpaceOf(n.t, n.Disks["node"].Path())
	return s.AvailableBytes, s.FreeInodes
}

// leave takes all but some bytes of the disk, with the file that it returns.
func (n node) leave(bytes int64) string {
	n.t.Helper()
	f, err := os.CreateTemp(n.Disks["node"].Path(), "ballast")
	testnode.Must(n.t, err)
	testnode.Must(n.t, f.Close())
	testnode.Leave(n.t, f.Name(), bytes)
	return f.Name()
}

func glob(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	testnode.Must(t, err)
	return files
}

func (n node) records() string { return filepath.Join(n.Cleave.Config().StateDir, flight.FileName) }
