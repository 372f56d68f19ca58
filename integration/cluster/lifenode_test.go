package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/mutate"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/wait"
)

// A form is a way to use a second disk.
type form struct {
	name string
	// flags are those of `cleave install`; none for a node without cleave, which mounts the disk at containerd's root.
	flags string
}

var (
	plainMount  = form{name: "mount"}
	imagesApart = form{"images", "--images " + secondDisk}
	bothApart   = form{"both", "--images " + secondDisk + " --containers " + secondDisk}
	layersApart = form{"containers", "--containers " + secondDisk}
	// imagesInCRI is what a node with Falco gets.
	imagesInCRI = form{"images-cri", "--mode cri --images " + secondDisk}
	threeDisks  = form{"three", "--images /disks/larger --containers " + secondDisk}
)

func (f form) mountpoint() string {
	if f == plainMount {
		return "/var/lib/containerd"
	}
	return secondDisk
}

// lifeBed is a cluster with the kubelet's default settings, whose nodes have disks to swap.
type lifeBed struct {
	*testbed
	cleave string
}

func newLifeBed(t *testing.T) lifeBed {
	t.Helper()
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots a cluster: make test-two-disks and make bench-two-disks run it")
	}
	return bootLifeBed(t)
}

func bootLifeBed(t *testing.T) lifeBed {
	t.Helper()
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	cleave, err := cluster.Cleave(t.Context(), t.TempDir())
	must(t, err)
	programs, err := cluster.Programs(t.Context(), t.Output(), "1.34")
	must(t, err)
	b := lifeBed{&testbed{lab: need.Lab(t)}, cleave}
	b.Cluster, err = kubeadm.Init(t.Context(), b.lab, kubeadm.Options{
		Programs: programs, Progress: t.Output(), Binds: []nspawn.Bind{{Host: cleave, Machine: "/usr/local/bin/cleave"}},
	})
	must(t, err)
	t.Cleanup(func() { must(t, b.Registry.Close()) })
	b.history = watchCluster(t, b.Client)
	return b
}

// push makes an image of busybox and some layers, with a volume at /data, and returns its name.
func (b lifeBed) push(t *testing.T, name string, layers ...image.Layer) string {
	t.Helper()
	built, err := image.Busybox(t.Context(), image.Config{Volumes: []string{"/data"}})
	must(t, err)
	payload, err := image.Payload(name, layers)
	must(t, err)
	more, err := payload.Layers()
	must(t, err)
	built, err = mutate.AppendLayers(built, more...)
	must(t, err)
	ref := "images.test/" + name + ":1"
	_, err = b.Registry.Push(t.Context(), ref, built)
	must(t, err)
	return ref
}

// lifeNode is a node with a namespace of the same name. Its /etc/fstab mounts one of its disks, which are below /disks.
type lifeNode struct {
	diskNode
	form
}

// nodeSpec says how a node differs from the usual one.
type nodeSpec struct {
	// rootMiB and diskMiB are 2048 unless set.
	rootMiB, diskMiB int64
	// copyOf is a folder of the host whose content the first disk gets.
	copyOf string
	// containerd and shim are those of 1.7; empty for the usual ones.
	containerd, shim string
}

const configOf17 = `version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "images.test/sandbox:1"
restrict_oom_score_adj = true
registry.config_path = "/etc/containerd/certs.d"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options.SystemdCgroup = true
`

func fstab(diskName, mountpoint string) rootfs.Files {
	return rootfs.Files{"/etc/fstab": {Content: fmt.Sprintf("/disks/%s %s none bind,nofail 0 0\n", diskName, mountpoint)}}
}

// boot starts a node that has the disk a mounted, and neither cleave nor a cluster yet.
func (b lifeBed) boot(t *testing.T, name string, f form, s nodeSpec) lifeNode {
	t.Helper()
	size := disk.Spec{SizeBytes: max(s.diskMiB, 2048) << 20, MkfsArgs: []string{"-m", "0"}, Options: []string{"discard"}}
	larger := size
	larger.SizeBytes *= 2
	node, err := b.Boot(t.Context(), kubeadm.NodeOptions{
		Name: name, RootBytes: max(s.rootMiB, 2048) << 20, Containerd: s.containerd, Shim: s.shim,
		Disks: map[string]disk.Spec{"/disks/a": size, "/disks/empty": size, "/disks/larger": larger},
		Prepare: func(root string) error {
			files := fstab("a", f.mountpoint())
			if f == plainMount { // as a careful operator does
				files["/etc/systemd/system/containerd.service.d/disk.conf"] = rootfs.File{Content: "[Unit]\nAssertPathIsMountPoint=/var/lib/containerd\nAfter=var-lib-containerd.mount\n"}
			}
			if s.containerd != "" {
				files["/etc/containerd/config.toml"] = rootfs.File{Content: configOf17}
			}
			if s.copyOf != "" {
				if out, err := exec.CommandContext(t.Context(), "cp", "-a", s.copyOf+"/.", root+"/disks/a").CombinedOutput(); err != nil {
					return fmt.Errorf("copy the disk: %w: %s", err, out)
				}
			}
			return errors.Join(files.Write(root), os.MkdirAll(root+f.mountpoint(), 0o755))
		},
	})
	must(t, err)
	n := lifeNode{diskNode{b.testbed, node, t, b.cleave}, f}
	t.Cleanup(func() {
		ctx := context.WithoutCancel(t.Context())
		if t.Failed() {
			journal, _ := n.Journal(ctx) //nolint:errcheck // then it is empty
			must(t, os.WriteFile(t.ArtifactDir()+"/"+name+".log", []byte(journal), 0o600))
			t.Log("the journal is in", t.ArtifactDir())
		}
		must(t, node.Close(ctx))
	})
	must(t, create(t.Context(), b.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}))
	n.await("there is a service account", func() error {
		_, err := b.Client.CoreV1().ServiceAccounts(name).Get(t.Context(), "default", metav1.GetOptions{})
		return err
	})
	return n
}

// join is boot for a node that is in the cluster and has its form.
func (b lifeBed) join(t *testing.T, name string, f form, s nodeSpec) lifeNode {
	t.Helper()
	n := b.boot(t, name, f, s)
	must(t, n.Join(t.Context()))
	n.install()
	return n
}

func (n lifeNode) install() {
	n.t.Helper()
	if n.form != plainMount {
		n.sh("cleave install " + n.flags + " --yes")
	}
}

func (n lifeNode) out(script string) string {
	n.t.Helper()
	out, err := n.Shell(n.t.Context(), script)
	must(n.t, err)
	return strings.TrimSpace(out)
}

// mib is a column of df for a path, such as used.
func (n lifeNode) mib(column, path string) int {
	n.t.Helper()
	mib, err := strconv.Atoi(n.out("sync -f " + path + "; df -m --output=" + column + " " + path + " | tail -1"))
	must(n.t, err)
	return mib
}

// leave fills the disk of a folder until so many MiB are free.
func (n lifeNode) leave(folder string, mib int) {
	n.t.Helper()
	n.sh(fmt.Sprintf("fallocate -l %dM %s/ballast", n.mib("avail", folder)-mib, folder))
}

// create makes a pod, without waiting for it.
func (n lifeNode) create(name, ref string, pull corev1.PullPolicy, script string) {
	n.t.Helper()
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().Pods(n.Name), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		NodeName: n.Name, AutomountServiceAccountToken: new(false), TerminationGracePeriodSeconds: new(int64(1)),
		Tolerations: []corev1.Toleration{{Key: corev1.TaintNodeUnreachable, Operator: corev1.TolerationOpExists}},
		Containers:  []corev1.Container{{Name: name, Image: ref, ImagePullPolicy: pull, Command: []string{"sh", "-c", script}}},
	}}))
}

// start makes a pod, and waits until it runs or the kubelet has refused it.
func (n lifeNode) start(name, ref, script string) {
	n.t.Helper()
	n.create(name, ref, corev1.PullIfNotPresent, script)
	n.awaitPod(name, "runs or has ended", func(p pod) bool { return p.runs() || p.ended() })
}

// has checks that the node has an image, by a pod that may not pull it.
func (n lifeNode) has(name, ref string) {
	n.t.Helper()
	n.create(name, ref, corev1.PullNever, idle)
	n.awaitPod(name, "runs without a pull", pod.runs)
}

func (n lifeNode) remove(names ...string) {
	n.t.Helper()
	for _, name := range names {
		must(n.t, n.b.Client.CoreV1().Pods(n.Name).Delete(n.t.Context(), name, metav1.DeleteOptions{}))
	}
	for _, name := range names {
		n.awaitPod(name, "is gone", func(p pod) bool { return p.gone })
	}
}

// in runs a script in a pod's container, once that runs.
func (n lifeNode) in(name, script string) (out string) {
	n.t.Helper()
	n.await(name+" runs "+script, func() (err error) {
		if out, err = n.Shell(n.t.Context(), "crictl exec $(crictl ps -q --name '^"+name+"$') sh -c '"+script+"'"); err != nil {
			<-time.After(time.Second)
		}
		return err
	})
	return strings.TrimSpace(out)
}

// harmed lists what has happened to those of some pods that were evicted or restarted.
func (n lifeNode) harmed(names ...string) (out []string) {
	for _, p := range n.b.history.podsIn(n.Name) {
		if slices.Contains(names, p.Name) && p.harm() != "" && (!p.gone || p.harm() == "evicted") {
			out = append(out, p.Name+" "+p.harm())
		}
	}
	slices.Sort(out)
	return out
}

// swap boots the node with another disk.
func (n lifeNode) swap(diskName string) {
	n.t.Helper()
	must(n.t, n.Put(fstab(diskName, n.mountpoint())))
	must(n.t, n.Reboot(n.t.Context()))
}

// ready is the status of the node's condition Ready.
func (n lifeNode) ready() (corev1.NodeCondition, error) {
	node, err := n.b.Client.CoreV1().Nodes().Get(n.t.Context(), n.Name, metav1.GetOptions{})
	if err != nil {
		return corev1.NodeCondition{}, err
	}
	at := slices.IndexFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady })
	return node.Status.Conditions[at], nil
}

func (n lifeNode) awaitReady(ready bool) (c corev1.NodeCondition) {
	n.t.Helper()
	n.await(fmt.Sprint("the node's readiness is ", ready), func() (err error) {
		if c, err = n.ready(); err == nil && (c.Status == corev1.ConditionTrue) != ready {
			err = fmt.Errorf("it is %s: %s", c.Status, c.Message)
		}
		return err
	})
	return c
}

// within reports whether something comes about in some time.
func (n lifeNode) within(limit time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(n.t.Context(), limit)
	defer cancel()
	return wait.Poll(ctx, time.Second, nil, done) == nil
}

// remedy is the command that begins with a word in the first line of `cleave status`.
func (n lifeNode) remedy(cause, word string) string {
	n.t.Helper()
	n.says("cleave status | head -1", "^STOP +no pod can start: .*"+cause+".*")
	first, _, _ := strings.Cut(n.out("cleave status || true"), "\n")
	_, command, found := strings.Cut(first, "`"+word)
	if command, _, _ = strings.Cut(command, "`"); !found {
		n.t.Fatalf("no command %s in: %s", word, first)
	}
	return word + command
}
