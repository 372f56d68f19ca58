package inspect

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/balance"
	"github.com/cleave-cri/cleave/internal/view"
)

// Withholding any one fact adds no pod to FIX.
func TestAMissingFactAddsNoPodToFix(t *testing.T) {
	t.Parallel()
	eachDisk := func(change func(*view.FilesystemStatus)) func(*view.Status) {
		return func(s *view.Status) {
			for i := range s.Filesystems {
				change(&s.Filesystems[i])
			}
		}
	}
	facts := map[string]struct {
		ofState  func(*node.State)
		ofStatus func(*view.Status)
	}{
		"the kubelet": {ofState: func(s *node.State) { s.Kubelet = node.KubeletOn(nil, s.Layout) }},
		"its thresholds": {ofState: func(s *node.State) {
			s.Kubelet.Thresholds, s.Kubelet.Problem = assessment.DefaultThresholds(), errors.New("unreadable")
		}},
		"the history": {ofState: func(s *node.State) { s.History = nil }},
		"a pod's usage": {ofState: func(s *node.State) {
			s.Ledger, s.Accounts = s.Ledger[1:], map[fsstats.Device]node.Account{s.Ledger[0].Device: {Unmeasured: 1}}
		}},
		"the survey": {ofStatus: func(s *view.Status) { s.Prunable = nil }},
		"the images": {ofStatus: func(s *view.Status) { s.Prunable = &fix.Prunable{Problems: []string{"images: no answer"}} }},
		"the registry": {ofStatus: func(s *view.Status) {
			images := s.Prunable.Prunes[0]
			s.Prunable = &fix.Prunable{Problems: []string{"no answer yet"}, Unsure: map[string]fix.Amount{images.Device: images.Amount}}
		}},
		"the runtime":            {ofStatus: func(s *view.Status) { s.Prunable, s.Runtime.Error = &fix.Prunable{}, "no answer" }},
		"all specifications":     {ofStatus: func(s *view.Status) { s.PodSpecs = nil }},
		"one specification":      {ofStatus: func(s *view.Status) { delete(s.PodSpecs, "uid-web") }},
		"the mounts of claims":   {ofStatus: func(s *view.Status) { s.VolumeFaults = assessment.VolumeFaults{Unchecked: true} }},
		"the size of the device": {ofStatus: eachDisk(func(f *view.FilesystemStatus) { f.Balance = nil })},
	}
	advised := 0
	onRandomNodes(t, func(t *testing.T, n *randomNode, r *rand.Rand) {
		layers := n.on(fsstats.ContainerFS)
		some := func() int64 { return r.Int64N(2) * r.Int64N(int64(layers.CapacityBytes/4)) }
		garbage, spare, unmounted, static := some(), some(), r.IntN(3) == 0, r.IntN(3) == 0
		deleted := func(fact string) (commands []string) {
			state, withhold := *n.state, facts[fact]
			if withhold.ofState != nil {
				withhold.ofState(&state)
			}
			s := n.inspector(0).statusOf(&state)
			s.Prunable = &fix.Prunable{Prunes: []fix.Prune{{Device: layers.Device.String(), Risk: finding.Safe, Amount: fix.Amount{Bytes: garbage}}}}
			s.PodSpecs = map[string]fix.PodSpec{"uid-web": {}, "uid-db": {}, "uid-cache": {}, "uid-build": {}}
			eachDisk(func(f *view.FilesystemStatus) {
				f.Balance = &balance.Balance{Spare: &balance.Spare{InDeviceBytes: spare}}
			})(&s)
			if static {
				s.PodSpecs["uid-web"] = fix.PodSpec{Stays: "it is a static pod"}
			}
			if unmounted {
				s.Unmounted = []assessment.UnmountedVolume{{Owner: "shop/db"}}
			}
			if withhold.ofStatus != nil {
				withhold.ofStatus(&s)
			}
			for _, step := range s.WithFix().Fix {
				if step.Risk == finding.Disruptive {
					commands = append(commands, step.Command)
				}
			}
			return commands
		}
		knowing := deleted("")
		advised += len(knowing)
		for fact := range facts {
			if got := deleted(fact); slices.ContainsFunc(got, func(command string) bool { return !slices.Contains(knowing, command) }) {
				t.Errorf("without %s FIX has %q, and with all facts %q", fact, got, knowing)
			}
		}
	})
	if advised < randomNodes/20 {
		t.Errorf("with all facts FIX deleted only %d pods", advised)
	}
}
