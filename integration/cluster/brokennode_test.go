package cluster_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/wait"
)

const (
	withoutDaemon, withDaemon = "plain", "daemon"

	storageBroken corev1.NodeConditionType = "CleaveStorageBroken"
	// conditionConfig asks the daemon for that condition, and for nothing else.
	conditionConfig = "version: 1\nkube: {storageCondition: true}\n"

	// commandLimit is how long cleave, the plugin or a printed command may take on a broken node.
	commandLimit = time.Minute

	// judgeScript writes to the writable layer, to an emptyDir, and last to the log.
	judgeScript = `for file in /written /scratch/written; do dd if=/dev/zero of=$file bs=64k count=16 conv=fsync || exit; done
echo "` + judgeSays + `"; ` + idle
	judgeSays = "all is written"

	// residentSleep is the process of the pod that runs on each node before the break.
	residentSleep = "sleep 77777"

	// ext4StateUnit shows the state of ext4 filesystems in /sys, which a real node has and systemd-nspawn leaves out.
	ext4StateUnit = `[Unit]
ConditionPathExists=!/sys/fs/ext4
Before=containerd.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -ec 'mount --mkdir -t sysfs -o ro sysfs /run/sysfs; mount -o remount,bind,rw /sys; mount --mkdir --bind /run/sysfs/fs/ext4 /sys/fs/ext4; mount -o remount,bind,ro /sys; umount -l /run/sysfs'
`
)

// brokenBed is a cluster with the kubelet's default settings, whose nodes are there to be broken.
type brokenBed struct {
	lifeBed
	plugin string
	// files are put on each node.
	files rootfs.Files
	// joining limits how many nodes join at a time.
	joining chan struct{}
}

func newBrokenBed(t *testing.T) brokenBed {
	t.Helper()
	b := brokenBed{lifeBed: bootLifeBed(t), files: hostProgram(t, "chattr"), joining: make(chan struct{}, 2*joinsAtOnce)}
	b.plugin = buildPlugin(t, b.cleave)
	b.files["/etc/systemd/system/ext4-state.service"] = rootfs.File{Content: ext4StateUnit}
	b.files["/etc/systemd/system/multi-user.target.wants/ext4-state.service"] = rootfs.File{Link: "../ext4-state.service"}
	return b
}

// hostProgram returns the files that give a node a program of the host, with the host's loader and libraries.
func hostProgram(t *testing.T, name string) rootfs.Files {
	t.Helper()
	program, err := exec.LookPath(name)
	must(t, err)
	listed, err := exec.CommandContext(t.Context(), "ldd", program).Output()
	must(t, err)
	dir := "/usr/local/lib/" + name
	files := rootfs.Files{dir + "/" + name: {From: program}}
	for _, library := range regexp.MustCompile(`/\S+`).FindAllString(string(listed), -1) {
		files[dir+"/"+filepath.Base(library)] = rootfs.File{From: library}
	}
	files["/usr/bin/"+name] = rootfs.File{Mode: 0o755, Content: fmt.Sprintf("#!/bin/sh\nexec %[1]s/ld-*.so* --library-path %[1]s %[1]s/%[2]s \"$@\"\n", dir, name)}
	return files
}

// A brokenNode is a node that a way breaks. Only the goroutine of its test may call its methods.
type brokenNode struct {
	lifeNode
	plugin    string
	hasDaemon bool

	brokenAt time.Time
	// judges counts the judges that were started; the last is the present one.
	judges int
	// firstTrue is nil until the node condition has been true.
	firstTrue atomic.Pointer[trueCondition]
	// followed holds the printed commands that have been run, and commandFailed says that one of them has failed.
	followed      []string
	commandFailed bool
	// release ends a hang that a way has caused; nil if there is none.
	release func()
}

// trueCondition is the first sight of a true node condition.
type trueCondition struct {
	at      time.Time
	message string
}

// healthyNode returns a node for a way, on which a judge has written and about which cleave says that all is well.
func (b brokenBed) healthyNode(t *testing.T, w way, side string) *brokenNode {
	t.Helper()
	n := b.joinForWay(t, w, side)
	must(t, create(t.Context(), b.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: n.Name}}))
	n.await("there is a service account", func() error {
		_, err := b.Client.CoreV1().ServiceAccounts(n.Name).Get(t.Context(), "default", metav1.GetOptions{})
		return err
	})
	n.createPod("resident", "system-node-critical", "exec "+residentSleep)
	n.startJudge()
	n.awaitPod("resident", "runs", pod.runs)
	n.await("the judge writes on the healthy node", n.judgeWrote)
	n.deleteJudge()
	n.awaitPod(n.judgeName(), "is gone", func(p pod) bool { return p.gone })

	if text, _ := n.runCleave(); !strings.HasPrefix(text, allClear) {
		t.Fatalf("the healthy node does not say %q:\n%s", allClear, text)
	}
	if said, failed := n.doctor(); failed {
		t.Fatalf("doctor fails on the healthy node:\n%s", said)
	}
	n.await("the plugin lists the healthy node as ok", func() error {
		if states := strings.Join(n.listedStates(), ","); !regexp.MustCompile(`^ok(,ok)*$`).MatchString(states) {
			return fmt.Errorf("its STATE is %q", states)
		}
		return nil
	})
	if n.hasDaemon {
		n.watchCondition()
	}
	return n
}

// joinForWay boots a node, joins it, and installs the daemon if the side has one. The end of the test removes the node.
func (b brokenBed) joinForWay(t *testing.T, w way, side string) *brokenNode {
	t.Helper()
	b.joining <- struct{}{}
	defer func() { <-b.joining }()
	node, err := b.Boot(t.Context(), kubeadm.NodeOptions{Name: w.name + "-" + side, RootMkfsArgs: []string{"-e", "remount-ro"}, Disks: w.disks, Prepare: b.files.Write})
	must(t, err)
	n := &brokenNode{lifeNode: lifeNode{diskNode: diskNode{b.testbed, node, t, b.cleave}}, plugin: b.plugin, hasDaemon: side == withDaemon}
	t.Cleanup(n.close)
	if w.prepare != nil {
		w.prepare(n)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must(t, n.Join(ctx))
	if n.hasDaemon {
		must(t, n.Put(rootfs.Files{"/etc/cleave/config.yaml": {Content: conditionConfig}}))
		n.sh("cleave install --yes")
	}
	return n
}

// close keeps the journal of a failed test, and removes the node, also from the plugin's list.
func (n *brokenNode) close() {
	ctx := context.WithoutCancel(n.t.Context())
	if n.release != nil {
		n.release()
	}
	if n.t.Failed() {
		limited, cancel := context.WithTimeout(ctx, commandLimit)
		defer cancel()
		journal, _ := n.Journal(limited) //nolint:errcheck // then it is empty
		if err := os.WriteFile(filepath.Join(n.t.ArtifactDir(), "journal.log"), []byte(journal), 0o600); err != nil {
			n.t.Error(err)
		}
	}
	must(n.t, errors.Join(n.Close(ctx), n.b.Client.CoreV1().Nodes().Delete(ctx, n.Name, metav1.DeleteOptions{})))
}

// try runs a script on the node, for a limited time.
func (n *brokenNode) try(script string) error {
	ctx, cancel := context.WithTimeout(n.t.Context(), commandLimit)
	defer cancel()
	_, _, err := outputOf(n.Command(ctx, "bash", "-c", script))
	return err
}

// reset boots the node again, with its filesystems checked.
func (n *brokenNode) reset() {
	n.t.Helper()
	if n.release != nil {
		n.release()
	}
	ctx, cancel := context.WithTimeout(n.t.Context(), patience)
	defer cancel()
	must(n.t, n.Reset(ctx))
}

// outputOf runs a command. It returns when the command's context ends, even if a child hangs in a filesystem.
func outputOf(cmd *exec.Cmd) (stdout, stderr string, err error) {
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &said, 5*time.Second
	if err = cmd.Run(); err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", cmd.Args[len(cmd.Args)-1], err, &out, &said)
	}
	return out.String(), said.String(), err
}

// createPod creates a pod with an emptyDir at /scratch.
func (n *brokenNode) createPod(name, priorityClass, script string) {
	n.t.Helper()
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().Pods(n.Name), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		NodeName: n.Name, PriorityClassName: priorityClass, AutomountServiceAccountToken: new(false), TerminationGracePeriodSeconds: new(int64(1)),
		Volumes: []corev1.Volume{{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}},
		Containers: []corev1.Container{{
			Name: "main", Image: kubeadm.Busybox, Command: []string{"sh", "-c", script},
			VolumeMounts: []corev1.VolumeMount{{Name: "scratch", MountPath: "/scratch"}},
		}},
	}}))
}

func (n *brokenNode) judgeName() string { return fmt.Sprint("judge-", n.judges) }

func (n *brokenNode) startJudge() {
	n.t.Helper()
	n.judges++
	n.createPod(n.judgeName(), "", judgeScript)
}

func (n *brokenNode) deleteJudge() {
	n.t.Helper()
	must(n.t, n.b.Client.CoreV1().Pods(n.Name).Delete(n.t.Context(), n.judgeName(), metav1.DeleteOptions{}))
}

// judgeStatus returns the last that was seen of the present judge.
func (n *brokenNode) judgeStatus() corev1.PodStatus {
	for _, p := range n.b.history.podsIn(n.Name) {
		if p.Name == n.judgeName() {
			return p.Status
		}
	}
	return corev1.PodStatus{}
}

// judgeRefused reports whether the kubelet has refused or evicted the present judge.
func (n *brokenNode) judgeRefused() bool { return n.judgeStatus().Phase == corev1.PodFailed }

// judgeWrote returns nil if the present judge runs and its log says that it has written, and else what is known of it.
func (n *brokenNode) judgeWrote() error {
	status := n.judgeStatus()
	if status.Phase != corev1.PodRunning {
		known := []string{string(status.Phase), status.Message}
		for _, c := range status.ContainerStatuses {
			if c.State.Waiting != nil {
				known = append(known, c.State.Waiting.Reason, c.State.Waiting.Message)
			}
		}
		return fmt.Errorf("it is %s", strings.Join(known, " "))
	}
	ctx, cancel := context.WithTimeout(n.t.Context(), 10*time.Second)
	defer cancel()
	log, err := n.b.Client.CoreV1().Pods(n.Name).GetLogs(n.judgeName(), &corev1.PodLogOptions{}).DoRaw(ctx)
	if err == nil && !strings.Contains(string(log), judgeSays) {
		err = fmt.Errorf("its log is %q", log)
	}
	return err
}

// A nodeAnswer is what `cleave` prints, and the findings of `cleave status -o json`.
type nodeAnswer struct {
	text     string
	findings []printedFinding
}

// A printedFinding has those keys of a finding's JSON that the tests read.
type printedFinding struct {
	Kind, Severity, Summary string
	Broken                  bool
	Steps                   []struct{ Command string }
}

// verdict returns the lines before the first empty one.
func (a nodeAnswer) verdict() string {
	verdict, _, _ := strings.Cut(a.text, "\n\n")
	return strings.TrimSpace(verdict)
}

func (a nodeAnswer) firstLine() string {
	first, _, _ := strings.Cut(a.text, "\n")
	return first
}

// runCleave runs cleave on the node, without a shell. It returns the standard output, and whether cleave has failed by itself.
func (n *brokenNode) runCleave(args ...string) (stdout string, failed bool) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), commandLimit)
	defer cancel()
	cmd := n.BoundCommand(ctx, append([]string{"/usr/local/bin/cleave"}, args...)...)
	stdout, stderr, err := outputOf(cmd)
	if ctx.Err() != nil {
		n.t.Errorf("cleave %s has not ended within %s:\n%s%s", strings.Join(args, " "), commandLimit, stdout, stderr)
		return stdout, false
	}
	if stdout == "" {
		n.t.Errorf("cleave %s has printed nothing: %v", strings.Join(args, " "), err)
		return "", false
	}
	return stdout, !cmd.ProcessState.Success()
}

func (n *brokenNode) doctor() (said string, failed bool) {
	n.t.Helper()
	return n.runCleave("doctor")
}

func (n *brokenNode) ask() nodeAnswer {
	n.t.Helper()
	text, _ := n.runCleave()
	encoded, _ := n.runCleave("status", "-o", "json")
	var status struct{ Findings []printedFinding }
	if err := json.Unmarshal([]byte(encoded), &status); err != nil {
		n.t.Errorf("cleave status -o json: %v\n%s", err, encoded)
	}
	return nodeAnswer{text: text, findings: status.Findings}
}

// listedStates returns the STATE in each of the node's rows of `kubectl cleave`.
func (n *brokenNode) listedStates() (states []string) {
	ctx, cancel := context.WithTimeout(n.t.Context(), commandLimit)
	defer cancel()
	line := n.b.Outside(n.plugin)
	list, _, err := outputOf(exec.CommandContext(ctx, line[0], line[1:]...))
	if err != nil {
		n.t.Logf("kubectl cleave: %v", err)
	}
	const stateColumn = 2
	for row := range strings.Lines(list) {
		cells := regexp.MustCompile(`  +`).Split(strings.TrimSpace(row), -1)
		if cells[0] == n.Name && len(cells) > stateColumn {
			states = append(states, cells[stateColumn])
		}
	}
	return states
}

// condition returns the node's condition CleaveStorageBroken, or an empty one. Any goroutine may call it.
func (n *brokenNode) condition() corev1.NodeCondition {
	for _, c := range n.b.history.node(n.Name).Status.Conditions {
		if c.Type == storageBroken {
			return c
		}
	}
	return corev1.NodeCondition{}
}

// watchCondition waits until the node condition is false, and from then on notes in firstTrue when it is true.
func (n *brokenNode) watchCondition() {
	n.t.Helper()
	if !n.within(fleetLimit, func() bool { return n.condition().Status == corev1.ConditionFalse }) {
		n.t.Fatalf("%s of the healthy node is %q, want False", storageBroken, n.condition().Status)
	}
	var watch sync.WaitGroup
	n.t.Cleanup(watch.Wait)
	watch.Go(func() {
		isTrue := func() bool { return n.condition().Status == corev1.ConditionTrue }
		if wait.Poll(n.t.Context(), 100*time.Millisecond, nil, isTrue) == nil {
			n.firstTrue.Store(&trueCondition{at: time.Now(), message: n.condition().Message})
		}
	})
}
