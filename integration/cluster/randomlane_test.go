package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/cleave-cri/cleave/integration/cluster/random"
)

// A lane plays one scenario at a time, on a node for each side.
type lane struct {
	*stage

	gate  gate
	spare string
	// first are the nodes that have joined ahead of the first play. Others join when they are needed.
	first map[side]*trialNode
	// last has the latest play of each side, which is still on its node.
	last map[side]*randomPlay
}

// joinAhead gives each lane a node of one side.
func joinAhead(ctx context.Context, lanes []*lane, of side) error {
	errs := make([]error, len(lanes))
	sideBySide(lanes, func(i int, l *lane) {
		var n *trialNode
		if n, errs[i] = l.joinSide(ctx, of, false); errs[i] == nil {
			l.first[of] = n
		}
	})
	return errors.Join(errs...)
}

// play plays a scenario on some sides at the same time. An error means that it could not be played.
func (l *lane) play(ctx context.Context, s random.Scenario, sides []side) (map[side]random.Result, error) {
	if err := l.gate.pass(); err != nil {
		return nil, err
	}
	plays, errs := make([]*randomPlay, len(sides)), make([]error, len(sides))
	sideBySide(sides, func(i int, of side) {
		if plays[i], errs[i] = l.next(ctx, s, of); errs[i] == nil {
			errs[i] = plays[i].setUp(ctx)
		}
	})
	if errors.Join(errs...) == nil {
		sideBySide(plays, func(i int, p *randomPlay) {
			errs[i] = errors.Join(p.node.Weigh(windowWeight), p.run(ctx), p.node.Weigh(1))
		})
	}
	results := map[side]random.Result{}
	for i, of := range sides {
		if errs[i] != nil {
			errs[i] = fmt.Errorf("%s: %w", of, errs[i])
		}
		delete(l.first, of)
		delete(l.last, of)
		if p := plays[i]; p != nil {
			p.ended, p.on.dirty = time.Now(), errs[i] != nil
			l.last[of], results[of] = p, p.result
		}
	}
	return results, errors.Join(errs...)
}

// next returns a play on an empty node. One on which the last play went wrong, or that has other disks, is replaced.
func (l *lane) next(ctx context.Context, s random.Scenario, of side) (_ *randomPlay, err error) {
	p := &randomPlay{play: &play{testbed: l.testbed}, stage: l.stage, scenario: s, side: of, spare: l.spare}
	if s.NoSpare {
		p.spare = "no-such-node"
	}
	p.note("the play has its turn")
	suits := func(n *trialNode) bool { return n != nil && !n.dirty && n.variant.dedicated() == s.SecondDisk }
	switch last, first := l.last[of], l.first[of]; {
	case last != nil && suits(last.on):
		if err := last.reset(ctx); err != nil {
			return nil, errors.Join(fmt.Errorf("reset %s: %w", last.node.Name, err), last.node.Close(ctx))
		}
		p.on, p.restarted = last.on, last.restarted
	case suits(first):
		p.on = first
	default:
		err := last.dropNode(ctx)
		if first != nil {
			err = errors.Join(err, first.Close(ctx))
		}
		if err != nil {
			return nil, err
		}
		if p.on, err = l.joinSide(ctx, of, s.SecondDisk); err != nil {
			return nil, err
		}
	}
	<-time.After(time.Until(p.on.installed.Add(l.warmUp)))
	// Not the scenario's name: events have the namespace, and are searched for words.
	p.node, p.name, p.began = p.on.Node, fmt.Sprint(of, "-", l.serial.Add(1)), time.Now()
	p.note("the node is empty")
	return p, nil
}

// dropNode removes the workloads and the node of a play, which may be nil.
func (p *randomPlay) dropNode(ctx context.Context) error {
	if p == nil {
		return nil
	}
	return errors.Join(p.removeWorkloads(ctx), p.node.Close(ctx))
}

// writeEvidence writes the last scenario into a folder, and a folder for each of some sides.
func (l *lane) writeEvidence(ctx context.Context, dir string, s random.Scenario, sides []side) error {
	text, err := json.MarshalIndent(s, "", "  ")
	err = errors.Join(err, os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "scenario.json"), text, 0o644))
	errs := make([]error, len(sides))
	sideBySide(sides, func(i int, of side) {
		if p := l.last[of]; p != nil {
			own := filepath.Join(dir, string(of))
			errs[i] = errors.Join(os.MkdirAll(own, 0o755), p.writeEvidence(ctx, own))
		}
	})
	return errors.Join(append(errs, err)...)
}
