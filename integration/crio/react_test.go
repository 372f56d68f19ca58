package crio

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/integration/testnode"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/kube/report"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/wait"
)

// KSS-24 reversed: cleave's figures are seconds old while the kubelet's are up to a minute old, so
// with cleave the pod that fills the disk is evicted, and the innocent one stays.
// Evictions go through the API, or through the method for nodes without one, which ends the pod's
// sandbox and leaves its record to a kubelet that may run it again. Both evictors are on.
func TestKSS24_CleaveEvictsTheFiller(t *testing.T) {
	for _, tc := range []struct {
		mode     config.Mode
		separate bool
		by       config.EvictBy
	}{
		{config.ModeCRIO, false, config.EvictByKubernetes},
		{config.ModeCRI, true, config.EvictByKubernetes},
		{config.ModeCRI, false, config.EvictStandalone},
	} {
		layout := engine.Split
		if tc.separate {
			layout = engine.Separate
		}
		t.Run(fmt.Sprintf("%s, %s, by %s", tc.mode, layout, tc.by), func(t *testing.T) { evictsTheFiller(t, tc.mode, tc.separate, tc.by) })
	}
}

// evictsTheFiller fails the test unless the writer is evicted, and no other pod. If cleave evicted
// it, its containers are gone and its space is free, and after the transition period the node's
// condition ends, too.
//
// The disk of writable layers has 20 GiB (sparse), with 1 GiB above the threshold: some ten seconds
// of the fast writer, in which cleave has to identify it and have it ended. The log says how much
// of that was written. On a separate node the innocent pod uses more than the writer ever does, on
// another disk.
func evictsTheFiller(t *testing.T, mode config.Mode, separate bool, by config.EvictBy) {
	t.Helper()
	const rate = 100 // MiB a second
	settings := eviction(map[string]string{"nodefs.available": "89%"})
	c := start(t, options{mode: mode, separate: separate, settings: settings, containersBytes: 20 << 30, cleave: func(cfg *config.Config) {
		cfg.Reclaim.Enabled, cfg.Reclaim.Evict, cfg.Reclaim.EvictBy = true, true, by
		cfg.Kube.Events, cfg.Kube.Conditions = true, true
	}})
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	stays := innocent()
	if separate {
		stays.Command = []string{"sh", "-c", "fallocate -l 2000M /data/f; sleep 100000"}
	}
	for _, s := range []kube.PodSpec{stays, fill(rate)} {
		if _, err := c.plane.Run(ctx, s); err != nil {
			t.Fatal(err)
		}
	}
	wait.Eventually(ctx, t, "cleave decides", func() error {
		s, err := c.node.Cleave.Status(ctx)
		switch {
		case err != nil:
			return err
		case s.Reclaim == nil || s.Reclaim.LookedAt == nil || s.Reclaim.Problem != "" || s.Reclaim.Outcome != engine.Calm:
			return fmt.Errorf("its status is %+v", s.Reclaim)
		case separate != (s.Layout == fsstats.LayoutSeparate):
			t.Fatalf("the layout is %s", s.Layout)
		}
		return nil
	})
	wait.Eventually(ctx, t, "the conditions are there", func() error {
		return c.conditions(ctx, corev1.ConditionFalse, corev1.ConditionFalse, corev1.ConditionFalse)
	})
	// What it writes later would count as space that the writer has not given back.
	wait.Eventually(ctx, t, "the innocent pod has written its file", func() error {
		_, err := c.plane.Exec(ctx, "innocent", "sh", "-c", "[ $(stat -c %s /data/f) -ge $((100 << 20)) ]")
		return err
	})
	containers := c.node.Disks[diskContainers].Path()
	before, err := availableBytes(containers)
	if err != nil {
		t.Fatal(err)
	}
	writer, err := c.plane.Pod(ctx, "writer")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.plane.Exec(ctx, "writer", "touch", "/go"); err != nil {
		t.Fatal(err)
	}
	began, least, byKubelet := time.Now(), before, false
	wait.Eventually(ctx, t, "the writer is gone", func() error {
		if now, err := availableBytes(containers); err == nil {
			least = min(least, now)
		}
		if p, err := c.plane.Pod(ctx, "innocent"); err != nil || evicted(p) {
			t.Fatalf("innocent went first: %v", err)
		}
		p, err := c.plane.Pod(ctx, "writer")
		switch {
		case apierrors.IsNotFound(err):
			t.Error("the writer never restarts, and was deleted")
			return nil
		case err != nil:
			return err
		case evicted(p):
			byKubelet = !byCleave(p)
			return nil
		case by == config.EvictStandalone:
			return c.without(ctx, writer.Status.ContainerStatuses[0].ContainerID)
		}
		return errors.New("it is there")
	})
	gone := time.Now()
	s, err := c.node.Cleave.Status(ctx)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("gone after %s and %d MiB, by the kubelet: %t; %+v", time.Since(began).Round(100*time.Millisecond), (before-least)>>20, byKubelet, s.Reclaim.Counts)
	if byKubelet {
		wait.Eventually(ctx, t, "the writer's containers are gone", func() error { return c.noContainers(ctx, "writer") })
		c.sparesInnocent(ctx, t)
		return
	}
	wait.Eventually(ctx, t, "the eviction is counted", func() error {
		s, err := c.node.Cleave.Status(ctx)
		if err == nil && s.Reclaim.Counts.Evicted != 1 {
			err = fmt.Errorf("cleave evicted %d pods", s.Reclaim.Counts.Evicted)
		}
		return err
	})
	if by == config.EvictStandalone { // this method does not inform the API server
		wait.Eventually(ctx, t, "the disk has room", func() error {
			s, err := c.node.Cleave.Status(ctx)
			if err == nil && s.Reclaim.Outcome != engine.Calm {
				err = fmt.Errorf("cleave says %q", s.Reclaim.Outcome)
			}
			return err
		})
		c.stillRuns(ctx, t, "innocent")
		return
	}
	event := c.event(ctx, t, report.Evicting, "writer")
	if event.Regarding.Kind != "Pod" || event.Type != "Warning" || !regexp.MustCompile(`/dev/.* free of .* below [0-9.]+[MG]i`).MatchString(event.Note) || !strings.Contains(event.Note, "Container main uses") {
		t.Errorf("the event on the writer: %+v", event)
	}
	if event := c.event(ctx, t, report.Evicted, "writer"); !strings.Contains(event.Note, "in its writable layer; largest: /") {
		t.Errorf("the event of the eviction names no file: %s", event.Note)
	}
	if event := c.event(ctx, t, report.ThresholdMet, kube.NodeName); !regexp.MustCompile(`^/dev/.* free of .*fs.available\)\. Largest: `).MatchString(event.Note) || separate && !strings.Contains(event.Note, "containerfs") {
		t.Errorf("the event on the node: %+v", event)
	}
	wait.Eventually(ctx, t, "the writer's containers are gone and its bytes are back", func() error {
		if err := c.noContainers(ctx, "writer"); err != nil {
			return err
		}
		now, err := availableBytes(containers)
		if err == nil && now+16<<20 < before {
			err = fmt.Errorf("%d bytes are available of %d that were", now, before)
		}
		return err
	})
	back := time.Now()
	// Now and then the kubelet leaves a deleted pod's containers to its next collection. cleave
	// waits 10 s for them, and then calls the eviction over without a figure.
	prompt := back.Sub(gone) < 7*time.Second
	wait.Eventually(ctx, t, "the log says the freed space", func() error {
		if log := c.node.Cleave.LogTail(200); !strings.Contains(log, "pod evicted") || prompt && !strings.Contains(log, `"measured":true`) {
			return errors.New("it does not")
		}
		return nil
	})
	wait.Eventually(ctx, t, "the conditions say that there is room", func() error {
		return c.conditions(ctx, corev1.ConditionFalse, corev1.ConditionFalse, corev1.ConditionFalse)
	})
	s, err = c.node.Cleave.Status(ctx)
	if err != nil || s.Reclaim.Outcome != engine.Calm || s.Reclaim.Counts.Evicted != 1 {
		t.Errorf("in the end cleave says %+v, %v", s.Reclaim, err)
	}
	// cleave checks once a second while a threshold is met, and the condition's times are whole
	// seconds.
	if kept := c.since(ctx, t, "CleaveContainerFSPressure").Sub(back); prompt && kept < transition-2*time.Second {
		t.Errorf("the condition ended %s after there was room, the transition period is %s", kept, transition)
	}
	for kind, was := range map[corev1.NodeConditionType]bool{"CleaveNodeFSPressure": !separate, "CleaveImageFSPressure": false} {
		if since := c.since(ctx, t, kind); since.After(began) != was {
			t.Errorf("%s is over since %s, was there: %t", kind, since, was)
		}
	}
	if on, err := c.pressure(ctx); on || err != nil {
		t.Errorf("the kubelet has seen pressure: %t, %v; its waits: %s", on, err, s.Reclaim.KubeletWaits)
	}
	c.stillRuns(ctx, t, "innocent")
}

// noContainers fails while the runtime has a container of a pod.
func (c *cluster) noContainers(ctx context.Context, name string) error {
	client, err := pod.Dial(c.node.Runtime.Endpoint())
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // only asked
	list, err := client.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{
		LabelSelector: map[string]string{"io.kubernetes.pod.name": name},
	}})
	if err == nil && len(list.GetContainers()) > 0 {
		err = fmt.Errorf("there are %d", len(list.GetContainers()))
	}
	return err
}

// since is when a condition of the node last changed.
func (c *cluster) since(ctx context.Context, t *testing.T, kind corev1.NodeConditionType) time.Time {
	t.Helper()
	n, err := c.kubelet.Node(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, condition := range n.Status.Conditions {
		if condition.Type == kind {
			return condition.LastTransitionTime.Time
		}
	}
	t.Fatalf("the node has no condition %s", kind)
	return time.Time{}
}

// without returns an error while the runtime still has a container, given by its ID in the API.
func (c *cluster) without(ctx context.Context, id string) (err error) {
	client, err := pod.Dial(c.node.Runtime.Endpoint())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	_, id, _ = strings.Cut(id, "://")
	answer, err := client.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{Id: id}})
	if err == nil && len(answer.GetContainers()) > 0 {
		err = fmt.Errorf("the runtime has %v", answer.GetContainers())
	}
	return err
}

// event is the last event with a reason that cleave has created for an object.
func (c *cluster) event(ctx context.Context, t *testing.T, reason report.Reason, name string) (found eventsv1.Event) {
	t.Helper()
	wait.Eventually(ctx, t, fmt.Sprintf("there is an event %s about %s", reason, name), func() error {
		list, err := c.plane.Client().EventsV1().Events(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, e := range list.Items {
			if e.Reason == string(reason) && e.ReportingController == report.Controller && e.Regarding.Name == name {
				found = e
				return nil
			}
		}
		return fmt.Errorf("there is none among %d", len(list.Items))
	})
	return found
}

// conditions returns how the node's conditions differ from the expected ones.
func (c *cluster) conditions(ctx context.Context, node, images, containers corev1.ConditionStatus) error {
	n, err := c.kubelet.Node(ctx)
	if err != nil {
		return err
	}
	got := map[string]corev1.ConditionStatus{}
	for _, condition := range n.Status.Conditions {
		got[string(condition.Type)] = condition.Status
	}
	for kind, want := range map[string]corev1.ConditionStatus{"CleaveNodeFSPressure": node, "CleaveImageFSPressure": images, "CleaveContainerFSPressure": containers} {
		if got[kind] != want {
			err = errors.Join(err, fmt.Errorf("%s is %q", kind, got[kind]))
		}
	}
	return err
}

// wouldGo fails unless the status and `cleave explain` say that a pod is first in the order on the
// disk of writable layers. That is only a ranking: nothing is short.
func (c *cluster) wouldGo(ctx context.Context, name string, bytes int64) error {
	s, err := c.node.Cleave.Status(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(s.Reclaim.Next, func(n view.NextPods) bool {
		return n.Signal == engine.NodeFSAvailable || n.Signal == engine.ContainerFSAvailable // one disk
	})
	if i < 0 {
		return fmt.Errorf("nothing is said of that disk: %+v", s.Reclaim)
	}
	n := s.Reclaim.Next[i]
	if n.Met || n.NoVictim != "" || n.Count != 1 || len(n.Pods) != 1 || n.Pods[0].Name != name || n.Pods[0].Used == nil || *n.Pods[0].Used < bytes {
		return fmt.Errorf("it is said %+v", n)
	}
	out, err := testnode.Command(ctx, c.node.Cleave, "explain", name).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "/"+name+" would be evicted only if it caused the shortage (rank 1 of 1).") {
		return fmt.Errorf("cleave explain says %s: %w", out, err)
	}
	return nil
}

// tainted says whether cleave's taint is on the node.
func (c *cluster) tainted(ctx context.Context) (bool, error) {
	n, err := c.kubelet.Node(ctx)
	if err != nil {
		return false, err
	}
	return slices.ContainsFunc(n.Spec.Taints, func(taint corev1.Taint) bool {
		return taint.Key == report.TaintKey && taint.Effect == corev1.TaintEffectNoSchedule
	}), nil
}

// TestFullNodeAdmitsNoPods: a disk that the kubelet does not watch falls below its threshold. The cluster
// sees that, and only pods that tolerate it are scheduled; when there is enough space again all of that ends.
func TestFullNodeAdmitsNoPods(t *testing.T) {
	need.Long(t)
	c := start(t, options{
		mode: config.ModeCRI, separate: true, account: true, settings: eviction(map[string]string{"nodefs.available": "30%", "imagefs.available": "30%"}),
		cleave: func(cfg *config.Config) {
			cfg.Reclaim.Enabled = true
			cfg.Kube = config.Kube{Admission: true, Conditions: true, Events: true, Taint: true}
		},
	})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if _, err := c.plane.Run(ctx, innocent()); err != nil {
		t.Fatal(err)
	}
	wait.Eventually(ctx, t, "the conditions say that there is room", func() error {
		return c.conditions(ctx, corev1.ConditionFalse, corev1.ConditionFalse, corev1.ConditionFalse)
	})
	wait.Eventually(ctx, t, "cleave knows what the innocent has", func() error {
		s, err := c.node.Cleave.Status(ctx)
		if err == nil && !slices.ContainsFunc(s.Pods, func(u nodestate.PodUsage) bool {
			return u.Name == "innocent" && u.Kubelet != nil && u.Kubelet.Bytes >= 100<<20
		}) {
			err = fmt.Errorf("it knows %+v", s.Pods)
		}
		return err
	})
	wait.Eventually(ctx, t, "the innocent pod is reported to go first", func() error { return c.wouldGo(ctx, "innocent", 100<<20) })
	disk := c.node.Disks[diskContainers].Path()
	testnode.Leave(t, filepath.Join(disk, "hog"), testnode.SpaceOf(t, disk).CapacityBytes*31/100)
	settled := time.Now().Add(5 * time.Second)
	wait.Eventually(ctx, t, "cleave has watched the disk just above its threshold", func() error {
		s, err := c.node.Cleave.Status(ctx)
		if err == nil && s.Reclaim.LookedAt.Before(settled) {
			err = fmt.Errorf("its last pass was at %s", s.Reclaim.LookedAt)
		}
		return err
	})
	tainted, err := c.tainted(ctx)
	if err = errors.Join(err, c.conditions(ctx, corev1.ConditionFalse, corev1.ConditionFalse, corev1.ConditionFalse)); tainted || err != nil {
		t.Errorf("above the threshold: tainted: %t, %v", tainted, err)
	}
	testnode.Leave(t, filepath.Join(disk, "more"), testnode.SpaceOf(t, disk).CapacityBytes*29/100)
	wait.Eventually(ctx, t, "the conditions say that the disk is short", func() error {
		return c.conditions(ctx, corev1.ConditionFalse, corev1.ConditionFalse, corev1.ConditionTrue)
	})
	wait.Eventually(ctx, t, "the node is tainted", func() error {
		if on, err := c.tainted(ctx); !on || err != nil {
			return fmt.Errorf("tainted: %t, %w", on, err)
		}
		return nil
	})
	if s, err := c.node.Cleave.Status(ctx); err != nil || s.Reclaim.Counts.Evicted > 0 {
		t.Errorf("no pod has filled the disk, and cleave says %+v, %v", s.Reclaim, err)
	}
	if _, err := c.plane.Run(ctx, script("tolerant", "sleep 100000")); err != nil {
		t.Fatal(err)
	}
	usual := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "usual", Namespace: kube.Namespace}, Spec: corev1.PodSpec{
		NodeName: kube.NodeName, Containers: []corev1.Container{{Name: "main", Image: node.BusyboxImage, Command: []string{"sleep", "100000"}, ImagePullPolicy: corev1.PullIfNotPresent}},
	}}
	if _, err := c.plane.Client().CoreV1().Pods(kube.Namespace).Create(ctx, usual, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	p, err := c.plane.WaitPod(ctx, "usual", "be refused", func(p *corev1.Pod) bool {
		return len(p.Status.ContainerStatuses) == 1 && p.Status.ContainerStatuses[0].State.Waiting != nil && p.Status.ContainerStatuses[0].State.Waiting.Reason == "CreateContainerError"
	})
	if err != nil {
		t.Fatal(err)
	}
	if said := p.Status.ContainerStatuses[0].State.Waiting.Message; !strings.Contains(said, "is full, so no container is made") || !strings.Contains(said, " free of ") {
		t.Errorf("it was refused because %q", said)
	}
	if on, err := c.pressure(ctx); on || err != nil {
		t.Errorf("the kubelet saw it, too: %t, %v", on, err)
	}
	c.stillRuns(ctx, t, "innocent")
	if err := os.Remove(filepath.Join(disk, "hog")); err != nil {
		t.Fatal(err)
	}
	wait.Eventually(ctx, t, "the conditions say that there is room again", func() error {
		return c.conditions(ctx, corev1.ConditionFalse, corev1.ConditionFalse, corev1.ConditionFalse)
	})
	wait.Eventually(ctx, t, "the taint is gone", func() error {
		if on, err := c.tainted(ctx); on || err != nil {
			return fmt.Errorf("tainted: %t, %w", on, err)
		}
		return nil
	})
	// The kubelet also retries "usual", but only after a while.
	usual.Name = "later"
	if _, err := c.plane.Client().CoreV1().Pods(kube.Namespace).Create(ctx, usual, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.plane.WaitPod(ctx, "later", "run", kube.Runs); err != nil {
		t.Fatal(err)
	}
	c.stillRuns(ctx, t, "innocent")
}

func availableBytes(path string) (uint64, error) {
	var fs syscall.Statfs_t
	err := syscall.Statfs(path, &fs)
	return fs.Bavail * uint64(fs.Bsize), err
}
