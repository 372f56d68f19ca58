package cluster_test

import (
	"context"
	"errors"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

const (
	// countEnv is how many fallocates each variant of variantsEnv gets.
	countEnv, variantsEnv = "CLEAVE_CLUSTER_COUNT", "CLEAVE_CLUSTER_VARIANTS"
	// disturbedEnv is a pattern for the variants in which waits are disturbed.
	disturbedEnv = "CLEAVE_CLUSTER_DISTURBED"
)

// TestWait has a pod cross the threshold with one fallocate, just before the kubelet's eviction pass.
func TestWait(t *testing.T) {
	s := newStage(t, "test-cluster-wait", kubeadm.Busybox, workload{name: "cache", script: "web", data: emptyDir})
	var groups []group
	for _, v := range []variant{{"cri", "single", 0}, {"cri", "dedicated", 0}, {"crio", "single", 0}, {"crio", "dedicated", 0}} {
		if matches(t, os.Getenv(variantsEnv), v.String()) {
			groups = append(groups, group{variant: v, trials: fallocates(number(t, countEnv)), runs: 1, alone: true, lanes: make([][]*trialNode, number(t, nodesEnv))})
		}
		if v.podMemoryBytes = 512 << 20; matches(t, os.Getenv(disturbedEnv), v.String()) {
			groups = append(groups, group{variant: v, trials: disturbances(), runs: number(t, runsEnv), lanes: make([][]*trialNode, 1)})
		}
	}
	s.play(t, groups...)
}

// fallocates take turns between layer and emptyDir, which a dedicated imagefs puts on different disks. Their leads
// are shorter than the second of grace that the writer uses up.
func fallocates(count int) (trials []trial) {
	for i := range count {
		name, data, lead := "fallocate-layer", layer, time.Duration(300+i%5*150)*time.Millisecond
		if i%2 == 1 {
			name, data = "fallocate-emptydir", emptyDir
		}
		trials = append(trials, trial{
			name: name, short: true, judge: judgeUnseen,
			workloads: []workload{{name: "writer", kind: "Deployment", script: "fallocate", data: data, cause: true}},
			drive:     func(p *trialPlay, ctx context.Context) error { return p.crossBeforePass(ctx, lead) },
		})
	}
	return trials
}

// disturbances happen while the kubelet waits, and on the plain node when that pass has begun. The writer's
// disruption budget makes the wait last. It is the largest pod even by old figures, or the plain kubelet would evict
// all bystanders first, and nothing could be worse than that.
func disturbances() []trial {
	during := func(name string, disturb func(*trialPlay, context.Context) error, more ...workload) trial {
		return trial{
			name: name, short: true, judge: judgeDisturbed,
			workloads: append([]workload{{name: "writer", kind: "StatefulSet", script: "fallocate", vars: "HAS=24", cause: true}}, more...),
			drive: func(p *trialPlay, ctx context.Context) error {
				if err := p.crossBeforePass(ctx, 400*time.Millisecond); err != nil {
					return err
				}
				if err := p.awaitWaiting(ctx); err != nil {
					return err
				}
				return disturb(p, ctx)
			},
		}
	}
	return []trial{
		during("memory", (*trialPlay).takeMemory, workload{name: "hog", kind: "Job", script: "memory", request: "10Mi", cause: true}),
		during("kubelet-restart", systemctl("kubelet", "restart")),
		during("handover", systemctl("cleave", "reload")),
		during("kill", systemctl("cleave", "kill --signal=KILL")),
	}
}

// crossBeforePass has the writer allocate lead before the kubelet's next pass, and returns when that has begun.
func (p *trialPlay) crossBeforePass(ctx context.Context, lead time.Duration) error {
	var calm time.Time
	err := p.await(ctx, "the time of the next pass is known", func() bool {
		calm = p.log.first(time.Now().Add(lead+100*time.Millisecond-passPeriod), passIsCalm)
		return !calm.IsZero() && p.marked("writer.cue")
	})
	if err != nil {
		return err
	}
	<-time.After(time.Until(calm.Add(passPeriod - lead)))
	if err := p.cue("writer"); err != nil {
		return err
	}
	if err := p.await(ctx, "the disk is short and the pass has begun", func() bool { return p.firstShort.Load() != nil && p.log.has(calm, passBegins) }); err != nil {
		return err
	}
	p.result.lead = p.log.first(calm, passBegins).Sub(*p.firstShort.Load())
	return nil
}

// cue wakes a workload at once.
func (p *trialPlay) cue(name string) error {
	fifo, err := os.OpenFile(p.mark(name+".cue"), os.O_WRONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	_, err = fifo.WriteString("\n")
	return errors.Join(err, fifo.Close())
}

// awaitWaiting notes whether the pass that has just begun waits.
func (p *trialPlay) awaitWaiting(ctx context.Context) (err error) {
	p.awaitOrGoOn(ctx, "the pass waits or has gone on", func() bool {
		var waiting int
		waiting, err = p.on.metric(ctx, waitingMetric)
		p.result.waiting = waiting > 0
		return err != nil || p.result.waiting || p.log.has(*p.firstShort.Load(), passIsCalm, passFails, passActs)
	})
	return err
}

// systemctl replaces the process of a unit, if the node has that unit.
func systemctl(unit, verb string) func(*trialPlay, context.Context) error {
	return func(p *trialPlay, ctx context.Context) error {
		if unit == "cleave" && p.on.cleave == "" {
			return nil
		}
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		_, err := p.node.Shell(ctx, "unit="+unit+`; old=$(systemctl show -P MainPID $unit)
systemctl `+verb+` $unit
until [ $(systemctl show -P MainPID $unit) != $old ] && systemctl is-active $unit; do sleep 0.5; done`)
		p.note(unit + " has a new process")
		return err
	}
}

// takeMemory leaves the pods less than the kubelet's threshold, and notes when the kubelet acts on that.
func (p *trialPlay) takeMemory(ctx context.Context) error {
	began := time.Now()
	if err := p.cue("hog"); err != nil {
		return err
	}
	const acts = passActs + `" resourceName="memory"`
	err := p.await(ctx, "the kubelet acts for memory", func() bool { return p.log.has(began, acts) })
	acted := p.log.first(began, acts)
	p.result.memoryTook = acted.Sub(began)
	return errors.Join(err, p.await(ctx, "memory is no longer short", func() bool { return p.log.calmSince(acted) }))
}
