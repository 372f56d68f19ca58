package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/integration/cluster/random"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
)

const (
	// A pool has poolNodes, each poolRoomBytes above the kubelet's threshold, and no spare node.
	poolNodes, poolRoomBytes = 3, 500 << 20
	// poolLayerTime makes a registry that sends about 1 MiB a second for each of three layers.
	poolLayerTime = 3 * time.Second
	// smallEvery is how often another team starts a small pod.
	smallEvery = 11 * time.Second
	// A small pod has waited if it took longer than scheduledWithin to get a node.
	scheduledWithin = 3 * time.Second
)

// A poolCase is a Deployment for which no node of a pool has room.
type poolCase struct {
	name     string
	lasts    time.Duration
	replicas int32
	script   string
	imageMiB int
	// harmless says that with cleave no other pod may end or wait.
	harmless bool
}

func poolCases() []poolCase {
	return []poolCase{
		{name: "image-fits-nowhere", lasts: 8 * time.Minute, replicas: 1, script: idle, imageMiB: 1700, harmless: true},
		{name: "every-pod-writes", lasts: 6 * time.Minute, replicas: 2, script: "trap exit TERM; while :; do fallocate -l 10485760 /data/$((i += 1)); sleep 1 & wait; done"},
	}
}

func (c poolCase) workload() random.Workload {
	return random.Workload{Name: "cause", ImageMiB: c.imageMiB}
}

// A poolResult is what the other team and the operator have seen.
type poolResult struct {
	// closed is how long all nodes were tainted, and longestTaint the longest that one node was without a break.
	closed, longestTaint time.Duration
	// ended counts the other team's pods that were evicted or rejected.
	ended int
	// waited counts the small pods that have waited, and waitedFor adds up the waits of all.
	waited    int
	waitedFor time.Duration
	// causePods counts the pods that the Deployment has made.
	causePods int
}

func (r poolResult) String() string {
	return fmt.Sprintf("all nodes tainted for %.0f s, one for up to %.0f s; other pods: %d ended, %d waited, %.0f s in all; the cause made %d pods",
		r.closed.Seconds(), r.longestTaint.Seconds(), r.ended, r.waited, r.waitedFor.Seconds(), r.causePods)
}

// TestPools plays each case on a pool with cleave and on one without, with the kubelet's default settings.
func TestPools(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-pools runs it")
	}
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	s := &stage{testbed: &testbed{lab: need.Lab(t), marks: t.TempDir()}, joining: make(chan struct{}, joinsAtOnce)}
	s.build(t)
	s.boot(t, "1.34", kubeadm.Options{QPS: 200})
	chosen := slices.DeleteFunc(poolCases(), func(c poolCase) bool { return !matches(t, os.Getenv(casesEnv), c.name) })
	if len(chosen) == 0 {
		t.Fatalf("no case matches %q", os.Getenv(casesEnv))
	}
	sideBySide(chosen, func(_ int, c poolCase) {
		t.Run(c.name, func(t *testing.T) {
			if c.imageMiB > 0 {
				must(t, s.pushOwnImage(t.Context(), c.workload()))
				must(t, s.Registry.Slow(ownImage(c.workload()), poolLayerTime))
			}
			sides := []side{cleaveSide, plainSide}
			results, errs := make([]poolResult, len(sides)), make([]error, len(sides))
			sideBySide(sides, func(i int, of side) {
				p := &poolPlay{play: &play{testbed: s.testbed, name: fmt.Sprint(of, "-", s.serial.Add(1))}, stage: s, poolCase: c, side: of}
				results[i], errs[i] = p.run(t.Context())
				errs[i] = errors.Join(errs[i], p.saveNodes(t.Context(), t.ArtifactDir()))
				t.Logf("%s: %s", of, results[i])
			})
			must(t, errors.Join(errs...))
			c.judge(t, results[0], results[1])
		})
	})
}

func (c poolCase) judge(t *testing.T, got, plain poolResult) {
	t.Helper()
	if plain.longestTaint == 0 {
		t.Fatal("no plain node ran short, so the case shows nothing")
	}
	if got.ended > plain.ended {
		t.Errorf("%d other pods have ended, %d without cleave", got.ended, plain.ended)
	}
	// When a node closes depends on the age of its kubelet's figures.
	tolerance := random.Tolerance
	if c.harmless {
		tolerance = 0
	}
	if got.closed > plain.closed+tolerance {
		t.Errorf("all nodes were tainted for %s, %s without cleave", got.closed, plain.closed)
	}
	if got.waited > plain.waited+1 {
		t.Errorf("%d small pods have waited, %d without cleave", got.waited, plain.waited)
	}
	if !c.harmless {
		return
	}
	if got.ended > 0 || got.waited > 0 {
		t.Errorf("%d other pods have ended and %d have waited, want none", got.ended, got.waited)
	}
	if got.longestTaint > random.Tolerance {
		t.Errorf("a node with room for other pods was tainted for %s", got.longestTaint)
	}
}

// A poolPlay is one case on one pool.
type poolPlay struct {
	*play

	stage    *stage
	poolCase poolCase
	side     side
	members  []*trialNode
	// created and scheduled are by the name of a small pod.
	created, scheduled map[string]time.Time
}

func (p *poolPlay) run(ctx context.Context) (r poolResult, _ error) {
	if err := p.setUp(ctx); err != nil {
		return r, err
	}
	p.began = time.Now()
	defer func() { p.ended = time.Now() }()
	if err := p.createCause(ctx); err != nil {
		return r, err
	}
	p.created, p.scheduled = map[string]time.Time{}, map[string]time.Time{}
	taintedFor := make([]time.Duration, poolNodes)
	for last := p.began; time.Since(p.began) < p.poolCase.lasts; {
		if due := int(time.Since(p.began)/smallEvery) + 1; len(p.created) < due {
			if err := p.createSmall(ctx, fmt.Sprint("small-", due)); err != nil {
				return r, err
			}
		}
		<-time.After(100 * time.Millisecond)
		step := time.Since(last)
		last = last.Add(step)
		for i, n := range p.members {
			taintedFor[i] = (taintedFor[i] + step) * time.Duration(oneIf(p.history.tainted(n.Name)))
		}
		r.longestTaint = max(r.longestTaint, slices.Max(taintedFor))
		if slices.Min(taintedFor) > 0 {
			r.closed += step
		}
		p.noteScheduled()
	}
	p.countPods(&r)
	return r, nil
}

// setUp joins the nodes, starts three settled pods on each, and fills the disks.
func (p *poolPlay) setUp(ctx context.Context) error {
	if err := p.prepare(ctx); err != nil {
		return err
	}
	for range poolNodes {
		if err := p.join(ctx); err != nil {
			return err
		}
		for i := range 3 {
			settled := p.template(fmt.Sprint(p.node.Name, "-", i), fmt.Sprintf("fallocate -l %d /settled; %s", (i+1)<<20, idle), false)
			if err := p.createDeployment(ctx, p.bystanders(), settled); err != nil {
				return err
			}
		}
	}
	err := p.await(ctx, "the settled pods run", func() bool {
		return len(slices.DeleteFunc(p.history.podsIn(p.bystanders()), func(seen pod) bool { return !seen.runs() })) == 3*poolNodes
	})
	for _, n := range p.members {
		err = errors.Join(err, n.setRoom(nodeFS, poolRoomBytes))
	}
	if p.side == cleaveSide {
		for _, n := range p.members {
			err = errors.Join(err, n.InstallCleave(ctx, p.stage.cleave, cluster.Config), n.setRoom(nodeFS, poolRoomBytes))
		}
	}
	<-time.After(warmUp)
	return err
}

func (p *poolPlay) join(ctx context.Context) (err error) {
	p.stage.joining <- struct{}{}
	defer func() { <-p.stage.joining }()
	o := kubeadm.NodeOptions{Name: fmt.Sprint(p.side, p.stage.serial.Add(1)), RootBytes: trialDiskBytes, Prepare: sideFiles("").Write}
	if p.node, err = p.Join(ctx, o); err != nil {
		return err
	}
	p.members = append(p.members, &trialNode{Node: p.node})
	return nil
}

// anywhere is a pod that may run on each node of the pool.
func (p *poolPlay) anywhere(name, script string, never bool) corev1.PodTemplateSpec {
	var names []string
	for _, n := range p.members {
		names = append(names, n.Name)
	}
	inPool := corev1.NodeSelectorRequirement{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: names}
	template := p.template(name, script, never)
	template.Spec.NodeSelector = nil
	template.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{inPool}}},
	}}}
	return template
}

func (p *poolPlay) createCause(ctx context.Context) error {
	c := p.poolCase
	template := p.anywhere("cause", c.script, false)
	main := &template.Spec.Containers[0]
	if c.imageMiB > 0 {
		main.Image = ownImage(c.workload())
	}
	main.VolumeMounts = append(main.VolumeMounts, corev1.VolumeMount{Name: "data", MountPath: "/data"})
	template.Spec.Volumes = append(template.Spec.Volumes, corev1.Volume{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}})
	return create(ctx, p.Client.AppsV1().Deployments(p.writers()), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "cause"},
		Spec:       appsv1.DeploymentSpec{Replicas: &c.replicas, Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: template},
	})
}

func (p *poolPlay) createSmall(ctx context.Context, name string) error {
	err := create(ctx, p.Client.CoreV1().Pods(p.bystanders()), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: p.anywhere(name, "sleep 2", true).Spec})
	p.created[name] = time.Now()
	return err
}

func (p *poolPlay) noteScheduled() {
	for _, seen := range p.history.podsIn(p.bystanders()) {
		if seen.Spec.NodeName != "" && p.scheduled[seen.Name].IsZero() {
			p.scheduled[seen.Name] = time.Now()
		}
	}
}

func (p *poolPlay) countPods(r *poolResult) {
	for _, seen := range p.history.podsIn(p.bystanders()) {
		r.ended += oneIf(seen.harm() != "")
	}
	for name, created := range p.created {
		scheduled, ok := p.scheduled[name]
		if !ok {
			scheduled = time.Now()
		}
		r.waitedFor += scheduled.Sub(created)
		r.waited += oneIf(scheduled.Sub(created) > scheduledWithin)
	}
	r.causePods = len(p.history.podsIn(p.writers()))
}

// saveNodes writes the evidence of each node into a folder of its name.
func (p *poolPlay) saveNodes(ctx context.Context, dir string) (err error) {
	for _, n := range p.members {
		p.node = n.Node
		own := filepath.Join(dir, n.Name)
		err = errors.Join(err, os.MkdirAll(own, 0o755), p.writeEvidence(ctx, own))
	}
	return err
}
