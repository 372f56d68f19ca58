package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/wait"
)

// patience is how long one step of a play may take.
const patience = 4 * time.Minute

// A play is one run of a case on one node.
type play struct {
	*testbed

	testCase testCase
	nodes    *pool
	// node is nil until the play has its turn, which is from began to ended.
	node         *kubeadm.Node
	began, ended time.Time
	// name is unique in the cluster. It names the play's namespaces, its folder of marks, and the
	// label of the other nodes that its writers may use.
	name string

	bystanderJobs []string
	// evicted are the pods that filled the disk.
	evicted []types.UID
	// retryStep creates the second pod of a Step; nil once it has.
	retryStep func(context.Context) error
	// steps are what happened when, for the evidence.
	steps   []string
	outcome outcome
}

func (b *testbed) newPlay(c testCase, nodes *pool, run int) *play {
	return &play{testbed: b, testCase: c, nodes: nodes, name: fmt.Sprint(c.name, "-", run, "-", nodes.name)}
}

// writers and bystanders are the namespaces of two teams.
func (p *play) writers() string    { return p.name + "-writers" }
func (p *play) bystanders() string { return p.name + "-bystanders" }

// run plays the case, notes the outcome, and leaves the node as it found it. An error means that
// the case could not be played; what a workload suffers is in the outcome.
func (p *play) run(ctx context.Context) (err error) {
	defer func() { p.ended = time.Now(); p.nodes.giveBack(p.node, err == nil) }()
	if p.node, err = p.nodes.take(ctx); err != nil {
		return err
	}
	p.began = time.Now()
	for _, step := range []func(context.Context) error{p.prepare, p.start, p.fill, p.settle, p.observe, p.clear} {
		if err := step(ctx); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}

func (p *play) prepare(ctx context.Context) error {
	for _, ns := range []string{p.writers(), p.bystanders()} {
		if err := create(ctx, p.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: ns}}); err != nil {
			return err
		}
		// No pod is accepted before it is there, and its controller takes its time.
		account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "default"}}
		if err := create(ctx, p.Client.CoreV1().ServiceAccounts(ns), account); err != nil && !apierrors.IsAlreadyExists(err) {
			return err
		}
	}
	return os.Mkdir(p.mark(""), 0o755)
}

// allow lets the writers' pods run on another node, too.
func (p *play) allow(ctx context.Context, node string) error {
	label := fmt.Appendf(nil, `{"metadata": {"labels": {%q: "yes"}}}`, p.name)
	_, err := p.Client.CoreV1().Nodes().Patch(ctx, node, types.MergePatchType, label, metav1.PatchOptions{})
	return err
}

// start starts the writers, which don't write yet, and the bystanders that run all the time.
func (p *play) start(ctx context.Context) error {
	writers := slices.Compact(slices.Clone(p.testCase.writers))
	err := errors.Join(
		p.createDeployment(ctx, p.bystanders(), p.template("deployment", idle, false)),
		p.createBystanderJob(ctx, "job-before", "trap 'exit 1' TERM; until [ -e "+marksPath+"/end ]; do sleep 1; done"),
	)
	for _, name := range writers {
		err = errors.Join(err, p.createWriter(ctx, name))
	}
	if err != nil {
		return err
	}
	err = p.await(ctx, "all pods run", func() bool {
		pods := append(p.history.podsIn(p.writers()), p.history.podsIn(p.bystanders())...)
		return len(pods) == 2+len(writers) && !slices.ContainsFunc(pods, func(p pod) bool { return !p.runs() })
	})
	if err != nil || !p.testCase.freeNode {
		return err
	}
	return p.allow(ctx, kubeadm.ControlPlaneName)
}

// fill lets the writers fill the disk, one after the other. A Job starts whenever one has been
// evicted.
func (p *play) fill(ctx context.Context) error {
	for i, name := range p.testCase.writers {
		if err := os.WriteFile(p.mark(name+".go"), nil, 0o644); err != nil {
			return err
		}
		var filler pod
		err := p.await(ctx, "a pod of "+name+" has filled the disk and is evicted", func() bool {
			var found bool
			filler, found = p.nextStarted(name)
			return found && filler.ended()
		})
		if err != nil {
			return err
		}
		p.evicted = append(p.evicted, filler.UID)
		// The kubelet refuses pods some seconds before the scheduler knows. After its own evictions the
		// Job waits for the taint: a failure by chance without cleave would excuse one with it.
		err = p.await(ctx, "cleave has evicted it, or the node is tainted", func() bool {
			if p.history.tainted(p.node.Name) {
				return true
			}
			if p.nodes.cleave == "" {
				return false
			}
			touched, err := p.touchedByCleave(p.writers())
			return err == nil && touched[filler.UID]
		})
		if err != nil {
			return err
		}
		if err := p.createBystanderJob(ctx, fmt.Sprint("job-during-", i+1), "true"); err != nil {
			return err
		}
		if err := p.await(ctx, "its space is free", p.hasRoom); err != nil {
			return err
		}
	}
	return nil
}

// nextStarted returns the first pod of a writer that has started and is not known to be evicted.
func (p *play) nextStarted(writer string) (pod, bool) {
	started := p.started(writer)
	for _, candidate := range p.history.podsOf(p.writers(), writer) {
		if slices.Contains(started, string(candidate.UID)) && !slices.Contains(p.evicted, candidate.UID) {
			return candidate, true
		}
	}
	return pod{}, false
}

// started returns the UID of a writer's pod for each start of its container.
func (p *play) started(writer string) []string {
	uids, err := os.ReadFile(p.mark(writer + ".started"))
	if err != nil {
		return nil // none has
	}
	return strings.Fields(string(uids))
}

// settle waits for the end of the shortage, starts one more Job, and waits for all Jobs. What never
// gets there is a finding, not an error.
func (p *play) settle(ctx context.Context) error {
	var retryErr error
	p.awaitOrGoOn(ctx, "the writers have come to rest and the node takes pods", func() bool {
		if first := p.history.podsIn(p.writers())[0]; p.retryStep != nil && first.state() == "Failed" {
			retryErr, p.retryStep = p.retryStep(ctx), nil
		}
		return !slices.ContainsFunc(p.testCase.writers, func(name string) bool { return p.writerState(name) == "" }) && !p.history.tainted(p.node.Name)
	})
	if err := errors.Join(retryErr, p.createBystanderJob(ctx, "job-after", "true"), os.WriteFile(p.mark("end"), nil, 0o644)); err != nil {
		return err
	}
	p.awaitOrGoOn(ctx, "the bystanders' Jobs have ended", func() bool {
		return !slices.ContainsFunc(p.bystanderJobs, func(name string) bool { return jobState(p.history.jobOf(p.bystanders(), name)) == "" })
	})
	return nil
}

// writerState is what has become of a writer after its evictions; empty while that is open.
func (p *play) writerState(name string) string {
	pods := p.history.podsOf(p.writers(), name)
	last := pods[len(pods)-1]
	switch {
	case p.testCase.isJob():
		return jobState(p.history.jobOf(p.writers(), name))
	case p.testCase.kind == "Step" && last.state() == "Failed" && len(pods) == 1:
		return "" // it gets a second pod
	case p.testCase.kind == "Step" || p.testCase.kind == "Pod":
		if state := last.state(); state != "Pending" && state != "Running" {
			return state
		}
	case last.runs() && !slices.Contains(p.evicted, last.UID):
		return "Running"
	}
	return ""
}

// clear removes the play's workloads, and waits until the node can take the next.
func (p *play) clear(ctx context.Context) error {
	if err := p.removeWorkloads(ctx); err != nil {
		return err
	}
	return p.await(ctx, "the node has room again", func() bool { return p.hasRoom() && !p.history.tainted(p.node.Name) })
}

// removeWorkloads returns when their pods are gone. The namespaces stay: removing one is a hundred requests.
func (p *play) removeWorkloads(ctx context.Context) (err error) {
	type collection interface {
		DeleteCollection(context.Context, metav1.DeleteOptions, metav1.ListOptions) error
	}
	how := metav1.DeleteOptions{GracePeriodSeconds: new(int64(1)), PropagationPolicy: new(metav1.DeletePropagationBackground)}
	for _, ns := range []string{p.writers(), p.bystanders()} {
		apps, batch := p.Client.AppsV1(), p.Client.BatchV1()
		for _, c := range []collection{apps.Deployments(ns), apps.ReplicaSets(ns), apps.StatefulSets(ns), apps.DaemonSets(ns), batch.CronJobs(ns), batch.Jobs(ns), p.Client.CoreV1().Pods(ns)} {
			err = errors.Join(err, c.DeleteCollection(ctx, how, metav1.ListOptions{}))
		}
	}
	if err != nil {
		return err
	}
	return p.await(ctx, "the node is empty again", func() bool {
		pods := append(p.history.podsIn(p.writers()), p.history.podsIn(p.bystanders())...)
		return !slices.ContainsFunc(pods, func(p pod) bool { return !p.gone })
	})
}

// hasRoom says whether the disk is well above the threshold.
func (p *play) hasRoom() bool {
	steps, err := stepsLeft(p.node)
	return err == nil && steps > stepsToThreshold/2
}

func (p *play) mark(name string) string { return filepath.Join(p.marks, p.name, name) }

func (p *play) await(ctx context.Context, what string, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err := wait.Until(ctx, what, func() error {
		if done() {
			return nil
		}
		return fmt.Errorf("not so after %s", patience)
	})
	if err == nil {
		p.note(what)
	}
	return err
}

func (p *play) awaitOrGoOn(ctx context.Context, what string, done func() bool) {
	if err := p.await(ctx, what, done); err != nil {
		p.note(err.Error())
	}
}

func (p *play) note(what string) {
	p.steps = append(p.steps, time.Now().UTC().Format(time.TimeOnly)+" "+what)
}
