// Package options tests what docs/options.md describes, with a real kubelet and containerd, one
// node at a time. It needs root and many minutes: `make test-options` runs it.
package options

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/flight"
	"github.com/cleave-cri/cleave/lab/controlplane"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/namespaces"
	"github.com/cleave-cri/cleave/lab/need"
	labnode "github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/lab/scenarionode"
	"github.com/cleave-cri/cleave/lab/wait"
)

// cleaveEnv is the path of the static program under test. Without it the tests are skipped.
const cleaveEnv = "CLEAVE_OPTIONS"

func TestMain(m *testing.M) {
	scenarionode.Main()
	if os.Getenv(cleaveEnv) != "" {
		inside, status, err := namespaces.Reexec(func() error {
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

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// node is a node under test, with one filesystem called "node".
type node struct {
	*scenarionode.Node
	t *testing.T
}

// start makes the node of a scenario, and waits until cleave knows its kubelet.
func start(t *testing.T, o scenarionode.Options, text string) node {
	t.Helper()
	s, err := scenario.Parse(t.Name(), []byte("version: 1\nlasts: 1s\n"+text))
	check(t, err)
	check(t, scenarionode.Ready(s, &o))
	started, err := scenarionode.Start(t.Context(), need.Lab(t), s, o)
	check(t, err)
	n := node{started, t}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(n.Cleave.LogTail(25))
		}
		if err := errors.Join(n.Cleave.Stop(context.Background()), n.Close(context.Background())); err != nil {
			t.Log("left to the cleanup process:", err)
		}
	})
	busybox, err := image.Busybox(t.Context(), image.Config{})
	check(t, err)
	_, err = n.Registry.Push(t.Context(), labnode.BusyboxImage, busybox)
	check(t, err)
	check(t, n.API.EnsureNamespace(t.Context(), "default"))
	n.await("cleave knows the kubelet", 2*time.Minute, func() bool {
		s, err := n.Cleave.Status(t.Context())
		return err == nil && s.Kubelet.PID == n.KubeletPID() && (s.Reclaim == nil || s.Reclaim.LookedAt != nil && s.Reclaim.Problem == "")
	})
	return n
}

func (n node) await(what string, limit time.Duration, done func() bool) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), limit)
	defer cancel()
	wait.Eventually(ctx, n.t, what, func() error {
		if !done() {
			return fmt.Errorf("not within %s", limit)
		}
		return nil
	})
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
	check(n.t, err)
	n.await(name+" has started", 2*time.Minute, func() bool { return n.pod(name).Status.Phase != corev1.PodPending })
	return p
}

func (n node) pod(name string) *corev1.Pod {
	n.t.Helper()
	p, err := n.API.Pod(n.t.Context(), "default", name)
	check(n.t, err)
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
	out, err := exec.CommandContext(n.t.Context(), n.Cleave.Binary(), append(strings.Fields(command), "--config", n.Cleave.ConfigFile())...).CombinedOutput()
	for _, text := range texts {
		if !strings.Contains(string(out), text) {
			n.t.Errorf("cleave %s does not say %q (%v):\n%s", command, text, err, out)
		}
	}
	return string(out)
}

func (n node) available() (bytes, inodes int64) {
	n.t.Helper()
	var st syscall.Statfs_t
	check(n.t, syscall.Statfs(n.Disks["node"].Path(), &st))
	return int64(st.Bavail) * st.Bsize, int64(st.Ffree)
}

// leave takes all but some bytes of the disk, with the file that it returns.
func (n node) leave(bytes int64) string {
	n.t.Helper()
	f, err := os.CreateTemp(n.Disks["node"].Path(), "ballast")
	check(n.t, err)
	available, _ := n.available()
	check(n.t, errors.Join(syscall.Fallocate(int(f.Fd()), 0, 0, available-bytes), f.Close()))
	return f.Name()
}

func glob(t *testing.T, pattern string) []string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	check(t, err)
	return files
}

func (n node) records() string { return filepath.Join(n.Cleave.Config().StateDir, flight.FileName) }
