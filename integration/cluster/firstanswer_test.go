package cluster_test

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// TestFirstAnswer asks about a full node of a cluster in which nothing of cleave is installed: with `kubectl cleave`, and on
// the node while containerd, the kubelet and /etc fail. The plugin also prunes the node, and does so again once cleave is installed.
func TestFirstAnswer(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-first-answer runs it")
	}
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip", "script")
	ctx, dir := t.Context(), t.TempDir()
	cleave, err := cluster.Cleave(ctx, dir)
	must(t, err)
	plugin := buildPlugin(t, cleave)
	b := newTestbed(t, "1.34", cleave, 1)
	node, err := b.Join(ctx, kubeadm.NodeOptions{Name: "full", RootBytes: 2 << 30, RootMkfsArgs: []string{"-m", "5"}}) // ext4's usual reserve for root
	must(t, err)
	n := pluginNode{diskNode{b, node, t, cleave}, plugin}
	must(t, create(ctx, b.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: n.Name, Labels: map[string]string{"pod-security.kubernetes.io/enforce": "privileged"}}}))
	n.await("there is a service account", func() error {
		_, err := b.Client.CoreV1().ServiceAccounts(n.Name).Get(ctx, "default", metav1.GetOptions{})
		return err
	})
	// The kubelet evicts no critical pod, so the disk stays full.
	must(t, n.Put(rootfs.Files{"/opt/cleave": {From: cleave}}))
	must(t, create(ctx, b.Client.CoreV1().Pods(n.Name), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "thumbs"}, Spec: corev1.PodSpec{
		NodeName: n.Name, HostNetwork: true, PriorityClassName: "system-node-critical", Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		Containers: []corev1.Container{{Name: "main", Image: kubeadm.Busybox, Command: []string{"sh", "-c", "mkdir /cache; fallocate -l 500M /cache/thumbs; " + idle}}},
	}}))
	n.awaitPod("thumbs", "runs", pod.runs)
	n.await("the kubelet lists its images", func() error {
		if got, err := b.Client.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{}); err != nil || len(got.Status.Images) == 0 {
			return errors.Join(err, errors.New("not yet"))
		}
		return nil
	})
	n.asks("full", `(?s)^exit status 0\nStarting the Job kube-system/cleave-debug-\w+ on full, .*It changes nothing\.\nNo disk is short.*full/thumbs 500\.\dMi`)
	n.refusals()
	n.asks("full --debug-namespace none", `there is no namespace none: name another`)
	n.asks("du /srv", `^exit status 1\n[^\n]*takes a pod[^\n]*on-node NODE`)
	n.asks("du full/thumbs --as stranger", `you may not get pods in namespace full:`)

	n.borrowsAnyImage()
	n.withOwnImage()
	n.pull("kept", 1)
	n.pull("old", 40)
	const fill = "mkdir -p /srv; touch /srv/backup; fallocate -l $(($(stat -c %s /srv/backup) + $(df -B1 --output=avail / | tail -n 1) + 20000000)) /srv/backup"
	n.sh(fill)
	n.awaitPressure(true)
	n.prunes()
	n.sh("crictl rmi images.test/kept:1; " + fill)
	const verdict = `SHORT  \S+ \([^\n]*\): 0 free of [^\n]*\nWHO    no owner +[^\n]*: /srv/backup [^\n]*\n       full/thumbs +500\.\dMi in its writable layer: /cache/thumbs 500\.0Mi\n`
	n.asks("full", `(?s)^exit status 0\n.*because of DiskPressure\.\n`+verdict+`.*LOOK   kubectl cleave on-node full -- du / +kubectl cleave du thumbs -n full[^\n]*\n.*FIX    `)
	n.asks("", `(?s)^exit status 0\n.*\nNODE [^\n]*\nfull +nodefs +SHORT .*\ncontrol-plane +nodefs +ok `)
	n.asks("du full/thumbs", `(?s)^exit status 0\n.*500\.0Mi +1 +\S+/cache/thumbs\n`)
	n.asks("du full/thumbs -o json", `(?s)^exit status 0\n.*\n  "pod": "thumbs",\n`)
	n.asks("__complete du full/th", `^exit status 0\nfull/thumbs\n:4\n`)
	n.asks("__complete fu", `^exit status 0\nfull\n:4\n`)
	n.asks("explain thumbs -n full", `(?s)^exit status 0\n.*full/thumbs stays \(rank \d\): static and critical pods are never evicted`)
	n.asks("full --image "+kubeadm.Busybox+" --program "+cleave, `(?s)^exit status 0\n.*`+verdict)
	n.viewsUntil(os.Interrupt)
	n.viewsUntil(syscall.SIGKILL)

	// Now not even root can write, so that no pod starts.
	n.sh("systemd-run --unit filler sh -c 'while :; do cat /dev/zero >>/srv/backup; sleep 0.05; done 2>/dev/null'; sleep 3")
	n.asks("full", `(?s)^exit status 1\n.*This is only what the kubelet knows:\nNODE [^\n]*\nfull +nodefs +SHORT .*\nfull/thumbs +500\.\dMi\n.*no space left, not even for root.*On the node itself`)
	n.sh("systemctl stop filler")
	n.answers("/opt/cleave", verdict+`(?s).*NEXT   the kubelet deletes`)
	n.sh("truncate -s 0 /srv/backup")
	n.answers("/opt/cleave", `No disk is short[^\n]*\nNODE   has DiskPressure since [^\n]*\nTIGHT [^\n]*\nWHO  `)
	n.sh(fill + "; systemctl stop containerd")
	n.answers("/opt/cleave status", verdict+`(?s).*! containerd is not running`)
	n.answers("/opt/cleave du full/thumbs", `500\.0Mi +1 +\S+/cache/thumbs\n`)
	n.answers("/opt/cleave doctor", `(?s)fail  runtime socket .*checks skipped: containerd is not running`)
	waiting := n.b.Outside("timeout", "--signal=INT", "14", n.plugin, "full")
	out, _ := exec.CommandContext(ctx, waiting[0], waiting[1:]...).CombinedOutput() //nolint:errcheck // it is interrupted
	n.judge("kubectl cleave full", string(out), `containerd (may hang|is down or hangs)\..*On the node itself`)
	n.sh("systemctl stop kubelet; mount -o bind,ro /etc /etc")
	n.answers("/opt/cleave", verdict+`(?s).*NEXT   no kubelet is running`)
	n.answers("/opt/cleave doctor", `warn  kubelet +kubelet.service is not running`)
	n.asks("full", `^exit status 1\n[^\n]*the node's kubelet does not answer\. On the node itself`)
	n.sh("umount /etc; rm /srv/*; test ! -e /var/lib/cleave -a ! -e /run/cleave")

	n.sh("systemctl start containerd kubelet")
	n.awaitPressure(false)
	n.prunesBesideCleave()
	n.deletesPod()
}

// buildPlugin builds kubectl-cleave, with a cleave beside it.
func buildPlugin(t *testing.T, cleave string) string {
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", dir, "../../cmd/kubectl-cleave").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	must(t, os.Symlink(cleave, filepath.Join(dir, "cleave_linux_"+runtime.GOARCH)))
	return filepath.Join(dir, "kubectl-cleave")
}

// pluginNode is a node that the plugin asks about.
type pluginNode struct {
	diskNode
	plugin string
}

func (n pluginNode) command(args string) *exec.Cmd {
	line := n.b.Outside(append([]string{n.plugin}, strings.Fields(args)...)...)
	return exec.CommandContext(n.t.Context(), line[0], line[1:]...)
}

// asks checks the plugin's one answer, after its exit code, and that it leaves nothing behind.
func (n pluginNode) asks(args, pattern string) string {
	n.t.Helper()
	cmd := n.command(args)
	out, _ := cmd.CombinedOutput() //nolint:errcheck // the pattern judges it
	n.judge("kubectl cleave "+args, cmd.ProcessState.String()+"\n"+string(out), pattern)
	n.awaitNoDebugPod()
	return string(out)
}

// answers checks the one answer of a command on the node.
func (n pluginNode) answers(script, pattern string) {
	n.t.Helper()
	out, _ := n.Shell(n.t.Context(), script+" 2>&1") //nolint:errcheck // doctor fails
	n.judge(script, out, pattern)
}

func (n pluginNode) judge(what, out, pattern string) {
	n.t.Helper()
	if n.t.Logf("%s:\n%s", what, out); !regexp.MustCompile(pattern).MatchString(out) || strings.Contains(out, "rpc error") || strings.Contains(out, ".go:") {
		n.t.Errorf("%s: want %s", what, pattern)
	}
}

func (n pluginNode) awaitNoDebugPod() {
	n.t.Helper()
	n.await("the plugin's Job and pod are gone", func() error {
		of := metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=cleave-debug"}
		jobs, errJobs := n.b.Client.BatchV1().Jobs("").List(n.t.Context(), of)
		pods, errPods := n.b.Client.CoreV1().Pods("").List(n.t.Context(), of)
		if err := errors.Join(errJobs, errPods); err != nil || len(jobs.Items)+len(pods.Items) == 0 {
			return err
		}
		return fmt.Errorf("%d Jobs, %d pods", len(jobs.Items), len(pods.Items))
	})
}

func (n pluginNode) awaitPressure(want bool) {
	n.t.Helper()
	n.await(fmt.Sprint("the node's DiskPressure is ", want), func() error {
		node, err := n.b.Client.CoreV1().Nodes().Get(n.t.Context(), n.Name, metav1.GetOptions{})
		if err == nil && want != slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeDiskPressure }) {
			err = errors.New("its taints say otherwise")
		}
		return err
	})
}

// withOwnImage has the node pull an image that has cleave.
func (n pluginNode) withOwnImage() {
	n.t.Helper()
	const name = "images.test/cleave:1"
	program, err := os.ReadFile(n.cleave)
	must(n.t, err)
	own, err := image.Busybox(n.t.Context(), image.Config{Programs: map[string]string{"/cleave": string(program)}})
	must(n.t, err)
	_, err = n.b.Registry.Push(n.t.Context(), name, own)
	must(n.t, err)
	n.asks("full --image "+name, `(?s)^exit status 0\n.*\nNo disk is short.*full/thumbs 500\.\dMi`)
	n.asks("full --image "+kubeadm.Busybox, `(?s)^exit status 1\n.*name cleave's image with --image`)
	n.sh("crictl rmi " + name)
}

// refusals has RBAC and Pod Security refuse the plugin.
func (n pluginNode) refusals() {
	n.t.Helper()
	_, err := n.b.ControlPlane.Shell(n.t.Context(), "export KUBECONFIG="+kubeadm.AdminConfig+`
		kubectl create clusterrole node-reader --verb get,list --resource nodes
		kubectl create clusterrolebinding node-reader --clusterrole node-reader --user reader
		kubectl label namespace default pod-security.kubernetes.io/enforce=baseline`)
	must(n.t, err)
	n.asks("--as reader", `(?s)^exit status 0\n.*\nfull +- +no DiskPressure .*\n! you may not get nodes/proxy`)
	n.asks("full --as reader", `(?s)^exit status 1\n.*you may not create a pod in namespace kube-system: ask for a role there that may create and delete jobs`)
	n.asks("full --debug-namespace default", `^exit status 1\n[^\n]*Pod Security level of namespace default[^\n]*enforce=privileged[^\n]*\n$`)
	n.asks("absent", `^exit status 1\n[^\n]*there is no node "absent"`)
}

// viewsUntil has the plugin serve the page, and ends it with a signal. After SIGKILL the cluster has to clean up.
func (n pluginNode) viewsUntil(signal os.Signal) {
	n.t.Helper()
	cmd := n.command("view " + n.Name)
	stdout, err := cmd.StdoutPipe()
	must(n.t, err)
	must(n.t, cmd.Start())
	var link []string
	for lines := bufio.NewScanner(stdout); link == nil && lines.Scan(); {
		link = regexp.MustCompile(`http://127\.0\.0\.1:(\d+)(/\S+)`).FindStringSubmatch(lines.Text())
	}
	if link == nil {
		n.t.Fatal("kubectl cleave view prints no link: ", cmd.Wait())
	}
	n.await("the page names the pod", func() error {
		fetch := n.b.Outside("bash", "-c", `exec 3<>/dev/tcp/127.0.0.1/$0; printf 'GET %s HTTP/1.0\r\nHost: 127.0.0.1:%s\r\n\r\n' "$1" "$0" >&3; cat <&3`, link[1], link[2])
		if out, err := exec.CommandContext(n.t.Context(), fetch[0], fetch[1:]...).Output(); err != nil || !strings.Contains(string(out), "full/thumbs") {
			return fmt.Errorf("%v: %.300s", err, out) //nolint:errorlint // it may be nil
		}
		return nil
	})
	n.answers(writeAsPod, `Read-only file system`)
	must(n.t, cmd.Process.Signal(signal))
	_ = cmd.Wait() //nolint:errcheck // it was ended
	n.awaitNoDebugPod()
}
