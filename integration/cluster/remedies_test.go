package cluster_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// dockerEnv names a folder into which Debian's docker.io and docker-cli, 25 or later, were unpacked.
const dockerEnv = "CLEAVE_DOCKER"

// TestRemedies has pods fail for lack of space while no disk is short, and Docker fill a disk. It runs the commands of FIX.
func TestRemedies(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-remedies runs it")
	}
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	dir := t.TempDir()
	cleave, err := cluster.Cleave(t.Context(), dir)
	must(t, err)
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", dir, "../../cmd/kubectl-cleave").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	b := newTestbed(t, "1.34", cleave, 1)
	type remedyCase struct {
		name string
		run  func(pluginNode)
	}
	sideBySide([]remedyCase{
		{"pull", pluginNode.imageDoesNotFit},
		{"pods", pluginNode.podsFail},
		{"docker", func(n pluginNode) { n.dockerFills(false) }},
		{"docker-containerd", func(n pluginNode) { n.dockerFills(true) }},
	}, func(_ int, c remedyCase) {
		t.Run(c.name, func(t *testing.T) {
			node, err := b.Boot(t.Context(), kubeadm.NodeOptions{Name: c.name, RootBytes: 1 << 30, Disks: map[string]disk.Spec{secondDisk: {SizeBytes: 4 << 30}}})
			must(t, err)
			must(t, node.Put(rootfs.Files{"/usr/local/bin/cleave": {From: cleave}}))
			c.run(pluginNode{diskNode{b, node, t, cleave}, filepath.Join(dir, "kubectl-cleave")})
		})
	})
}

func (n pluginNode) joinWithNamespace() {
	n.t.Helper()
	must(n.t, n.Join(n.t.Context()))
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: n.Name}}))
	n.awaitKubectl("get serviceaccount default", "default")
}

// onControlPlane runs a line with kubectl.
func (n pluginNode) onControlPlane(line string) (string, error) {
	return n.b.ControlPlane.Shell(n.t.Context(), "export KUBECONFIG="+kubeadm.AdminConfig+"; "+line)
}

func (n pluginNode) awaitKubectl(args, pattern string) {
	n.t.Helper()
	diskNode{n.b, n.b.ControlPlane, n.t, ""}.says("sleep 2; kubectl --kubeconfig "+kubeadm.AdminConfig+" -n "+n.Name+" "+args, pattern)
}

// post creates a pod that the kubelet never evicts.
func (n pluginNode) post(name, ref string, command ...string) {
	n.t.Helper()
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().Pods(n.Name), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		NodeName: n.Name, PriorityClassName: "system-node-critical", RestartPolicy: corev1.RestartPolicyNever,
		Containers: []corev1.Container{{Name: "main", Image: ref, Command: command}},
	}}))
}

func (n pluginNode) push(ref string, mib int64) {
	n.t.Helper()
	made, err := image.Payload(ref, []image.Layer{{Name: "layer" + fmt.Sprint(mib), Bytes: mib << 20}})
	must(n.t, err)
	_, err = n.b.Registry.Push(n.t.Context(), ref, made)
	must(n.t, err)
}

// advised checks the verdict, and returns the command of FIX that begins with some words.
func (n pluginNode) advised(pattern, words string) string {
	n.t.Helper()
	out, err := n.Shell(n.t.Context(), "cleave")
	must(n.t, err)
	n.judge("cleave", out, pattern)
	command := regexp.MustCompile(`(?m)^(?:FIX)? +(` + words + `.*?)    # `).FindStringSubmatch(out)
	if command == nil {
		n.t.Fatalf("FIX has no %s", words)
	}
	return command[1]
}

func (n pluginNode) leave(mib int) {
	n.t.Helper()
	n.sh(fmt.Sprintf("mkdir -p /srv; fallocate -l $(($(df -m --output=avail / | tail -n 1) - %d))M /srv/data", mib))
}

// imageDoesNotFit has an image that the root disk can download, but not unpack. The idle disk has room for it.
func (n pluginNode) imageDoesNotFit() {
	const ref = "images.test/gpu:2"
	n.joinWithNamespace()
	n.push(ref, 280)
	n.leave(500)
	n.post("lab", ref, "/none")
	n.awaitKubectl("get pod lab -o yaml", "no space left")
	const failed = `pull/lab waits: the pull of images.test/gpu:2 has run out of space`
	n.answers("cleave explain lab", `\nFAILED `+failed)
	n.answers("cleave doctor", `\nfail +disks .*`+failed)
	n.asks("", `\npull +nodefs +(DiskPressure, )?(FAILING|SHORT)`) // it is short during an attempt
	n.awaitKubectl("create rolebinding owner --clusterrole view --user owner", "created")
	n.asks("explain lab -n pull --as owner", `^exit status 0\n`+failed)
	n.sh("mount -o remount,bind,ro " + secondDisk)
	n.answers("cleave", `lasting: give the images a larger disk`)
	n.sh("mount -o remount,bind,rw " + secondDisk)
	install := n.advised(`(?m)^(An image does not fit|SHORT)(?s:.*)\nSPARE .* on `+secondDisk, "cleave install")
	must(n.t, n.b.Client.CoreV1().Pods(n.Name).Delete(n.t.Context(), "lab", metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))}))
	n.says("cleave prune --yes; cleave", `\nNo disk is short`)
	n.awaitPressure(false)
	n.answers(install, `Nothing was changed`)
	n.sh(install + " --yes; crictl pull " + ref)
}

// podsFail has pods that fail for other causes, then one whose volume is full, and one without a sandbox.
func (n pluginNode) podsFail() {
	n.joinWithNamespace()
	n.post("words", kubeadm.Busybox, "/write x: no space left on device")
	n.post("done", kubeadm.Busybox, "echo", "write /x: no space left on device")
	n.post("crash", kubeadm.Busybox, "false")
	n.awaitKubectl("get pods", `(?s)crash .*Error.*done .*Completed.*words .*StartError`)
	n.answers("cleave", `\nNo disk is short`)
	n.asks("", `\npods +nodefs +ok`)

	n.post("job", kubeadm.Busybox, "dd", "if=/dev/zero", "of=/dev/out", "bs=1M")
	n.awaitKubectl("get pod job", "Error")
	out, err := n.onControlPlane(n.advised(`(?m)^A pod reports a lack of space.*\nFAILED pods/job failed `, "kubectl logs"))
	must(n.t, err)
	n.judge("its log", out, `/dev/out.*No space left`)
	n.answers("cleave doctor", `\nwarn +disks .*pods/job`)

	n.post("trace", kubeadm.Busybox, "sh", "-c", "dd if=/dev/zero of=/dev/out bs=1M; seq 300 | sed 's/^/ at org.example.Frame.call(Frame.java:/'; exit 1")
	n.awaitKubectl("get pod trace", "Error")
	n.answers("cleave", `pods/trace failed `)
	n.awaitKubectl("create rolebinding owner --clusterrole view --user owner", "created")
	n.asks("explain trace -n pods --as owner", `^exit status 0\npods/trace failed .* lack of space`)
	n.asks("explain crash -n pods --as owner", `^exit status 0\npods/crash is Failed, and no eviction`)
	n.awaitKubectl("delete pod trace", "deleted")

	n.sh("mount -t tmpfs -o nr_inodes=1 tmpfs /var/lib/cni")
	n.post("web", kubeadm.Busybox, "sh", "-c", idle)
	n.says("journalctl -u kubelet -o cat", `Error syncing pod.*no space left.*pods/web`)
	n.awaitKubectl("get pod web", "ContainerCreating")
	const noSandbox = `(?m)^A pod can't start for lack of space.*\nFAILED pods/web waits: its sandbox.*\nFAILED pods/job `
	out, err = n.onControlPlane(n.advised(noSandbox, "kubectl describe") + " | grep -o /var/lib/cni.*")
	must(n.t, err)
	n.judge("its events", out, `/var/lib/cni.*no space left`)

	must(n.t, n.InstallCleave(n.t.Context(), n.cleave, "version: 1\n"))
	n.says("cleave", noSandbox)
	n.sh("umount /var/lib/cni")
	n.awaitPod("web", "runs", pod.runs)
	n.says("cleave", `^A pod reports`)
}

// dockerFills makes the machine one of Docker, with unused images and a large log.
func (n pluginNode) dockerFills(inContainerd bool) {
	folder := os.Getenv(dockerEnv)
	if folder == "" {
		n.t.Skip("set DOCKER to a folder with Docker's unpacked packages")
	}
	must(n.t, n.Put(rootfs.Files{
		"/usr/local/bin/dockerd":      {From: folder + "/usr/sbin/dockerd"},
		"/usr/local/bin/docker":       {From: folder + "/usr/bin/docker"},
		"/etc/containerd/config.toml": {Content: "version = 2\ndisabled_plugins = ['io.containerd.grpc.v1.cri']\n"},
		"/etc/docker/daemon.json": {Content: fmt.Sprintf(
			`{"bridge":"none","iptables":false,"ip6tables":false,"ip-forward":false,"userland-proxy":false,"features":{"containerd-snapshotter":%t}}`, inContainerd)},
	}))
	n.sh("systemctl restart containerd; systemd-run -u docker -p Delegate=yes -p Type=notify dockerd --containerd=/run/containerd/containerd.sock")
	n.sh(`for i in 1 2; do head -c 50M /dev/urandom >/run/layer; tar -C /run -c layer | docker import - ci:$i; done
		tar -ch /usr/bin/seq $(ldd /usr/bin/seq | grep -o '/[^ ]*') | docker import - app:1
		docker wait $(docker run -d --name chatty --network none app:1 /usr/bin/seq -f %01000.0f 40000)`)
	n.leave(40)
	prune := n.advised(`(?s)\nDOCKER 2 unused images[^\n]*ci:1.* in the log of container chatty.*chatty with .--log-opt`, "docker image prune")
	n.answers("cleave prune --yes", `this machine has no Kubernetes`)
	n.sh(prune + "; docker inspect chatty app:1")
	n.says("cleave", `(?m)^No disk is short`)
}
