package cluster_test

import (
	"bufio"
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
)

// TestShortLivedPod has the plugin's pod run the commands that a verdict suggests, end a long search with what it has, and
// displace no pod on a node whose memory is all requested.
func TestShortLivedPod(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-first-answer runs it")
	}
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	ctx := t.Context()
	cleave, err := cluster.Cleave(ctx, t.TempDir())
	must(t, err)
	plugin := buildPlugin(t, cleave)
	b := newTestbed(t, "1.34", cleave, 1)
	node, err := b.Join(ctx, kubeadm.NodeOptions{Name: "packed", RootBytes: 4 << 30})
	must(t, err)
	n := pluginNode{diskNode{b, node, t, cleave}, plugin}
	must(t, create(ctx, b.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: n.Name}}))
	n.await("there is a service account", func() error {
		_, err := b.Client.CoreV1().ServiceAccounts(n.Name).Get(ctx, "default", metav1.GetOptions{})
		return err
	})
	object, err := b.Client.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{})
	must(t, err)
	run := func(name string, memory resource.Quantity, script string) {
		must(t, create(ctx, b.Client.CoreV1().Pods(n.Name), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
			NodeName: n.Name, HostNetwork: true, Containers: []corev1.Container{{
				Name: "main", Image: kubeadm.Busybox, Command: []string{"sh", "-c", script + idle},
				Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceMemory: memory}},
			}},
		}}))
		n.awaitPod(name, "runs", pod.runs)
	}
	allButOnePod := object.Status.Allocatable.Memory().DeepCopy()
	allButOnePod.Sub(resource.MustParse("192Mi"))
	run("files", allButOnePod, "mkdir /many; cd /many; seq 20000 | xargs touch; ")
	n.await("the kubelet lists its images", func() error {
		if got, err := b.Client.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{}); err != nil || len(got.Status.Images) == 0 {
			return errors.Join(err, errors.New("not yet"))
		}
		return nil
	})
	n.sh("mkdir -p '/srv/$(A)'; fallocate -l 20M '/srv/$(A)/backup'")

	n.asks("packed", `(?s)^exit status 0\n.*\nNo disk is short.*LOOK [^\n]*kubectl cleave on-node packed [^\n]*-- doctor\n`)
	n.asks("packed --limit 1ms", `(?s)^exit status 0\n.*Stopping after 1ms\.\n.*\nDISK .*not everything is measured yet`)
	for command, want := range map[string]string{
		"du /srv/$(A)": `20\.0Mi +1 +\S*backup`, "images": "busybox", "doctor": "runtime socket", "orphans": "No leftovers", "plan": "Nothing", "timeline": "No events",
	} {
		n.asks("on-node packed -- "+command, `(?s)^exit status [01]\n.*It changes nothing\.\n.*`+want)
	}
	n.interrupts("du packed/files --entries-per-second 200", `(?s)^exit status 1\n.*Measuring for \d+s\..*figures are lower bounds.*\nwritable layer of main +≥ `)
	n.asks("prune packed", `(?s)^exit status 0\n.*Nothing was`)

	run("last", resource.MustParse("1Mi"), "")
	n.asks("packed", `(?s)^exit status 1\nThis is only what the kubelet knows.*node packed has no room for it[^\n]*leave 191\.0Mi\. With --overcommit-memory`)
	n.asks("packed --overcommit-memory", `(?s)^exit status 0\n.*\nNo disk is short`)
	n.awaitPod("files", "still runs", pod.runs)
	n.awaitPod("last", "still runs", pod.runs)
}

// interrupts is [pluginNode.asks] with Ctrl-C at the first line of progress.
func (n pluginNode) interrupts(args, pattern string) {
	n.t.Helper()
	cmd := n.command(args)
	stdout, err := cmd.StdoutPipe()
	cmd.Stderr = cmd.Stdout
	must(n.t, errors.Join(err, cmd.Start()))
	var out strings.Builder
	for lines, sent := bufio.NewScanner(io.TeeReader(stdout, &out)), false; lines.Scan(); {
		if !sent && strings.HasPrefix(lines.Text(), "Measuring for") {
			must(n.t, cmd.Process.Signal(os.Interrupt))
			sent = true
		}
	}
	_ = cmd.Wait() //nolint:errcheck // the pattern judges it
	n.judge("kubectl cleave "+args, cmd.ProcessState.String()+"\n"+out.String(), pattern)
	n.awaitNoDebugPod()
}
