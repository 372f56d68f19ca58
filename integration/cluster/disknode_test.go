package cluster_test

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/wait"
)

const secondDisk = "/mnt/second"

// diskNode is a node with a namespace of the same name.
type diskNode struct {
	b *testbed
	*kubeadm.Node
	t      *testing.T
	cleave string
}

func (n diskNode) await(what string, done func() error) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), patience)
	defer cancel()
	must(n.t, wait.Until(ctx, what, done))
}

func (n diskNode) sh(script string) {
	n.t.Helper()
	_, err := n.Shell(n.t.Context(), script)
	must(n.t, err)
}

// says waits until the output of a script matches a pattern.
func (n diskNode) says(script, pattern string) {
	n.t.Helper()
	var out string
	n.await(script+" prints "+pattern, func() error {
		if out, _ = n.Shell(n.t.Context(), script); !regexp.MustCompile(pattern).MatchString(out) { //nolint:errcheck // doctor fails
			<-time.After(time.Second) // each try starts a program
			return errors.New(out)
		}
		return nil
	})
	n.t.Logf("%s: %s", script, regexp.MustCompile(pattern).FindString(out))
}

// pod starts a pod with volumes, each at a folder of its name, and waits until it runs.
func (n diskNode) pod(name, script string, volumes ...corev1.Volume) {
	n.t.Helper()
	c := corev1.Container{Name: "main", Image: kubeadm.Busybox, Command: []string{"sh", "-c", script}}
	for _, v := range volumes {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: v.Name, MountPath: "/" + v.Name})
	}
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().Pods(n.Name), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		NodeName: n.Name, HostNetwork: true, AutomountServiceAccountToken: new(false), Containers: []corev1.Container{c}, Volumes: volumes,
	}}))
	n.awaitPod(name, "runs", pod.runs)
}

func (n diskNode) awaitPod(name, what string, is func(pod) bool) {
	n.t.Helper()
	n.await(name+" "+what, func() error {
		if !slices.ContainsFunc(n.b.history.podsIn(n.Name), func(p pod) bool { return p.Name == name && is(p) }) {
			return errors.New("not so")
		}
		return nil
	})
}
