package inside

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/guestnode"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/wait"
	"github.com/cleave-cri/cleave/systemd"
)

const (
	// stepLimit is how long a pod may take to start or end, and a daemon to find something.
	stepLimit = 3 * time.Minute
	// nestedCgroup is where Docker in Docker puts a container.
	nestedCgroup = "/sys/fs/cgroup/docker/dddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddd"
)

// TestCgroupV2 tests that cleave names who writes and who holds deleted files, and evicts the cause of a shortage, under
// cgroup v2 and the systemd driver: without a daemon, as the chart's pod, and as the host's proxy.
func TestCgroupV2(t *testing.T) {
	n := unified(t, "CLEAVE_INSIDE_CGROUP_V2")
	if !t.Run("workloads", n.testWorkloads) {
		return
	}
	t.Run("the first answer on the host", func(t *testing.T) { firstAnswer(t, "cleave") })
	t.Run("the first answer in a pod with its own cgroup namespace", n.testDebugPod)
	t.Run("the chart's pod", n.testChartPod)
	t.Run("the host's proxy", n.testProxy)
}

// unified waits for a node without cleave that a variable announces.
func unified(t *testing.T, variable string) unifiedNode {
	inGuest(t)
	if os.Getenv(variable) != "1" {
		t.Skip("the node lacks the chart's pod: the host's test of this name boots one that has it")
	}
	tellAtEnd(t)
	plane, err := kube.Connect(guestnode.APIServerURL, guestnode.Token, guestnode.NodeName)
	if err := errors.Join(err, os.Remove("/etc/cleave/config.yaml")); err != nil {
		t.Fatal(err)
	}
	n := unifiedNode{crioNode{plane}}
	eventually(t, "the node is ready", func() error {
		object, err := n.node(t.Context())
		if err != nil {
			return err
		}
		return condition(object, corev1.NodeReady, corev1.ConditionTrue)
	})
	return n
}

// unifiedNode is shared by the subtests of TestCgroupV2.
type unifiedNode struct{ crioNode }

// workload is a pod with an emptyDir at /scratch, and the hostPath /srv/NAME at /data.
func workload(name, script string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		RestartPolicy: corev1.RestartPolicyNever, TerminationGracePeriodSeconds: new(int64(1)),
		Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
		Volumes: []corev1.Volume{
			{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/" + name, Type: new(corev1.HostPathDirectoryOrCreate)}}},
			{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		},
		Containers: []corev1.Container{{
			Name: "main", Image: guestnode.BusyboxImage, Command: shell(script), TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
			VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}, {Name: "scratch", MountPath: "/scratch"}},
		}},
	}}
}

// soon fails a test, and lets it go on, unless a check passes within stepLimit. Each try is dear on an emulated processor.
func soon(t *testing.T, what string, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), stepLimit)
	defer cancel()
	var fault error
	began := time.Now()
	if wait.Poll(ctx, 2*time.Second, nil, func() bool { fault = check(); return fault == nil }) != nil {
		t.Errorf("want that %s: %v", what, fault)
		return
	}
	t.Logf("%s after %s", what, time.Since(began).Round(time.Second))
}

// start runs pods, and waits until they are ready.
func (n unifiedNode) start(t *testing.T, pods ...*corev1.Pod) {
	t.Helper()
	for _, p := range pods {
		p.Spec.NodeName = guestnode.NodeName
		if _, err := n.plane.Client().CoreV1().Pods(kube.Namespace).Create(t.Context(), p, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, p := range pods {
		n.await(t, p.Name, "runs", kube.Runs)
	}
}

func (n unifiedNode) await(t *testing.T, name, what string, ok func(*corev1.Pod) bool) (p *corev1.Pod) {
	t.Helper()
	soon(t, "pod "+name+" "+what, func() (err error) {
		if p, err = n.plane.Pod(t.Context(), name); err == nil && !ok(p) && p.Status.Phase != corev1.PodFailed {
			err = fmt.Errorf("it is %s", p.Status.Phase)
		}
		return err
	})
	if p == nil || !ok(p) {
		t.Log(run(t, "sh", "-c", "journalctl -u kubelet -o cat | grep default/"+name+" | tail -5; journalctl -u containerd -o cat -n 20; tail /var/log/pods/*/*/*.log; :"))
		t.Fatalf("want that pod %s %s: %v", name, what, p)
	}
	return p
}

func deletePod(t *testing.T, name string) {
	t.Helper()
	soon(t, "pod "+name+" is gone", func() error {
		if err := request(t.Context(), http.MethodDelete, guestnode.APIServerURL+"/api/v1/namespaces/default/pods/"+name, nil, nil); !errors.Is(err, errNotFound) {
			return errors.Join(err, errors.New("it is still there"))
		}
		return nil
	})
}

// in is the command that runs a program in a pod's container.
func in(t *testing.T, pod, container string, program ...string) []string {
	t.Helper()
	id := run(t, "crictl", "ps", "-q", "--label", "io.kubernetes.pod.name="+pod, "--name", "^"+container+"$")
	return append([]string{"crictl", "exec", id}, program...)
}

// deletedMiB is how large a deleted file each of the writers holds.
func deletedMiB() map[string]uint64 {
	return map[string]uint64{"plain": 70, "userns": 60, "dind": 50, "backup.service": 40}
}

// writes is a script that holds a deleted file, and appends to a log that it closes after each write. It forks
// no sleep, which is dear here.
func writes(name, folder string) string {
	return fmt.Sprintf("exec 3<>/gone; fallocate -l %dM /gone; rm /gone; fallocate -l 8M %s/log; "+
		"mkfifo /pause; while :; do read -t 0.3 n <>/pause || :; n=4096; [ ! -e %[2]s/fast ] || n=262144; printf %%${n}s >>%[2]s/log || :; done", deletedMiB()[name], folder)
}

func (n unifiedNode) testWorkloads(t *testing.T) {
	userns := workload("userns", "cat /proc/self/uid_map >/data/users; "+writes("userns", "/data"))
	userns.Spec.HostUsers = new(false)
	dind := workload("dind", pod.Nested("mkdir -p "+nestedCgroup+"; echo 0 >"+nestedCgroup+"/cgroup.procs", writes("dind", "/data")))
	dind.Spec.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
	if err := os.WriteFile("/opt/backup", []byte("mkdir -p /srv/backup; "+writes("backup.service", "/srv/backup")), 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, "systemd-run", "--unit=backup", "bash", "/opt/backup")
	n.start(t, workload("idle", "fallocate -l 200M /kept; exec sleep 86400"), workload("plain", writes("plain", "/data")), dind, userns)
	soon(t, "all write", func() error {
		if logs, err := filepath.Glob("/srv/*/log"); len(logs) != len(deletedMiB()) {
			return errors.Join(err, fmt.Errorf("there are only %v", logs))
		}
		return nil
	})
	run(t, "sh", "-c", "ls /sys/fs/cgroup/kubepods.slice/*/*/cri-containerd-*.scope/cgroup.controllers")
	if users := strings.Fields(read(t, "/srv/userns/users")); len(users) != 3 || users[1] == "0" {
		t.Errorf("the root of pod userns is the node's: %v", users)
	}
	if read(t, nestedCgroup+"/cgroup.procs") == "" {
		t.Error("the nested container has not left its pod's cgroup")
	}
}

// statusBy asks a command of cleave for the status.
func statusBy(ctx context.Context, cleave []string) (s view.Status, _ error) {
	var said strings.Builder
	cmd := exec.CommandContext(ctx, cleave[0], slices.Concat(cleave[1:], []string{"status", "--output", "json"})...)
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return s, fmt.Errorf("%w: %s", err, &said)
	}
	err = json.Unmarshal(out, &s)
	return s, err
}

// holds checks how many MiB an owner has of a kind of data.
func holds(s view.Status, name, class string, least, most uint64) error {
	var got uint64
	for _, h := range s.Holders {
		for _, p := range h.Parts {
			if h.Name == name && p.Class == class {
				got += p.Bytes >> 20
			}
		}
	}
	if got < least || got > most {
		return fmt.Errorf("%s has %d MiB of %q, want %d to %d", name, got, class, least, most)
	}
	return nil
}

// namesOwners checks that a status, of a daemon or not, has what testWorkloads has started.
func namesOwners(ctx context.Context, cleave []string, daemon bool) error {
	s, err := statusBy(ctx, cleave)
	if err != nil || daemon != (s.Direct == nil) {
		return errors.Join(err, fmt.Errorf("want a status, by a daemon: %t", daemon))
	}
	if s.Kubelet == nil || s.Kubelet.PID == 0 {
		return errors.New("it has not found the kubelet")
	}
	err = holds(s, "idle", node.ClassContainers, 200, 200)
	for name, size := range deletedMiB() {
		open, written := node.ClassOpen, node.ClassHostPath
		folder, ofHost := strings.CutSuffix(name, ".service")
		if ofHost {
			open, written = node.ClassHostOpen, node.ClassHost
		}
		var log syscall.Stat_t
		err = errors.Join(err, syscall.Stat("/srv/"+folder+"/log", &log))
		err = errors.Join(err, holds(s, name, open, size, size), holds(s, name, written, 8, uint64(log.Size)>>20+1))
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, strings.Join(s.Verdict(time.Now()), "\n"))
	}
	return nil
}

// firstAnswer checks what a command says without a daemon, at the first try.
func firstAnswer(t *testing.T, cleave ...string) {
	t.Helper()
	text := run(t, cleave[0], cleave[1:]...)
	t.Log(text)
	if want := "default/idle 200."; !strings.Contains(text, want) {
		t.Errorf("want %q", want)
	}
	if err := namesOwners(t.Context(), cleave, false); err != nil {
		t.Error(err)
	}
}

// debugPod is like that of `kubectl debug node`.
func debugPod() *corev1.Pod {
	p := workload("debug", "exec sleep 86400")
	p.Spec.HostPID, p.Spec.HostNetwork, p.Spec.Volumes[0].HostPath.Path = true, true, "/"
	c := &p.Spec.Containers[0]
	c.VolumeMounts[0] = corev1.VolumeMount{Name: "data", MountPath: "/host", ReadOnly: true, MountPropagation: new(corev1.MountPropagationHostToContainer)}
	c.SecurityContext = &corev1.SecurityContext{
		Capabilities: &corev1.Capabilities{Add: []corev1.Capability{"SYS_ADMIN", "SYS_PTRACE", "DAC_READ_SEARCH"}},
		// As in the plugin's pod. containerd's default profile denies reading the /proc entries of the node's processes.
		AppArmorProfile: &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined},
	}
	return p
}

func (n unifiedNode) testDebugPod(t *testing.T) {
	n.start(t, debugPod())
	firstAnswer(t, in(t, "debug", "main", "sh", "-ec", `grep -qF /../ /proc/1/cgroup; exec chroot /host /usr/local/bin/cleave "$@"`, "sh")...)
}

func chartPod(t *testing.T) (p *corev1.Pod) {
	if err := json.Unmarshal([]byte(read(t, "/opt/chart/pod.json")), &p); err != nil {
		t.Fatal(err)
	}
	return p
}

func (n unifiedNode) testChartPod(t *testing.T) {
	p := chartPod(t)
	defer func() {
		if t.Failed() {
			t.Log(run(t, "sh", "-c", "tail -n 40 /var/log/pods/default_cleave_*/*/*.log | cut -c1-500"))
		}
		deletePod(t, p.Name)
		deleteChartImage(t, p)
	}()
	n.start(t, p)
	n.watchesAndEvicts(t, "filler-userns", false, in(t, "cleave", "cleave", "/cleave")...)
}

// deleteChartImage deletes the image of a pod that has ended, and waits until its layer is gone. Otherwise the layer's
// space would come back during the next shortage, and end it.
func deleteChartImage(t *testing.T, ended *corev1.Pod) {
	t.Helper()
	const programInLayer = "/var/lib/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots/*/fs/cleave"
	layerIsGone := func() error {
		found, err := filepath.Glob(programInLayer)
		if len(found) > 0 {
			return fmt.Errorf("%v is still there", found)
		}
		return err
	}
	if layerIsGone() == nil {
		t.Errorf("want the image's layer at %s before it is deleted", programInLayer)
	}
	run(t, "crictl", "rmi", ended.Spec.Containers[0].Image)
	// A dead container holds the layer until it is removed. The kubelet may be doing that, too.
	soon(t, "the image's layer is gone", func() error {
		ids := strings.Fields(run(t, "crictl", "ps", "--all", "--quiet", "--label", "io.kubernetes.pod.name="+ended.Name))
		if len(ids) == 0 {
			return layerIsGone()
		}
		said, err := exec.CommandContext(t.Context(), "crictl", append([]string{"rm"}, ids...)...).CombinedOutput()
		return errors.Join(fmt.Errorf("the pod had a container: %s", said), err)
	})
}

func startService(t *testing.T, settings string) {
	units, err := systemd.Units("/usr/local/bin/cleave")
	for _, f := range units {
		if f.Name == "cleave.service" || f.Name == "cleave.socket" {
			err = errors.Join(err, os.WriteFile("/etc/systemd/system/"+f.Name, f.Content, 0o600))
		}
	}
	if err := errors.Join(err, os.WriteFile("/etc/cleave/config.yaml", []byte(settings), 0o600)); err != nil {
		t.Fatal(err)
	}
	run(t, "sh", "-ec", "systemctl daemon-reload; systemctl start cleave")
}

func (n unifiedNode) testProxy(t *testing.T) {
	startService(t, "version: 1\nreclaim: {enabled: true, evict: true}\nmeasure: {maxCorePercent: 100}\n")
	run(t, "sed", "-i", "s|unix:///run/containerd/containerd.sock|"+cleaveSocket+"|", guestnode.KubeletConfig)
	run(t, "systemctl", "restart", "kubelet")
	n.watchesAndEvicts(t, "filler", true, "cleave")
}

// watchesAndEvicts checks that a daemon names the owners, and evicts a new pod that fills the disk with a
// deleted file, and no other.
func (n unifiedNode) watchesAndEvicts(t *testing.T, name string, hostUsers bool, cleave ...string) {
	t.Helper()
	// A daemon looks for writers when the disk fills.
	run(t, "sh", "-ec", "for log in /srv/*/log; do touch ${log%log}fast; done")
	soon(t, "the daemon names the owners", func() error { return namesOwners(t.Context(), cleave, true) })
	run(t, "sh", "-c", "rm /srv/*/fast")
	// It leaves 28 MiB; cleave's own line is at 1 % of 4 GiB.
	p := workload(name, "until [ -e /data/go ]; do sleep 1; done; exec 3<>/gone; fallocate -l $(($(stat -f -c '%a*%S' /) / 1048576 - 28))M /gone; rm /gone; "+
		"while [ -e /data/go ]; do sleep 5; done")
	p.Spec.HostUsers = &hostUsers
	n.start(t, p)
	defer func() {
		t.Log(run(t, cleave[0], slices.Concat(cleave[1:], []string{"timeline"})...))
		if t.Failed() {
			t.Log(run(t, cleave[0], slices.Concat(cleave[1:], []string{"status", "--all"})...))
		}
		run(t, "rm", "/srv/"+name+"/go")
	}()
	var before syscall.Statfs_t
	if err := syscall.Statfs("/", &before); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("/srv/"+name+"/go", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p = n.await(t, name, "has failed", func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodFailed })
	if !strings.HasPrefix(p.Status.Message, "Evicted by cleave: ") {
		t.Errorf("cleave has not evicted it: %s %s", p.Status.Reason, p.Status.Message)
	}
	soon(t, "the space is back", func() error {
		var fs syscall.Statfs_t
		// The bystanders go on writing.
		if err := syscall.Statfs("/", &fs); err != nil || fs.Bavail < before.Bavail/10*9 {
			return errors.Join(err, fmt.Errorf("%d blocks are free, and %d were before", fs.Bavail, before.Bavail))
		}
		return nil
	})
	for _, bystander := range []string{"idle", "plain", "userns", "dind"} {
		n.stillRuns(t, bystander)
	}
}
