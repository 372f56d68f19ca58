package inside

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/cleave-cri/cleave/lab/guestnode"
	"github.com/cleave-cri/cleave/lab/kube"
)

// freshEnv is set on a plain node with Kubernetes that keeps its root over a reboot.
const freshEnv = "CLEAVE_INSIDE_FRESH"

func freshNode(t *testing.T) crioNode {
	t.Helper()
	inGuest(t)
	if os.Getenv(freshEnv) != "1" {
		t.Skip("the host's TestFreshMachine boots the node for this test")
	}
	tellAtEnd(t)
	plane, err := kube.Connect(guestnode.APIServerURL, guestnode.Token, guestnode.NodeName)
	if err != nil {
		t.Fatal(err)
	}
	return crioNode{plane}
}

// TestImagesBeforeReboot runs the README's install. The host then reboots the node.
func TestImagesBeforeReboot(t *testing.T) {
	c := freshNode(t)
	c.awaitReady(t)
	run(t, "rm", "-r", "/etc/cleave")
	before, err := json.Marshal(etc(t))
	if err != nil {
		t.Fatal(err)
	}
	write(t, keptFiles, string(before))
	run(t, "cleave", "install", "--images", imagesDisk+"/second", "--yes")
	c.awaitReady(t)
	doctorIsSilent(t)
}

// TestImagesAfterReboot follows TestImagesBeforeReboot. Its subtests build on each other.
func TestImagesAfterReboot(t *testing.T) {
	c := freshNode(t)
	c.awaitReady(t)
	c.runIdle(t, innocent)
	t.Run("doctor", func(t *testing.T) { doctorIsSilent(t) })
	if !t.Run("the kubelet evicts the writer", c.testWriterGoes) {
		t.FailNow()
	}
	t.Run("uninstall", func(t *testing.T) {
		var before map[string]string
		if err := json.Unmarshal([]byte(read(t, keptFiles)), &before); err != nil {
			t.Fatal(err)
		}
		c.drain(t)
		run(t, "cleave", "uninstall", "--yes")
		if d := differences(before, etc(t)); len(d) > 0 {
			t.Errorf("after the uninstall these differ from before: %q", d)
		}
		c.awaitReady(t)
		c.runIdle(t, "last")
	})
}

// awaitReady waits until the kubelet that runs now answers, and its node takes pods.
func (c crioNode) awaitReady(t *testing.T) {
	t.Helper()
	eventually(t, "the node is ready", func() error {
		if _, err := summary(t.Context()); err != nil {
			return err
		}
		node, err := c.node(t.Context())
		if err != nil {
			return err
		}
		return errors.Join(condition(node, corev1.NodeReady, corev1.ConditionTrue), condition(node, corev1.NodeDiskPressure, corev1.ConditionFalse))
	})
}

// drain deletes all pods, as the uninstall asks for while they use the split snapshotter.
func (c crioNode) drain(t *testing.T) {
	t.Helper()
	now := metav1.DeleteOptions{GracePeriodSeconds: new(int64(1))}
	if err := c.plane.Client().CoreV1().Pods(kube.Namespace).DeleteCollection(t.Context(), now, metav1.ListOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the kubelet has removed the pods", func() error {
		if left := run(t, "ctr", "--namespace", "k8s.io", "containers", "list", "--quiet"); left != "" {
			return fmt.Errorf("containerd still has %s", left)
		}
		return nil
	})
}

func (c crioNode) runIdle(t *testing.T, name string) {
	t.Helper()
	c.create(t, kube.PodSpec{Name: name, Command: shell("dd if=/dev/zero of=/f bs=1M count=3; sleep 100000")})
	c.wait(t, name, "run", kube.Runs)
}

// writerRests is longer than the kubelet's figures can be old. After a shorter rest cleave would evict in the kubelet's place.
const writerRests = 100 * time.Second

// testWriterGoes fills the root disk in two steps, so that the kubelet has measured the writer when the
// disk crosses its default threshold of 10 %.
func (c crioNode) testWriterGoes(t *testing.T) {
	var disk syscall.Statfs_t
	if err := syscall.Statfs("/", &disk); err != nil {
		t.Fatal(err)
	}
	percent := disk.Blocks * uint64(disk.Frsize) / 100
	firstBytes := disk.Bavail*uint64(disk.Frsize) - 15*percent
	c.create(t, kube.PodSpec{Name: writer, Command: shell(fmt.Sprintf("fallocate -l %d /f; sleep 100000", firstBytes))})
	eventually(t, "the kubelet has measured the writer", func() error {
		s, err := summary(t.Context())
		if err != nil {
			return err
		}
		measured := func(p stats.PodStats) bool {
			return p.EphemeralStorage != nil && p.EphemeralStorage.UsedBytes != nil && *p.EphemeralStorage.UsedBytes >= firstBytes
		}
		if !slices.ContainsFunc(s.Pods, measured) {
			return fmt.Errorf("no pod has %d bytes", firstBytes)
		}
		return kube.EqualsDisk(s.Node.Runtime.ImageFs, imagesDisk)
	})
	<-time.After(writerRests)
	if _, err := c.plane.Exec(t.Context(), writer, "fallocate", "-l", fmt.Sprint(8*percent), "/g"); err != nil {
		t.Fatal(err)
	}
	message := c.evicted(t, writer).Status.Message
	t.Log(message)
	if !strings.HasPrefix(message, "The node was low on resource: ephemeral-storage") {
		t.Errorf("that is not the kubelet's message")
	}
	run(t, "journalctl", "--boot", "--unit", "kubelet", "--grep", "pods ranked for eviction.*"+writer)
	eventually(t, "the writer's space is free", func() error {
		if err := syscall.Statfs("/", &disk); err != nil || disk.Bavail*uint64(disk.Frsize) < firstBytes {
			return fmt.Errorf("%d blocks are available: %w", disk.Bavail, err)
		}
		return nil
	})
	c.stillRuns(t, innocent)
}
