package plan_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/view"
)

// outcome is what the controller did after one poll.
type outcome struct {
	pass    *record.Record
	deleted []owner
	evicted *control.Evict
}

// poll runs the controller until it is idle.
func (n *randomNode) poll(s control.State) (_ control.State, did outcome) {
	for e := control.Event(control.Polled{Seen: n.observe().Input.Summary.Observe()}); e != nil; {
		var actions []control.Action
		s, actions = control.Step(s, n.now, e)
		e = nil
		for _, a := range actions {
			switch a := a.(type) {
			case control.Observe:
				e = n.observe()
			case control.CheckPulls:
				e = control.PullsChecked{}
			case control.Plan:
				e = control.Planned{Step: n.list(a.Target)}
			case control.Delete:
				a.Step.Items = slices.Clone(a.Step.Items)
				for i, item := range a.Step.Items {
					a.Step.Items[i].ActualBytes, did.deleted = item.ExpectedBytes, append(did.deleted, n.remove(item.ID))
				}
				e = control.Deleted{Step: a.Step}
			case control.Evict:
				did.evicted = &a
			case control.Report:
				if a.Main {
					did.pass = &a.Record
				}
			}
		}
	}
	if did.evicted != nil {
		n.remove(did.evicted.Eviction.UID)
		s, _ = control.Step(s, n.now, control.EvictionEnded{UID: did.evicted.Eviction.UID})
	}
	return s, did
}

// announcement is what an operator reads about one disk.
type announcement struct {
	// items are those of `cleave plan`, and verdict is `cleave status` for its space and for its inodes.
	items   []string
	verdict [2]string
}

var (
	plannedItem = regexp.MustCompile(`item-\d+`)
	dueVictim   = regexp.MustCompile(`then cleave evicts shop/(pod-\d+) if the disk still needs room`)
)

func (n *randomNode) announce(t *testing.T, loop evict.Status) (out [3]announcement) {
	t.Helper()
	whole := view.Plan(plan.Of(loop, n.layout, func(t control.Target) (record.Step, []plan.Skipped, error) { return n.list(t), nil, nil }))
	s := view.Status{Mode: "cri", Kubelet: &view.KubeletStatus{PID: 1, Thresholds: view.ThresholdsOf(n.thresholds...)}}.WithPlan(whole, nil)
	if sent, err := json.Marshal(view.ReclaimOf(loop)); err != nil || json.Unmarshal(sent, &s.Reclaim) != nil {
		t.Fatalf("the status %s does not reach a client: %v", sent, err)
	}
	for disk := range out {
		f := n.filesystem(disk)
		if f.Roles == nil {
			continue
		}
		var text strings.Builder
		if err := slices.DeleteFunc(slices.Clone(whole), func(p plan.Planned) bool { return n.diskOf(p.Signal) != disk }).WriteText(&text, n.now); err != nil {
			t.Fatal(err)
		}
		out[disk].items, s.Filesystems = plannedItem.FindAllString(text.String(), -1), []view.FilesystemStatus{f}
		for inodes := range 2 {
			s.AssessOlder(n.now)
			d := s.Assessment.Get(f.Device.String(), inodes == 1)
			d.State = assessment.Short // the page has NEXT for every disk
			s.Assessment, s.Short = assessment.Disks{d}, make([]view.Short, 1)
			out[disk].verdict[inodes] = strings.Join(s.Verdict(n.now), "\n")
		}
	}
	return out
}

// broken compares an outcome with its announcements, and says how they differ.
func (n *randomNode) broken(said [3]announcement, did outcome) string {
	kubeletFirst := n.layout.ImageApart && strings.Contains(fmt.Sprint(said), "the kubelet may act first")
	waits := kubeletFirst || strings.Contains(fmt.Sprint(said), "may end by itself, so cleave waits")
	for disk, a := range said {
		var deleted []string
		for _, o := range did.deleted {
			if o.disk == disk {
				deleted = append(deleted, o.name)
			}
		}
		evicts := did.evicted != nil && n.diskOf(did.evicted.Signal) == disk
		switch {
		case len(deleted) > len(a.items) || !slices.Equal(deleted, a.items[:len(deleted)]):
			return fmt.Sprintf("it deleted %q, and the plan was %q", deleted, a.items)
		case evicts && len(deleted) < len(a.items):
			return fmt.Sprintf("it evicted a pod after deleting only %q of %q", deleted, a.items)
		case len(deleted) > 0 && !strings.Contains(a.verdict[0], "NEXT   cleave deletes "+deleted[0]+","):
			return fmt.Sprintf("it deleted %q after\n%s", deleted, a.verdict[0])
		}
		for inodes, verdict := range a.verdict {
			victim := dueVictim.FindStringSubmatch(verdict)
			idle := did.evicted == nil && did.deleted == nil && !waits
			if victim != nil && (idle || !regexp.MustCompile("shop/"+victim[1]+" (grew by|holds)").MatchString(verdict)) {
				return "it did nothing, or the victim is no cause:\n" + verdict
			}
			if evicts && (did.evicted.Signal.Resource() == engine.Inodes) == (inodes == 1) && (victim == nil || victim[1] != did.evicted.Eviction.UID) {
				return fmt.Sprintf("it evicted %s after\n%s", did.evicted.Eviction.UID, verdict)
			}
		}
	}
	return ""
}

// Before each pass a paused copy of the controller makes the same one, and `cleave plan` and `cleave status` are
// printed from it. The controller must then delete from the top of that plan, all of it before an eviction, and evict
// the pod that NEXT names and no other.
func TestTheControllerDoesWhatIsAnnounced(t *testing.T) {
	t.Parallel()
	const firstSeed, nodes, seconds = 800, 120, 30 // in 833 the victim is one of the smallest of five causes
	seen := map[string]int{}
	for seed := uint64(firstSeed); seed < firstSeed+nodes; seed++ {
		n := newRandomNode(seed)
		state := control.New(n.settings, n.now)
		for second := range seconds {
			n.write()
			var said [3]announcement
			paused, _ := control.Step(state, n.now, control.Pause{On: true})
			paused, did := n.poll(paused)
			if did.pass != nil {
				said = n.announce(t, evict.Status{Settings: n.settings, Pass: did.pass, Engine: paused.Engine()})
			}
			state, did = n.poll(state)
			if how := n.broken(said, did); how != "" {
				t.Errorf("seed %d, layout %s, second %d: %s", seed, n.layout.WithThirdDisk(), second, how)
				break
			}
			n.count(seen, did)
		}
	}
	t.Log(seen)
	for _, want := range []string{
		"dead containers", "old logs", "unused images", "host files", "single", "dedicated", "split", "separate",
		"inodes", "soft", "own line", "data stays", "Protected", "HoldFire",
	} {
		if seen[want] == 0 {
			t.Errorf("no node had the case %q", want)
		}
	}
}

// count notes the kinds of deletions and evictions, and the reasons for none.
func (n *randomNode) count(seen map[string]int, did outcome) {
	for _, o := range did.deleted {
		seen[string(o.kind)]++
	}
	if r, e := did.pass, did.evicted; e != nil {
		for what, is := range map[string]bool{
			string(n.layout.WithThirdDisk()): true, "inodes": e.Signal.Resource() == engine.Inodes, "soft": !e.Hard,
			"own line": r.Config.Assessed(r.Next, r.Decision, e.Signal).Own, "data stays": e.Eviction.LeavesData(),
		} {
			if is {
				seen[what]++
			}
		}
	} else if r != nil && r.Decision.NoVictim != "" {
		seen[r.Decision.NoVictim]++
	}
}
