package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/integration/cluster/random"
)

// A randomPlay is one run of a scenario on one side.
type randomPlay struct {
	*play

	stage    *stage
	scenario random.Scenario
	side     side
	on       *trialNode
	spare    string
	// restarted is when the kubelet and cleave had last started.
	restarted time.Time
	result    random.Result
}

// setUp starts the workloads that are there from the beginning, fills the disk, and only then starts cleave.
func (p *randomPlay) setUp(ctx context.Context) error {
	if err := p.prepare(ctx); err != nil {
		return err
	}
	want := 0
	for _, w := range p.scenario.Workloads {
		if w.Arrives > 0 {
			continue
		}
		if err := p.createWorkload(ctx, w); err != nil {
			return err
		}
		want += w.Replicas
	}
	err := p.await(ctx, "the first pods have their data", func() bool {
		return want == len(slices.DeleteFunc(p.history.podsIn(p.writers()), func(seen pod) bool {
			_, err := os.Stat(p.mark(string(seen.UID) + ".ready"))
			return err != nil || !seen.ready()
		}))
	})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(p.history.podsIn(p.writers()), func(seen pod) bool { return seen.Spec.NodeName != p.node.Name || seen.ended() }) {
		return errors.New("the node did not take all of the first pods")
	}
	_, err = p.node.Run(ctx, "sync", "--file-system", nodeFS, imageFS)
	if err := errors.Join(err, p.setRoom(stateBytes*int64(oneIf(p.side == noProxySide))), p.restart(ctx)); err != nil {
		return err
	}
	if p.side == noProxySide {
		err = p.stage.startChartPod(ctx, p.node.Name)
	}
	p.restarted = time.Now()
	return err
}

// awaitPass returns the time at which the kubelet ended an eviction pass other than its first.
func (p *randomPlay) awaitPass(ctx context.Context) (ended time.Time, _ error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	settles := passPeriod
	if slices.ContainsFunc(p.scenario.Workloads, random.Workload.HoldsVolume) {
		settles = time.Minute + passPeriod/2 // until then a new kubelet takes all volumes for empty
	}
	since := slices.MaxFunc([]time.Time{time.Now(), p.restarted.Add(settles)}, time.Time.Compare)
	var log kubeletLog
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error { return log.follow(ctx, p.on) })
	all.Go(func() error {
		defer stop()
		return p.await(ctx, "the kubelet has made a calm pass", func() bool {
			ended = log.first(since, passIsCalm)
			return !ended.IsZero()
		})
	})
	err := all.Wait()
	return ended, err
}

// run plays the window and notes the result. Each side times it by its own kubelet, so that all kubelets look at the
// disk at the same points of the scenario.
func (p *randomPlay) run(ctx context.Context) error {
	pass, err := p.awaitPass(ctx)
	if err != nil {
		return err
	}
	room, err := p.room()
	if err := errors.Join(err, p.setRoom(0)); err != nil {
		return err
	}
	start := pass.Add(p.scenario.Phase)
	for time.Until(start) < 0 {
		start = start.Add(passPeriod)
	}
	if err := os.WriteFile(p.mark("go"), fmt.Appendln(nil, start.UnixMicro()), 0o644); err != nil {
		return err
	}
	<-time.After(time.Until(start))
	p.note(fmt.Sprintf("the window starts; the room was corrected from %d MiB", room>>20))
	var all errgroup.Group
	at := func(second int, do func() error) {
		if second > 0 {
			all.Go(func() error {
				<-time.After(time.Duration(second) * time.Second)
				return do()
			})
		}
	}
	for _, w := range p.scenario.Workloads {
		at(w.Arrives, func() error { return p.createWorkload(ctx, w) })
		at(w.RollsOut, func() error { return p.rollOut(ctx, w) })
	}
	if p.side == cleaveSide {
		at(p.scenario.StatusAt, func() (err error) {
			p.result.Status, err = p.node.Shell(ctx, "cleave status 2>&1 || true")
			return err
		})
	}
	all.Go(func() error { return p.watch(ctx, start) })
	if err = all.Wait(); p.result.Status != "" {
		p.note("the status was:\n" + p.result.Status)
	}
	return err
}
