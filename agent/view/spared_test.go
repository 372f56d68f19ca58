package view

import (
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

func TestASparedWriterIsNamed(t *testing.T) {
	t.Parallel()
	const spared = "media/thumbs has written 30.0Gi in hostPath /data, but reclaim.spareHostPathWriters keeps it from being evicted for that"
	const unowned = "most of the growth belongs to no pod"
	pass := *shortNode().Pass
	held := record.Record{Input: pass.Input, Decision: engine.Decision{
		Outcome: engine.Pressure, Threshold: pass.Config.Thresholds[0], NoVictim: "HoldFire", Hold: &engine.Hold{Holds: true, GrewBytes: 1 << 30, NobodysBytes: 2 << 30},
	}}
	for _, tc := range []struct {
		name, class, noVictim string
		spares, named         bool
	}{
		{"before the threshold", node.ClassHostPath, "", true, true},
		{"below it", node.ClassHostPath, unowned, true, true},
		{"without the key", node.ClassHostPath, unowned, false, false},
		{"in its layer", node.ClassContainers, unowned, true, false},
	} {
		s := fullNode(time.Now())
		s.Reclaim = ReclaimOf(shortNode())
		s.Reclaim.Next[0].NoVictim, s.Holders[1].Parts[0].Class, s.Holders[1].Parts[0].Name = tc.noVictim, tc.class, "/data"
		if tc.spares {
			s.WithSparedWriters()
		}
		var status strings.Builder
		if err := s.WriteText(&status, time.Now()); err != nil {
			t.Fatal(err)
		}
		e, err := ExplainRanking(shortNode(), ExplainRequest{})
		if err != nil {
			t.Fatal(err)
		}
		e.WithSparedWriters(s)
		event := s.PassEvents(held, true)[1].Note
		for _, text := range []string{status.String(), strings.Join(e.Filesystems[0].Sentences, "\n"), event} {
			if strings.Contains(text, spared) != tc.named || tc.named && strings.Contains(text, unowned) {
				t.Errorf("%s: %s", tc.name, text)
			}
		}
		if !tc.named && !strings.Contains(event, "(2.0Gi of 2.0Gi)") {
			t.Errorf("%s: a part is larger than its whole: %s", tc.name, event)
		}
	}
}
