package crio

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/kube/report"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/wait"
)

// A database fills its hostPath, with default event settings. It is warned, and its budget keeps it untouched.
// Without the budget it is evicted, and every view names its waiting successor until the hold is lifted.
func TestNoSilentOutage(t *testing.T) {
	if !long() {
		t.Skipf("takes minutes: `make test-crio` runs it")
	}
	settings := eviction(map[string]string{"nodefs.available": "89%"})
	settings["evictionPressureTransitionPeriod"] = "10m"
	c := start(t, options{mode: config.ModeCRI, settings: settings, containersBytes: 20 << 30, cleave: func(cfg *config.Config) {
		cfg.Reclaim.Enabled, cfg.Reclaim.Evict = true, true
	}})
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	budgets := c.plane.Client().PolicyV1().PodDisruptionBudgets(kube.Namespace)
	budget := &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "db"}, Spec: policyv1.PodDisruptionBudgetSpec{MinAvailable: new(intstr.FromInt32(1)), Selector: &metav1.LabelSelector{}},
	}
	if _, err := budgets.Create(ctx, budget, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	testnode.Prints(ctx, t, c.node.Cleave, "Reclaim: no deletion or eviction is due yet", "status", "--all")
	// It slows down 90 MiB above the threshold, inside the reserve, so that the kubelet never acts.
	const fills = `exec 3>>/data/table
		while true; do
			set -- $(stat -f -c '%a %b %S' /data)
			n=40; [ $(($1 - $2*89/100)) -gt $((90*1024*1024/$3)) ] || n=1
			dd if=/dev/zero bs=512k count=$n 2>/dev/null >&3; sleep 1
		done`
	c.createDatabase(ctx, t, "db-0", fills)
	t.Log(c.event(ctx, t, report.PodWriter, "db-0").Note)
	testnode.Prints(ctx, t, c.node.Cleave, `SOON .* growing fastest: \S+/db-0`, "status")
	testnode.Prints(ctx, t, c.node.Cleave, `db-0 stays: it fills the disk, but its disruption budget forbids`, "explain", "db-0")
	testnode.Prints(ctx, t, c.node.Cleave, `(?s)requested .* stays +\S+/db-0 keeps running`, "timeline")
	c.stillRuns(ctx, t, "db-0")
	if s, err := c.node.Cleave.Status(ctx); err != nil || s.Reclaim.Counts.Evicted+s.Reclaim.Counts.EvictionsFailed > 0 || s.Last != nil && strings.Contains(s.Last.Text, "evicted") {
		t.Errorf("after the refusal: %+v, %+v, %v", s.Reclaim, s.Last, err)
	}
	if notes := c.notesOn(ctx, t, "db-0"); strings.Contains(notes, "Evicted") {
		t.Errorf("after the refusal its events are\n%s", notes)
	}

	if err := budgets.Delete(ctx, "db", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	t.Log(c.event(ctx, t, report.Evicted, "db-0").Note)
	testnode.Prints(ctx, t, c.node.Cleave, `(?s)cleave evicted \S+/db-0.* 1 pod evicted`, "status", "--all")
	c.createDatabase(ctx, t, "db-1", "sleep 100000")
	const held = kube.Namespace + "/db-1 is held back: "
	testnode.Prints(ctx, t, c.node.Cleave, "^cleave holds back 1 pod.*\nHELD   "+held, "status")
	testnode.Prints(ctx, t, c.node.Cleave, "^HELD   "+held, "explain", "db-1")
	testnode.Prints(ctx, t, c.node.Cleave, `held back +\S+/db-1 by cleave: `, "timeline")
	if out, err := testnode.Command(ctx, c.node.Cleave, "doctor").CombinedOutput(); !strings.Contains(string(out), held) {
		t.Errorf("doctor says %s: %v", out, err)
	}
	if page, err := c.node.Cleave.Metrics(ctx); !strings.Contains(page, `cleave_pod_hold_seconds{namespace="`+kube.Namespace+`",pod="db-1"`) {
		t.Errorf("no metric has the hold: %v", err)
	}
	wait.Eventually(ctx, t, "its event says until when, and how to lift the hold", func() error {
		if notes := c.notesOn(ctx, t, "db-1"); !strings.Contains(notes, "cannot start here before 2") || !strings.Contains(notes, "`cleave pause`") {
			return fmt.Errorf("its events are %q", notes)
		}
		return nil
	})

	testnode.Prints(ctx, t, c.node.Cleave, "paused", "pause")
	if _, err := c.plane.WaitPod(ctx, "db-1", "run", kube.Runs); err != nil {
		t.Fatal(err)
	}
	testnode.Prints(ctx, t, c.node.Cleave, "go on", "resume")
	testnode.Prints(ctx, t, c.node.Cleave, "^No disk is short", "status")
}

// createDatabase creates a pod of a StatefulSet that has a hostPath on the disk of the containers at /data.
func (c *cluster) createDatabase(ctx context.Context, t *testing.T, name, script string) {
	t.Helper()
	data := &corev1.HostPathVolumeSource{Path: filepath.Join(c.node.Disks[diskContainers].Path(), "db"), Type: new(corev1.HostPathDirectoryOrCreate)}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db", UID: "db", Controller: new(true)}}},
		Spec: corev1.PodSpec{
			NodeSelector: map[string]string{corev1.LabelHostname: kube.NodeName},
			NodeName:     kube.NodeName, TerminationGracePeriodSeconds: new(int64(1)), Volumes: []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: data}}},
			Containers: []corev1.Container{{
				Name: "main", Image: node.BusyboxImage, ImagePullPolicy: corev1.PullIfNotPresent, Command: []string{"sh", "-c", script},
				VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}},
			}},
		},
	}
	if _, err := c.plane.Client().CoreV1().Pods(kube.Namespace).Create(ctx, pod, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// notesOn are the reasons and messages of a pod's events.
func (c *cluster) notesOn(ctx context.Context, t *testing.T, name string) string {
	t.Helper()
	list, err := c.plane.Client().CoreV1().Events(kube.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.name=" + name})
	if err != nil {
		t.Fatal(err)
	}
	var notes strings.Builder
	for _, e := range list.Items {
		fmt.Fprintf(&notes, "%s: %s\n", e.Reason, e.Message)
	}
	return notes.String()
}
