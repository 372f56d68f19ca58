package lab

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/runner"
)

// replayed are the scenarios that TestRecordsReplay plays on ext4, in the place of TestScenarios.
func replayed() []string {
	return []string{"greedy-split", "images-first", "inodes", "rotation", "storm"}
}

// The controller that the simulator runs takes the same actions as `cleave serve` took on a real node,
// if it is given the recorded inputs. TestCulpritIsEvictedAfterARestart shows that across a restart.
func TestRecordsReplay(t *testing.T) {
	t.Parallel()
	need.Long(t)
	for _, name := range replayed() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLab(t)
			l.play(t, "--keep", filepath.Join(folder, name+".yaml"))
			l.replay(t)
		})
	}
}

// replay stops the lab's cleave, and feeds each pass in its flight recorder to a controller.
func (l *lab) replay(t *testing.T) {
	t.Helper()
	l.sh(t, fmt.Sprintf(stop, "TERM"))
	files, err := filepath.Glob(l.tmp + "/cleave-lab/*/cleave/state/" + flight.FileName)
	if err != nil || len(files) != 1 {
		t.Fatalf("the flight recorder: %q, %v", files, err)
	}
	records, err := runner.Records(files[0])
	if err != nil {
		t.Fatal(err)
	}
	var leaving []control.Leaving
	var all []string
	for i, r := range records {
		if r.Departure != nil {
			leaving = slices.DeleteFunc(leaving, func(l control.Leaving) bool { return l.Eviction.UID == r.Departure.UID })
		}
		if !r.Pass() {
			continue
		}
		want := actionsOf(r)
		var got []string
		if got, leaving = feed(r, leaving); !slices.Equal(got, want) {
			t.Errorf("record %d (%s): the node did %q, the controller does %q", i+1, r.Decision.Outcome, want, got)
		}
		all = append(all, want...)
	}
	if t.Logf("%d records: %q", len(records), all); len(all) == 0 {
		t.Error("the node did nothing")
	}
}

// actionsOf are the deletions and evictions that a pass has requested.
func actionsOf(r record.Record) (actions []string) {
	for _, step := range r.Steps {
		if len(step.Items) > 0 {
			actions = append(actions, deletion(step))
		}
	}
	for _, e := range r.Evicted {
		actions = append(actions, "evict "+e.UID)
	}
	return actions
}

func deletion(step record.Step) string {
	need, _ := step.Need()
	text := fmt.Sprintf("delete %s for %d bytes:", step.Kind, need)
	for _, i := range step.Items {
		text += " " + i.ID
	}
	return text
}

// feed runs one pass of a controller, and answers its requests with what the node had answered. It
// returns the controller's actions, and the pods that are leaving afterwards.
func feed(r record.Record, leaving []control.Leaving) (actions []string, _ []control.Leaving) {
	now, d := r.Input.Now, r.Decision
	first := control.Observed{Input: r.Input, Config: r.Config}
	if len(r.Input.Unattributed) == 0 {
		first.Incomplete = "usage is being measured"
	}
	observations := []control.Observed{first}
	if r.Verdict != nil {
		observations = append(observations, control.Observed{Input: engine.Input{Summary: r.After}})
	}
	var failure error // a reclaim under pressure that has no verdict has failed, unless an eviction did not wait for it
	if d.Outcome == engine.Pressure && r.Verdict == nil && len(r.Evicted) == 0 {
		failure = control.ErrUnknown
	}
	recorded := func(kind engine.Reclaim) record.Step {
		if i := slices.IndexFunc(r.Steps, func(s record.Step) bool { return s.Kind == kind }); i >= 0 {
			return r.Steps[i]
		}
		return record.Step{}
	}
	s := control.New(control.Settings{Evict: true}, now)
	s, _ = control.Step(s, now, control.Restore{Saved: control.Saved{State: r.State, Leaving: leaving}})
	for e := control.Event(control.Polled{}); e != nil; {
		var taken []control.Action
		s, taken = control.Step(s, now, e)
		e = nil
		for _, a := range taken {
			switch a := a.(type) {
			case control.Observe:
				if len(observations) > 0 { // the pass on another filesystem has a record of its own
					e, observations = observations[0], observations[1:]
				}
			case control.CheckPulls:
				e = control.PullsChecked{Fit: len(r.Steps) == 0}
			case control.Plan:
				planned := control.Planned{Step: planFor(recorded(a.Target.Kind), a.Target.NeedBytes)}
				if planned.Step.Kind == "" {
					planned.Err = failure
				} else if why := recorded(a.Target.Kind).Error; strings.HasSuffix(why, "while the kubelet can free enough") {
					planned.Err = control.LeftToKubeletError{Why: errors.New(why), Frees: garbage.Everything}
				}
				e = planned
			case control.Delete:
				actions = append(actions, deletion(a.Step))
				e = control.Deleted{Step: recorded(a.Step.Kind), Err: failure}
			case control.Evict:
				actions = append(actions, "evict "+a.Eviction.UID)
			}
		}
	}
	return actions, s.Saved().Leaving
}

// planFor picks from the candidates of a recorded step again, for the need that the controller names.
func planFor(step record.Step, needBytes int64) record.Step {
	switch {
	case step.Images != nil:
		step.Images = new(*step.Images)
		step.Images.NeedBytes = needBytes
		step.Items = step.Images.Items()
	case step.Logs != nil:
		step.Logs = new(*step.Logs)
		step.Logs.NeedBytes = needBytes
		step.Items = step.Logs.Items()
	}
	return step
}
