package reclaim

import (
	"context"
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// worthwhileBytes is the least that an item has to free to be deleted while a disk is filling up
// towards a threshold. On a busy node each deletion takes half a second, and a dozen small ones would
// use up the time in which the writer can be stopped.
const worthwhileBytes = 1 << 20

// skipsSmall says whether small items are skipped: before a threshold is met, and after that if
// all of them would free next to nothing, and only delay an eviction. How many inodes an item frees is
// not known.
func skipsSmall(t control.Target, step record.Step) bool {
	var small int64
	for _, item := range step.Items {
		if !worthwhile(item) {
			small += *item.ExpectedBytes
		}
	}
	futile := t.Urgency == control.Pressure && t.NeedBytes != garbage.Everything && small < t.NeedBytes/100
	return (t.Urgency == control.Forecast || futile) && t.Signal.Resource() == engine.EphemeralStorage
}

// worthwhile says whether an item frees enough, or may do so.
func worthwhile(item record.Item) bool {
	return item.ExpectedBytes == nil || *item.ExpectedBytes >= worthwhileBytes
}

// worthwhileContainers picks those dead containers of a step that free enough, or that are the last
// users of an image. It picks no sandbox.
func worthwhileContainers(step record.Step, images []inventory.Image) func(record.Item) bool {
	dead := map[string]bool{}
	for _, item := range step.Items {
		dead[item.ID] = true
	}
	holdsImage := map[string]bool{}
	for _, image := range images {
		if !slices.ContainsFunc(image.Users, func(u inventory.User) bool { return !dead[u.ID] }) {
			for _, u := range image.Users {
				holdsImage[u.ID] = true
			}
		}
	}
	return func(item record.Item) bool {
		sandbox := slices.ContainsFunc(step.Containers.Sandboxes, func(s garbage.Sandbox) bool { return s.ID == item.ID })
		return !sandbox && (worthwhile(item) || holdsImage[item.ID])
	}
}

// runPart carries out the items of a step that pick accepts. The others stay in the returned step,
// noted as too small.
func runPart(ctx context.Context, step record.Step, pick func(record.Item) bool, run func(context.Context, record.Step) (record.Step, error)) (record.Step, error) {
	part := step
	part.Items, step.Items = nil, slices.Clone(step.Items)
	for i, item := range step.Items {
		if pick(item) {
			part.Items = append(part.Items, item)
		} else {
			step.Items[i].Note = record.TooSmall
		}
	}
	if len(part.Items) == 0 {
		return step, nil
	}
	part, err := run(ctx, part)
	for _, done := range part.Items {
		step.Items[slices.IndexFunc(step.Items, func(i record.Item) bool { return i.ID == done.ID })] = done
	}
	return step, err
}
