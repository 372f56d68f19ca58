package crio

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/leftovers"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/kube"
)

// busyPod is a pod of TestPrunes. It has a container for each image, which verifies that image.
type busyPod struct {
	name   string
	images []string
	// pulls says that it may pull them.
	pulls bool
	// gate, unless empty, is the image of an init container that waits for [busyNode.open], and fails if it is run again.
	gate string
	// crashes is how often each container fails before it stays.
	crashes int
}

// marks is a folder that the pod shares with the test.
func (n *busyNode) marks(p busyPod) string {
	return filepath.Join(n.node.Disks[diskImages].Path(), p.name)
}

func (n *busyNode) create(p busyPod) busyPod {
	testnode.Must(n.t, os.Mkdir(n.marks(p), 0o755))
	policy := corev1.PullNever
	if p.pulls {
		policy = corev1.PullIfNotPresent
	}
	container := func(name, image, script string) corev1.Container {
		n.used[image] = true
		return corev1.Container{
			Name: name, Image: image, ImagePullPolicy: policy, Command: []string{"/bin/sh", "-ec", script, name},
			VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}, {Name: "marks", MountPath: "/marks"}},
		}
	}
	spec := corev1.PodSpec{
		NodeName: kube.NodeName, HostNetwork: true, DNSPolicy: corev1.DNSDefault,
		Volumes: []corev1.Volume{
			{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
			{Name: "marks", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: n.marks(p)}}},
		},
	}
	if p.gate != "" {
		spec.InitContainers = []corev1.Container{container("gate", p.gate, "mkdir /data/once; until [ -e /marks/open ]; do sleep 0.2; done")}
	}
	for i, image := range p.images {
		spec.Containers = append(spec.Containers, container(fmt.Sprint("app", i), image, fmt.Sprintf(
			`trap 'exit 0' TERM; %s >>/data/$0; echo >>/marks/$0; [ $(wc -l </marks/$0) -gt %d ]; sleep 9999 & wait`, leftovers.Verify, p.crashes)))
	}
	_, err := n.plane.Client().CoreV1().Pods(kube.Namespace).Create(n.t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: p.name}, Spec: spec}, metav1.CreateOptions{})
	testnode.Must(n.t, err)
	return p
}

func (n *busyNode) open(p busyPod) {
	testnode.Must(n.t, os.WriteFile(filepath.Join(n.marks(p), "open"), nil, 0o600))
}

// awaitRunning waits until each container has verified its image and runs, after no other restarts than the planned ones.
func (n *busyNode) awaitRunning(p busyPod) (now *corev1.Pod) {
	n.left.Await("pod "+p.name+" runs", func() (err error) {
		if now, err = n.plane.Pod(n.t.Context(), p.name); err != nil {
			return err
		}
		if !kube.Runs(now) {
			return fmt.Errorf("it is %v", &now.Status)
		}
		for _, c := range now.Status.ContainerStatuses {
			runs, err := os.ReadFile(filepath.Join(n.marks(p), c.Name))
			if !c.Ready || int(c.RestartCount) != p.crashes || len(runs) != p.crashes+1 {
				return errors.Join(err, fmt.Errorf("after %d good starts it has %v", len(runs), &c))
			}
		}
		return nil
	})
	return now
}

// retire deletes all but the newest pods, each once it runs.
func (n *busyNode) retire(keep int) {
	for ; len(n.pods) > keep; n.pods = n.pods[1:] {
		n.awaitRunning(n.pods[0])
		testnode.Must(n.t, n.plane.Client().CoreV1().Pods(kube.Namespace).Delete(n.t.Context(), n.pods[0].name, metav1.DeleteOptions{}))
	}
}

// startResident starts the pod that stays, with its volume and rotated logs.
func (n *busyNode) startResident(image string) busyPod {
	p := n.create(busyPod{name: "resident", images: []string{image}, crashes: 1})
	uid, folders := string(n.awaitRunning(p).UID), n.node.Cleave.Config().Filesystems
	n.left.Keep(filepath.Join(folders.NodeFS, "pods", uid, "volumes"), n.marks(p))
	n.left.RotatedLogs(filepath.Join(folders.Logs, kube.Namespace+"_resident_"+uid, "app0", "1.log"))
	return p
}

// awaitAlone waits until that is the only pod.
func (n *busyNode) awaitAlone() {
	n.left.Await("the deleted pods are gone", func() error {
		list, err := n.plane.Client().CoreV1().Pods(kube.Namespace).List(n.t.Context(), metav1.ListOptions{})
		if err == nil && len(list.Items) > 1 {
			err = fmt.Errorf("%s is %v", list.Items[0].Name, &list.Items[0].Status)
		}
		return err
	})
}

// restart stops the only sandbox, and waits until the kubelet has started its pod again.
func (n *busyNode) restart(p busyPod) {
	sandboxes, err := n.client.Runtime.ListPodSandbox(n.t.Context(), &runtimeapi.ListPodSandboxRequest{})
	if testnode.Must(n.t, err); len(sandboxes.GetItems()) != 1 {
		n.t.Fatalf("want only the sandbox of %s: %v", p.name, sandboxes)
	}
	n.awaitRunning(p)
	_, err = n.client.Runtime.StopPodSandbox(n.t.Context(), &runtimeapi.StopPodSandboxRequest{PodSandboxId: sandboxes.GetItems()[0].GetId()})
	testnode.Must(n.t, err)
	p.crashes++
	n.awaitRunning(p)
}

// checkEvents finds the failures that the kubelet has got over by trying again.
func (n *busyNode) checkEvents() {
	events, err := n.plane.Client().CoreV1().Events(kube.Namespace).List(n.t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.kind=Pod"})
	if testnode.Must(n.t, err); len(events.Items) == 0 {
		n.t.Error("the kubelet has reported no event")
	}
	for _, e := range events.Items {
		if e.Type == corev1.EventTypeWarning && !strings.HasPrefix(e.Message, "Back-off restarting failed container app") {
			n.t.Errorf("pod %s: %s: %s", e.InvolvedObject.Name, e.Reason, e.Message)
		}
	}
}
