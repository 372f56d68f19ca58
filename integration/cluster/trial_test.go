package cluster_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/wait"
)

const waitsMetric, waitingMetric = "cleave_kubelet_waits_total", "cleave_kubelet_waiting"

// A trial is a case of TestApps or TestWait: workloads that do a bounded amount of work beside a node's residents.
type trial struct {
	name      string
	workloads []workload
	// short says that the work crosses the threshold, and stops that cleave has to end a cause.
	short, stops bool
	// leftToKubelet is set by a judge: cleave has not acted, and so has no part in what the kubelet evicts.
	leftToKubelet bool
	// drive, unless nil, is the test's own part, from when the workloads begin.
	drive func(*trialPlay, context.Context) error
	judge func(c trial, with, without result) []string
}

// disk is the one that the first workload fills.
func (c trial) disk() string {
	if c.workloads[0].data == layer {
		return imageFS
	}
	return nodeFS
}

// A trialPlay is one run of a trial on one node.
type trialPlay struct {
	*play

	stage *stage
	trial trial
	on    *trialNode
	log   kubeletLog
	// firstShort and lastShort are when the disk was seen below its threshold; nil for never.
	firstShort, lastShort atomic.Pointer[time.Time]
	result                result
}

func (s *stage) newTrialPlay(c trial, n *trialNode) *trialPlay {
	name := fmt.Sprint(c.name, "-", s.serial.Add(1), "-", n.Name)
	return &trialPlay{play: &play{testbed: s.testbed, node: n.Node, name: name, began: time.Now()}, stage: s, trial: c, on: n}
}

func (p *trialPlay) marked(name string) bool {
	_, err := os.Stat(p.mark(name))
	return err == nil
}

// start starts the workloads, which don't begin their work yet.
func (p *trialPlay) start(ctx context.Context) error {
	p.on.dirty = true
	if err := p.awaitAdmission(ctx); err != nil {
		return err
	}
	if err := errors.Join(p.prepare(ctx), os.Mkdir(p.node.Path(p.hostData()), 0o755), p.on.startResidents(ctx)); err != nil {
		return err
	}
	return p.startWorkloads(ctx, p.trial.workloads)
}

// awaitAdmission waits for a pass in which the kubelet has no pressure. Until then it rejects pods, even before the
// node has a taint.
func (p *trialPlay) awaitAdmission(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var log kubeletLog
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error { return log.follow(ctx, p.on) })
	all.Go(func() error {
		defer stop()
		return p.await(ctx, "the kubelet admits pods", func() bool {
			began := log.first(time.Now().Add(-passPeriod), passBegins)
			return !began.IsZero() && log.has(began, passIsCalm) && !log.has(began, anyPressure)
		})
	})
	return all.Wait()
}

// run lets the workloads work until nothing more comes of it, and notes the result.
func (p *trialPlay) run(ctx context.Context) error {
	waits, err := p.on.metric(ctx, waitsMetric)
	if err != nil {
		return err
	}
	room, err := p.on.room(p.trial.disk())
	if err != nil {
		return err
	}
	p.result.leastRoomBytes = room
	p.note(fmt.Sprintf("the work begins %d MiB above the threshold", room>>20))
	began := time.Now()
	working, stop := context.WithCancel(ctx)
	defer stop()
	all, working := errgroup.WithContext(working)
	all.Go(func() error { return p.log.follow(working, p.on) })
	all.Go(func() error { return p.sample(working) })
	all.Go(func() error { defer stop(); return p.work(working, room) })
	if err := all.Wait(); err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	r := &p.result
	r.pressure, r.longestPass = p.log.has(began, diskPressure), p.log.longestPass(began)
	r.kubeletFailed = p.log.has(began, "kubelet.service: Failed")
	if r.waits, err = p.on.metric(ctx, waitsMetric); err != nil {
		return err
	}
	r.waits = max(r.waits-waits, 0) // a new process counts from 0
	return errors.Join(p.noteFates(ctx, p, p.trial.workloads), p.noteFates(ctx, p.on.home, p.stage.residents))
}

// sample follows the disk's room until ctx ends.
func (p *trialPlay) sample(ctx context.Context) (err error) {
	_ = wait.Poll(ctx, 25*time.Millisecond, nil, func() bool { //nolint:errcheck // the end of ctx is the normal end
		var room int64
		room, err = p.on.room(p.trial.disk())
		if p.result.leastRoomBytes = min(p.result.leastRoomBytes, room); room < 0 {
			p.firstShort.CompareAndSwap(nil, new(time.Now()))
			p.lastShort.Store(new(time.Now()))
		}
		return err != nil
	})
	return err
}

func (p *trialPlay) work(ctx context.Context, room int64) error {
	if err := os.WriteFile(p.mark("go"), fmt.Appendln(nil, room>>20), 0o644); err != nil {
		return err
	}
	if p.trial.drive != nil {
		if err := p.trial.drive(p, ctx); err != nil {
			return err
		}
	}
	p.awaitOrGoOn(ctx, "each workload is done or has been ended", func() bool {
		return !slices.ContainsFunc(p.trial.workloads, func(w workload) bool { return !p.marked(w.name+".done") && p.harm(w) == "" })
	})
	done := time.Now()
	return p.await(ctx, "the kubelet finds no shortage, or has no pod left to evict", func() bool {
		short := p.lastShort.Load()
		if settled := time.Since(done) > 3*time.Second; short == nil || !settled {
			return settled // by then a late eviction shows, and the last write is sampled
		}
		pods := append(p.history.podsIn(p.writers()), p.history.podsIn(p.on.home.writers())...)
		return p.log.calmSince(*short) || !slices.ContainsFunc(pods, func(p pod) bool { return p.runs() && p.Spec.PriorityClassName != critical })
	})
}

// podsOf are all pods of a controller, or else the last one: residents are replaced between trials.
func (p *trialPlay) podsOf(w workload) []pod {
	pods := p.history.podsOf(p.writers(), w.name)
	if w.kind == "" {
		return pods[len(pods)-1:]
	}
	return pods
}

func (p *trialPlay) harm(w workload) (harm string) {
	for _, seen := range p.podsOf(w) {
		harm = cmp.Or(harm, seen.harm())
	}
	return harm
}

// noteFates adds to the result what has become of the workloads of a play.
func (p *trialPlay) noteFates(ctx context.Context, of *trialPlay, all []workload) error {
	touched, err := p.touchedByCleave(of.writers())
	if err != nil {
		return err
	}
	refusals, err := p.Client.CoreV1().Events(of.writers()).List(ctx, metav1.ListOptions{FieldSelector: "type=Warning"})
	if err != nil {
		return fmt.Errorf("list events: %w", err)
	}
	for _, w := range all {
		f := fate{workload: w, harm: of.harm(w)}
		for _, seen := range of.podsOf(w) {
			f.byCleave = f.byCleave || touched[seen.UID] && seen.harm() != ""
			f.held = f.held || slices.ContainsFunc(refusals.Items, func(e corev1.Event) bool {
				return e.InvolvedObject.UID == seen.UID && strings.Contains(e.Message, "cleave: an earlier pod")
			})
		}
		if f.harm == "" && !of.marked(w.name+".done") {
			f.harm = "unfinished"
		}
		if f.byCleave {
			p.on.evictions++
		}
		p.result.fates = append(p.result.fates, f)
	}
	return nil
}

// onHost is a trial's drive that runs a script in a unit of the host, with hostData for its data.
func onHost(script string) func(*trialPlay, context.Context) error {
	return func(p *trialPlay, ctx context.Context) error {
		marks := path.Join(marksPath, p.name)
		text, err := workload{name: "host", script: script}.source(marks, p.hostData())
		if err := errors.Join(err, os.WriteFile(p.mark("host.sh"), []byte(text), 0o644)); err != nil {
			return err
		}
		_, err = p.node.Run(ctx, "systemd-run", "--wait", "--collect", "--unit="+p.name, "bash", marks+"/host.sh")
		return err
	}
}

// clear removes the workloads and all that they wrote.
func (p *trialPlay) clear(ctx context.Context) error {
	// First, so that DiskPressure ends while the pods do.
	_, early := p.node.Shell(ctx, "rm -rf "+p.hostData()+"/* || true")
	if err := errors.Join(early, p.removeWorkloads(ctx)); err != nil {
		return err
	}
	if _, err := p.node.Run(ctx, "rm", "-rf", p.hostData()); err != nil {
		return err
	}
	err := p.await(ctx, "the room is back", func() bool {
		room, err := p.on.room(p.trial.disk())
		return err == nil && room > trialRoomBytes-48<<20
	})
	if err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}
	p.on.dirty = false
	return nil
}
