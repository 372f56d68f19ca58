package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/integration/cluster/random"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/kubeletwait"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
)

// watch notes the result of the window, from what the API server shows.
func (p *randomPlay) watch(ctx context.Context, start time.Time) error {
	r := &p.result
	r.LeastRoomMiB = p.scenario.RoomMiB
	for _, w := range p.scenario.Workloads {
		if w.Kind != random.Service {
			r.Fates = append(r.Fates, random.Fate{Workload: w})
		}
	}
	var noted string
	for elapsed, end := time.Duration(0), random.Window; elapsed < end; {
		<-time.After(time.Second / 2)
		step := time.Since(start) - elapsed
		elapsed += step
		room, err := p.room()
		if err != nil {
			return err
		}
		if elapsed-step >= random.Window {
			step = 0 // times are those of the window on all sides
		}
		if room < 0 && slices.ContainsFunc(p.history.podsIn(p.writers()), func(seen pod) bool { return seen.runs() && seen.Spec.NodeName == p.node.Name }) {
			end = min(max(end, elapsed+passPeriod/2), random.Window+random.Overtime)
		}
		r.LeastRoomMiB = min(r.LeastRoomMiB, int(room>>20))
		state := fmt.Sprintf("room %d MiB", room>>20)
		if p.underPressure() {
			r.Pressure, state = r.Pressure+step, state+", DiskPressure"
		}
		if len(p.history.node(p.node.Name).Spec.Taints) > 0 {
			r.Tainted, state = r.Tainted+step, state+", tainted"
		}
		for i := range r.Fates {
			f := &r.Fates[i]
			if p.follow(f, elapsed, step); f.Ended > 0 {
				state += fmt.Sprintf(", %s lost %d", f.Name, f.Ended)
			}
		}
		if state != noted {
			p.note(fmt.Sprintf("%4.1f s: %s", elapsed.Seconds(), state))
			noted = state
		}
	}
	for _, f := range r.Fates {
		p.note(f.String())
	}
	if p.side == cleaveSide || p.side == noProxySide {
		acted, err := p.cleaveActed(ctx, start)
		if err != nil {
			return err
		}
		r.Idle = !acted
	}
	if p.side != cleaveSide || p.scenario.Wanted == nil {
		return nil
	}
	return p.noteEvents(ctx, start)
}

// cleaveActed reports whether cleave's timeline has a deletion, an eviction, a wait, a hold or a stopped pull since start.
func (p *randomPlay) cleaveActed(ctx context.Context, start time.Time) (bool, error) {
	program := "cleave"
	if p.side == noProxySide {
		program = "crictl exec $(crictl ps -q --name '^cleave$') /cleave"
	}
	text, err := p.node.Shell(ctx, fmt.Sprintf("%s timeline -o json --since %.0fs 2>/dev/null", program, time.Since(start).Seconds()))
	if err != nil {
		return false, err
	}
	var timeline explain.Timeline
	if err := json.Unmarshal([]byte(text), &timeline); err != nil {
		return false, fmt.Errorf("read the timeline of %s: %w", p.node.Name, err)
	}
	acts := []string{"requested", "gone", kubeletwait.EventKind, pullroom.EventKind, evict.HoldKind}
	return slices.ContainsFunc(timeline.Events, func(e explain.Event) bool {
		byCleave := e.What == "evicted" && !strings.Contains(e.Text, "by the kubelet")
		return byCleave || e.Deleted > 0 || slices.Contains(acts, e.What)
	}), nil
}

// follow brings a fate up to date, a step after it last was.
func (p *randomPlay) follow(f *random.Fate, elapsed, step time.Duration) {
	if elapsed.Seconds() < float64(f.Arrives) {
		return
	}
	rolling := f.RollsOut > 0 && elapsed.Seconds() >= float64(f.RollsOut)
	var ended, ready, current int
	for _, seen := range p.history.podsOf(p.writers(), f.Name) {
		outdated := rolling && seen.Spec.Containers[0].Image != ownImage(f.Workload)
		ended += seen.unwantedEnds(outdated)
		ready += oneIf(seen.ready())
		current += oneIf(seen.ready() && !outdated)
	}
	f.Ended, f.Settled = ended, current >= f.Replicas
	if f.Kind == random.Job {
		job := p.history.jobOf(p.writers(), f.Name)
		f.Settled, f.Failed = jobState(job) == "Complete", jobState(job) == "Failed"
		if job != nil {
			f.Lost = int(job.Status.Failed)
		}
	} else if ready < f.Replicas {
		f.NotReady += step
	}
	if !f.Settled && (rolling || f.Kind == random.Job) {
		f.Took += step
	}
}

func (p pod) ready() bool {
	return p.runs() && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// unwantedEnds counts the pod's end, or else its restarts. Deleting an outdated pod is its rollout's job. A pod that
// never started has lost only time: until the node has its taint, a controller can make dozens of those.
func (p pod) unwantedEnds(outdated bool) (count int) {
	// The kubelet may add a restart that never was to the last status of a pod.
	if !p.ended() {
		for _, c := range p.Status.ContainerStatuses {
			count += int(c.RestartCount)
		}
		return count
	}
	if !p.started || p.Status.Phase == corev1.PodSucceeded {
		return 0
	}
	return oneIf(p.harm() == "evicted" || !outdated)
}

func (p *randomPlay) underPressure() bool {
	return slices.ContainsFunc(p.history.node(p.node.Name).Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeDiskPressure && c.Status == corev1.ConditionTrue
	})
}

// noteEvents adds cleave's events about the node and the workloads to the result.
func (p *randomPlay) noteEvents(ctx context.Context, start time.Time) error {
	events, err := p.Client.CoreV1().Events("").List(ctx, metav1.ListOptions{FieldSelector: "source=cleave"})
	if err != nil {
		return fmt.Errorf("list events: %w", err)
	}
	for _, e := range events.Items {
		if e.Source.Host == p.node.Name && e.CreationTimestamp.After(start) {
			p.result.Events = append(p.result.Events, random.Event{Reason: e.Reason, Message: e.Message})
			p.note("event " + e.Reason + ": " + e.Message)
		}
	}
	return nil
}
