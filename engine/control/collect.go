package control

import (
	"errors"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

const (
	// CollectPeriod is how often images and dead containers are collected while no disk is short.
	CollectPeriod = 10 * time.Second
	// fruitlessPeriod is that period after a collection that found nothing, or failed: on a node of
	// many images that are all in use, a search is work for containerd.
	fruitlessPeriod = time.Minute
	// imagesPeriod is how often images are listed while their disk is not full enough to delete any:
	// to know when each was last used.
	imagesPeriod = time.Minute
)

// RoutineTargets are the targets of a routine collection, by kind. Of each kind only the first target
// whose plan has items is carried out: images that are too old go first, and the rest is planned the
// next time (IGC-9 ff.). since is [Observed.Since].
func RoutineTargets(policy garbage.ImagePolicy, seen engine.Observations, since time.Time) [][]Target {
	images := []Target{{Kind: engine.UnusedImages, Signal: engine.ImageFSAvailable, NeedBytes: garbage.Everything, ByAge: &since}}
	o := seen[engine.ImageFSAvailable]
	if need, err := policy.Need(new(uint64(max(o.Available, 0))), new(uint64(max(o.Capacity, 0)))); err == nil && policy.Runs() && need.Over {
		images = append(images, Target{Kind: engine.UnusedImages, Signal: engine.ImageFSAvailable, NeedBytes: need.Bytes})
	}
	return [][]Target{images, {{Kind: engine.DeadContainers, Signal: engine.ContainerFSAvailable}}}
}

// collection is the routine collection. It deletes item by item and polls in between, so that it gives
// way to a pass.
type collection struct {
	active bool
	// next is when the next one begins, listed when one last listed the images.
	next, listed time.Time
	// fruitless is when each kind last found nothing.
	fruitless map[engine.Reclaim]time.Time

	// seen is the poll that this one began with.
	seen engine.Observations
	// later are the targets of the kinds that were not begun yet, targets the present kind's, from the
	// present one on.
	later   [][]Target
	targets []Target
	// step is the plan for that, of which tried items were requested.
	step  record.Step
	tried int
}

// done says that the step has no further item for a routine collection. Sandboxes, which come last, are left to the kubelet:
// they hold a few KB, and it removes them all at once, for which containerd collects only once.
func (col *collection) done() bool {
	left, choice := col.step.Items[col.tried:], col.step.Containers
	return len(left) == 0 || choice != nil && slices.ContainsFunc(choice.Sandboxes, func(s garbage.Sandbox) bool { return s.ID == left[0].ID })
}

func (c *controller) beginCollection(calm bool) {
	col := &c.collection
	col.next = c.now.Add(CollectPeriod)
	if !calm || c.dryRun() || c.settings.Passive || c.engine.Layout == nil || len(c.engine.Met) > 0 {
		return // either passes deal with it, or nothing is known
	}
	col.active, col.seen = true, c.polls.last.seen
	col.later = RoutineTargets(c.images, col.seen, c.since)
	c.collect()
}

// collect deletes the next item, or else plans the next kind.
func (c *controller) collect() {
	col := &c.collection
	if col.targets != nil {
		c.deleteItem()
		return
	}
	// The space of earlier deletions may not have come back yet, and may be enough.
	for len(col.later) > 0 && c.config.OnItsWay(c.engine, engine.ImageFSAvailable, col.seen, c.now) == 0 {
		targets := col.later[0]
		kind := targets[0].Kind
		col.later = col.later[1:]
		if last, ok := col.fruitless[kind]; ok && c.now.Sub(last) < fruitlessPeriod {
			continue
		}
		if kind == engine.UnusedImages {
			if len(targets) == 1 && c.now.Sub(col.listed) < imagesPeriod {
				continue
			}
			col.listed = c.now
		}
		col.targets = targets
		c.do(Plan{targets[0]})
		return
	}
	c.endCollection()
}

func (c *controller) collectionPlanned(e Planned) {
	col := &c.collection
	if col.step, col.tried = e.Step, 0; col.done() {
		col.step.Items = nil
	}
	switch {
	case errors.Is(e.Err, ErrBusy):
		c.endCollection()
	case e.Err == nil && len(col.step.Items) > 0:
		c.deleteItem()
	case e.Err == nil && len(col.targets) > 1:
		col.targets = col.targets[1:]
		c.do(Plan{col.targets[0]})
	default: // a step without a kind was not searched for, which costs nothing
		c.endKind(e.Err != nil || e.Step.Kind != "")
		c.polls.next = c.now
	}
}

func (c *controller) deleteItem() {
	col := &c.collection
	if c.dryRun() {
		c.endCollection()
		return
	}
	one := col.step
	one.Items = slices.Clone(one.Items[col.tried : col.tried+1])
	col.tried++
	c.do(Delete{col.targets[0], one})
}

func (c *controller) collectionDeleted(e Deleted) {
	col := &c.collection
	col.step.Items = slices.Clone(col.step.Items)
	copy(col.step.Items[col.tried-1:col.tried], e.Step.Items)
	done := col.done()
	for i := col.tried; done && i < len(col.step.Items); i++ {
		col.step.Items[i].Note = record.TooSmall
	}
	if e.Err != nil || done || col.step.Enough() {
		c.endKind(e.Err != nil)
	}
	c.polls.next = c.now
}

// endKind reports what was deleted of the present kind.
func (c *controller) endKind(fruitless bool) {
	col, step := &c.collection, c.collection.step
	kind := col.targets[0].Kind
	// Space that others' writes may have hidden is not awaited. After the pause it shows whether more has to go.
	unseen := kind == engine.UnusedImages && step.FreedBytes()+comingFrom(step) < promised([]record.Step{step})/2
	if col.fruitless = without(col.fruitless, kind); fruitless || unseen {
		col.fruitless = with(col.fruitless, kind, c.now)
	}
	if kind == engine.UnusedImages {
		c.engine = c.engine.Freeing(engine.ImageFSAvailable, comingFrom(step), col.seen[engine.ImageFSAvailable].Available+step.FreedBytes(), c.now)
	}
	if len(step.Items) > 0 {
		r := c.newRecord(engine.Input{Now: c.now})
		r.Steps, r.Collection = []record.Step{step}, &record.Collection{Name: string(kind)}
		c.do(Report{Record: r, Acted: step.Deleted() > 0, News: true})
	}
	col.targets, col.step = nil, record.Step{}
}

func (c *controller) endCollection() {
	if c.collection.targets != nil {
		c.endKind(false)
	}
	c.collection = collection{next: c.now.Add(CollectPeriod), listed: c.collection.listed, fruitless: c.collection.fruitless}
}
