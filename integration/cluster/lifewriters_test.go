package cluster_test

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

func (f form) writesToRoot() bool { return f == imagesApart || f == imagesInCRI }

// leaveForLayers fills the disk of writable layers until so many MiB are free.
func (n lifeNode) leaveForLayers(mib int) {
	if n.form.writesToRoot() {
		n.leave("/", mib)
	} else {
		n.leave("/disks/a", mib)
	}
}

// leaveAboveThreshold is leaveForLayers for an amount above the kubelet's threshold: that of nodefs, or of imagefs.
func (n lifeNode) leaveAboveThreshold(mib int) {
	if n.form.writesToRoot() {
		n.leaveForLayers(n.mib("size", "/")/10 + mib)
	} else {
		n.leaveForLayers(n.mib("size", "/disks/a")*15/100 + mib)
	}
}

func writes(mibPerSecond int) string {
	return fmt.Sprintf("i=0; while :; do i=$((i+1)); fallocate -l %dM /$i; sleep 0.25; done", mibPerSecond/4)
}

// runAway has a pod fill the disk of its writable layer. In mode crio cleave has to correct so many evictions of the kubelet.
func (n lifeNode) runAway(mibPerSecond, freeMiB, corrected int) []string {
	n.leaveForLayers(freeMiB)
	<-time.After(20 * time.Second) // the kubelet has seen the disk as it is
	n.start("writer", kubeadm.Busybox, writes(mibPerSecond))
	harm := n.awaitEviction("writer")
	if n.form == imagesApart {
		n.says("journalctl -u cleave | grep -c 'evicting a pod' || true", fmt.Sprintf("^%d\n", corrected))
		if !n.b.history.tainted(n.Name) {
			n.t.Error("the node has no DiskPressure, so the scheduler sends the next pod")
		}
	}
	return harm
}

// creep has a pod cross the threshold with a tiny share of the disk.
func (n lifeNode) creep() []string {
	n.leaveAboveThreshold(100)
	<-time.After(20 * time.Second)
	n.start("writer", kubeadm.Busybox, "sleep 2; "+writes(4))
	return n.awaitEviction("writer")
}

// burstThenFill has the host cross the threshold by less than a pod has just written.
func (n lifeNode) burstThenFill() []string {
	n.start("large", kubeadm.Busybox, "sleep 3; fallocate -l 800M /data.bin; "+idle)
	<-time.After(25 * time.Second)
	n.leaveAboveThreshold(-200)
	return n.awaitEviction("large")
}

// deployWriters runs a Deployment for some minutes. At most one replacement of each pod may reach the node before DiskPressure.
func (n lifeNode) deployWriters(replicas int32, script string) []string {
	n.leaveAboveThreshold(1300)
	<-time.After(20 * time.Second)
	labels, deployments := map[string]string{"app": "writer"}, n.b.Client.AppsV1().Deployments(n.Name)
	must(n.t, create(n.t.Context(), deployments, &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "writer"}, Spec: appsv1.DeploymentSpec{
		Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: labels},
		Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: corev1.PodSpec{
			NodeSelector: map[string]string{corev1.LabelHostname: n.Name},
			Containers:   []corev1.Container{{Name: "writer", Image: kubeadm.Busybox, Command: []string{"sh", "-c", script}}},
		}},
	}}))
	<-time.After(120 * time.Second)
	started, err := n.b.Client.CoreV1().Events(n.Name).List(n.t.Context(), metav1.ListOptions{FieldSelector: "reason=Started"})
	must(n.t, err)
	evicted := slices.DeleteFunc(n.b.history.podsIn(n.Name), func(p pod) bool {
		ran := slices.ContainsFunc(started.Items, func(e corev1.Event) bool { return e.InvolvedObject.UID == p.UID })
		return p.Labels["app"] != "writer" || p.harm() != "evicted" || !ran
	})
	if n.t.Log(len(evicted), "writers were evicted"); len(evicted) == 0 || len(evicted) > 2*int(replicas) {
		n.t.Errorf("%d writers were evicted, of %d replicas", len(evicted), replicas)
	}
	must(n.t, deployments.Delete(n.t.Context(), "writer", metav1.DeleteOptions{}))
	return n.harmed(bystanders...)
}
