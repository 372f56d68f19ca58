package kubeletwait

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine/control"
)

func TestCalmNodeCostsOnePoll(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.passes()
	if polls, headrooms := r.polls.Load(), r.headrooms.Load(); polls != 2 || headrooms != 0 {
		t.Errorf("two calls measured the disks %d times, and memory %d times", polls, headrooms)
	}
}

func TestCallsWaitAndFailOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fill()
	first, second := r.waits(t.Context()), r.waits(t.Context())
	r.free()
	a, b := r.ends(first, codes.Unavailable, control.Relieved), r.ends(second, codes.Unavailable, control.Relieved)
	r.until("the kubelet's next pass", func() bool { return time.Since(b.At) > 4*time.Second })
	r.passes()
	if c := r.gate.Counts(); !strings.HasPrefix(c.String(), "2 relieved, ") || c.Waiting != 0 || c.Seconds != a.Waited.Seconds()+b.Waited.Seconds() {
		t.Errorf("counted %+v", c)
	}
}

// The pass may have read its figures just before the space came back.
func TestCallRightAfterAShortage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fill()
	r.free()
	r.ends(r.call(t.Context()), codes.Unavailable, control.Relieved)
	r.scarce.Store(true)
	r.passes()
}

func TestOtherCallersPass(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fill()
	self := r.kubelet.Load()
	for _, k := range []*kubelet.Settings{nil, {PID: os.Getpid() + 1}} {
		r.kubelet.Store(k)
		r.passes()
	}
	r.kubelet.Store(self)
	answer := r.waits(t.Context())
	r.free()
	r.ends(answer, codes.Unavailable, control.Relieved)
}

// A kubelet exits if its first call fails, and evicts if the one after its deletions does (REC-5).
func TestRestartedKubeletPasses(t *testing.T) {
	t.Parallel()
	for name, early := range map[string]bool{"recognised during the shortage": true, "recognised after it": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.fill()
			restarted := &kubelet.Settings{PID: os.Getpid(), StartTicks: 1}
			if r.kubelet.Store(&kubelet.Settings{PID: os.Getpid() + 1}); early {
				r.kubelet.Store(restarted)
			}
			r.passes()
			r.passes()
			r.free()
			r.kubelet.Store(restarted)
			r.passes()
			r.passes()
		})
	}
}

func TestNoWaitWithoutHeadroom(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fill()
	r.scarce.Store(true)
	r.passes()
}

// The controller's deletion never ends in these cases.
func TestKubeletTakesOver(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		timeout time.Duration
		during  func(*rig)
		want    control.Answer
		says    string
	}{
		{"memory runs short", time.Minute, func(r *rig) { r.scarce.Store(true) }, control.Urgent, "memory is low"},
		{"pause", time.Minute, func(r *rig) { _, err := r.loop.Pause.Set(true); r.check(err) }, control.Unable, "paused"},
		{"short runtimeRequestTimeout", 4 * time.Second, func(*rig) {}, control.TimedOut, "still short"},
		{"limit", time.Minute, func(*rig) {}, control.TimedOut, "waited 15."},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.fill()
			ctx, cancel := context.WithTimeout(t.Context(), tc.timeout)
			defer cancel()
			answer := r.waits(ctx)
			tc.during(r)
			if text := r.ends(answer, codes.OK, tc.want).Event().Text; !strings.Contains(text, tc.says) {
				t.Errorf("the event says %q, want %q", text, tc.says)
			}
			r.scarce.Store(false)
			_, err := r.loop.Pause.Set(false)
			r.check(err)
			r.passes() // REC-5
			r.free()
			r.passes()
		})
	}
}

func TestStopFailsAWaitingCall(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fill()
	answer := r.waits(t.Context())
	if r.gate.Stop(); len(r.outcomes) != 1 {
		t.Error("Stop returned before the wait was reported")
	}
	r.ends(answer, codes.Unavailable, Stopped)
	r.kubelet.Store(&kubelet.Settings{PID: os.Getpid(), StartTicks: 1})
	r.passes()
}

func TestCallerGivesUp(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fill()
	ctx, cancel := context.WithCancel(t.Context())
	scrape, pass := r.waits(ctx), r.waits(t.Context())
	cancel()
	r.ends(scrape, codes.Canceled, Cancelled)
	r.free()
	r.ends(pass, codes.Unavailable, control.Relieved)
}

func TestHungController(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.observing.Lock()
	defer r.observing.Unlock()
	r.available.Store(little)
	r.ends(r.waits(t.Context()), codes.OK, control.Unable)
	r.passes()
}

func TestHungFilesystem(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.fill()
	answer := r.waits(t.Context())
	r.statfs.Lock()
	r.ends(answer, codes.OK, control.Unable)
	polls := r.polls.Load()
	if r.passes(); r.polls.Load() != polls {
		t.Error("a second measurement was begun beside the one that hangs")
	}
	r.statfs.Unlock()
	r.until("the next measurement", func() bool { r.passes(); return r.polls.Load() > polls })
}

func TestProbeSurvivesAPanic(t *testing.T) {
	t.Parallel()
	p := probe[int]{read: func() (int, error) { panic("a bug") }}
	if _, err := p.get(time.Minute); err == nil || !strings.Contains(err.Error(), "a bug") {
		t.Errorf("got %v", err)
	}
}
