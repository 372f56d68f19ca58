package fleet

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// charted is a cluster with the files of releases, and an administrator who has helm, kubectl and the plugin.
type charted struct {
	*cluster
	releases, plugin string
	// before are the files of each node without cleave.
	before map[*node][]string
}

func (c *cluster) release(t *testing.T, versions ...string) charted {
	t.Helper()
	r := charted{cluster: c, releases: filepath.Join(c.run.Dir(), "releases"), before: map[*node][]string{}}
	r.plugin = build(t, filepath.Join(c.run.Dir(), "kubectl-cleave"), "test", runtime.GOARCH)
	for _, version := range versions {
		programs := filepath.Join(c.run.Dir(), version)
		build(t, filepath.Join(programs, "linux_"+runtime.GOARCH, "cleave"), version, runtime.GOARCH)
		shell{run: c.run}.do(t, "sh", "-ec", fmt.Sprintf("mkdir -p %[1]s; cd %s; go run ./packaging/release -version %s -programs %s -out %[1]s", r.releases, checkout, version, programs))
	}
	return r
}

// add gives nodes the releases' images, has them join, and notes their files.
func (r charted) add(t *testing.T, nodes ...*node) {
	t.Helper()
	images, err := filepath.Glob(r.releases + "/*_image.tar")
	check(t, err)
	for _, n := range nodes {
		for _, image := range images {
			check(t, n.Put(rootfs.Files{"/image.tar": {From: image}}))
			n.sh(t, "ctr -n k8s.io images import --base-name="+repository+" /image.tar")
		}
		if n.Name != kubeadm.ControlPlaneName {
			n.join(t)
		}
		r.before[n] = n.files(t)
	}
}

func (r charted) unchanged(t *testing.T, n *node) {
	t.Helper()
	if diff := cmp.Diff(r.before[n], n.files(t)); diff != "" {
		t.Errorf("the files of %s (-before +now):\n%s", n.Name, diff)
	}
}

// helm runs a command of helm that takes a release and a chart.
func (r charted) helm(t *testing.T, command, version, set string) string {
	t.Helper()
	out, err := r.tryHelm(t, command, version, set)
	check(t, err)
	return out
}

func (r charted) tryHelm(t *testing.T, command, version, set string) (string, error) {
	t.Helper()
	return r.try(t, append(strings.Fields("helm "+command), "cleave", r.releases+"/cleave-"+version+".tgz", "-n", "cleave",
		"--set", "image.repository="+repository+",image.pullPolicy=Never,"+set)...)
}

func (r charted) tryKubectl(t *testing.T, args string) (string, error) {
	t.Helper()
	return r.try(t, append([]string{r.programs.Kubectl}, strings.Fields(args)...)...)
}

func (r charted) kubectl(t *testing.T, args string) string {
	t.Helper()
	out, err := r.tryKubectl(t, args)
	check(t, err)
	return out
}

func (r charted) apply(t *testing.T, manifest string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "manifest.yaml")
	check(t, os.WriteFile(file, []byte(manifest), 0o600))
	r.kubectl(t, "apply -f "+file)
}

// rolledOut waits until kubectl reports success. It gives up as soon as a node has failed.
func (r charted) rolledOut(t *testing.T) {
	t.Helper()
	await(t, "the roll-out has ended", func() error {
		_, err := r.tryKubectl(t, "rollout status -n cleave daemonset/cleave --timeout=5s")
		if err != nil {
			said, _ := r.try(t, r.plugin, "rollout") //nolint:errcheck // the API server may be restarting
			if err = errors.Join(err, errors.New(said)); strings.Contains(said, "roll-out is stopped") {
				t.Fatal(said)
			}
		}
		return err
	})
}

// says waits until the plugin prints a text.
func (r charted) says(t *testing.T, text string, args ...string) (out string) {
	t.Helper()
	await(t, fmt.Sprintf("kubectl cleave %s says %q", strings.Join(args, " "), text), func() (err error) {
		if out, err = r.try(t, append([]string{r.plugin}, args...)...); err == nil && !strings.Contains(out, text) {
			err = errors.New(out)
		}
		return err
	})
	return out
}

// pod is the chart's pod on a node; empty if there is none.
func (r charted) pod(t *testing.T, n *node) corev1.Pod {
	t.Helper()
	list, err := r.Client.CoreV1().Pods("cleave").List(t.Context(), metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=cleave", FieldSelector: "spec.nodeName=" + n.Name})
	check(t, err)
	if len(list.Items) == 0 {
		return corev1.Pod{}
	}
	return list.Items[0]
}

// scrapes waits until the metrics of the chart's pod on a node have all parts.
func (r charted) scrapes(t *testing.T, n *node, parts ...string) {
	t.Helper()
	await(t, fmt.Sprintf("the metrics of %s have %s", n.Name, parts), func() error {
		p := r.pod(t, n)
		if p.Status.PodIP == "" || p.DeletionTimestamp != nil {
			return fmt.Errorf("its pod has the status %+v", p.Status)
		}
		_, metrics := n.fetch(t, "http://"+p.Status.PodIP+":9753/metrics")
		if slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(metrics, part) }) {
			return errors.New(metrics)
		}
		return nil
	})
}

// view runs `kubectl cleave view` until the end of the test, and returns its link.
func (r charted) view(t *testing.T, n *node) string {
	t.Helper()
	// In the node's network, from where the pods can be reached, too.
	args := n.Net.Args(r.plugin, "view", n.Name, "--kubeconfig", r.ControlPlane.Path("/etc/kubernetes/admin.conf"))
	view := exec.CommandContext(t.Context(), args[0], args[1:]...)
	view.Env = append(r.run.Env(), "NO_PROXY=*")
	said, err := view.StdoutPipe()
	check(t, errors.Join(err, view.Start()))
	t.Cleanup(func() { _ = view.Wait() }) //nolint:errcheck // it is killed
	link := ""
	for lines := bufio.NewScanner(said); !strings.HasPrefix(link, "http") && lines.Scan(); {
		link = strings.TrimSpace(lines.Text())
	}
	return link
}

// part runs a step that the later ones build on.
func part(t *testing.T, name string, f func(t *testing.T)) {
	t.Helper()
	if !t.Run(name, f) {
		t.FailNow()
	}
}
