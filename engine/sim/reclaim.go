package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

const refused = "the runtime did not delete it"

// plan picks the items for a target.
func (n *node) plan(k *decider, t control.Target) record.Step {
	step := record.Step{Kind: t.Kind}
	switch t.Kind {
	case engine.DeadContainers:
		step.Containers = new(n.containerChoice(k, t.Urgency != control.Routine))
		if on := n.diskOf(k, t.Signal); k.whole { // cleave counts what is on the one disk
			for _, dead := range n.dead {
				step.Containers.Bytes[dead.id] = dead.bytesOn(on)
			}
		}
		step.Items = step.Containers.Items()
	case engine.UnusedImages, engine.RemainingImages:
		if t.ByAge != nil && k.policy.MaxAge == 0 {
			n.look(k, n.time())
			return record.Step{}
		}
		step.Images = new(n.imageChoice(k, t.NeedBytes))
		step.Kind, step.Images.ByAge = engine.UnusedImages, t.ByAge
		if k.whole && t.Kind == engine.UnusedImages && t.Urgency != control.Routine {
			n.spareKept(step.Images)
		}
		step.Items = step.Images.Items()
	case engine.OldLogs:
		step.Logs = &record.LogChoice{Rotated: n.rotatedLogs(), NeedBytes: t.NeedBytes}
		step.Items = step.Logs.Items()
	}
	return step
}

// remove deletes the items of a step, and notes the outcome in them. It returns what that frees on a
// disk.
func (n *node) remove(k *decider, step record.Step, on *disk) (freed int64) {
	switch step.Kind {
	case engine.DeadContainers:
		return n.removeContainers(k, step.Items, on)
	case engine.UnusedImages:
		return n.removeImages(k, step.Items, on)
	default:
		return n.removeLogs(k, step.Items, on)
	}
}

// deletes is when the bytes that a decider deletes now are gone, after everything that it is
// already deleting.
func (n *node) deletes(k *decider, bytes int64) (tick int64) {
	if rate := n.world.DeleteBytesPerSecond / ticksPerSecond; rate > 0 {
		k.busy += bytes / rate
		return n.now + k.busy
	}
	return n.now
}

func (n *node) podFates() garbage.Pods {
	return garbage.Pods{Fate: maps.Clone(n.fates), SourcesReady: true, Synced: true}
}

func (n *node) containerChoice(k *decider, pressure bool) record.ContainerChoice {
	c := record.ContainerChoice{Policy: k.dead, Pods: n.podFates(), Now: n.time(), Pressure: pressure, Bytes: map[string]int64{}}
	for inst := range n.containers {
		c.Containers = append(c.Containers, inst.listed(garbage.Running))
	}
	for _, d := range n.dead {
		c.Containers = append(c.Containers, d.listed(garbage.Exited))
		c.Bytes[d.id] = d.layer.bytes + d.logBytes()
	}
	if pressure && c.Policy.NoneUnderPressure {
		garbage.KeepLast(c.Containers, c.Pods)
	}
	return c
}

// bytesOn is what a container has on a disk.
func (i *instance) bytesOn(on *disk) (bytes int64) {
	if i.layer.on == on {
		bytes += i.layer.bytes
	}
	if i.log.on == on {
		bytes += i.logBytes()
	}
	return bytes
}

// removeContainers deletes dead containers; it returns what that freed on a disk.
func (n *node) removeContainers(k *decider, items []record.Item, on *disk) (freed int64) {
	for i := range items {
		if n.faulty(ContainersStay, "") {
			items[i].Error = refused
			continue
		}
		at := slices.IndexFunc(n.dead, func(d *instance) bool { return d.id == items[i].ID })
		if at < 0 {
			items[i].Error = "it is not there"
			continue
		}
		dead := n.dead[at]
		here := dead.bytesOn(on)
		bytes := n.removeDead(dead.id, n.deletes(k, dead.layer.bytes))
		if items[i].ActualBytes = &bytes; k.whole {
			items[i].ActualBytes = &here
		}
		freed += here
		n.event(Event{By: k.name, What: DeadRemoved, Subject: shortID(dead.id), Bytes: bytes, Rule: items[i].Rule})
	}
	n.reportFailures(k, items, "dead containers")
	return freed
}

// look lists the images as the runtime does, for a decider.
func (n *node) look(k *decider, start time.Time) (inUse map[string]bool) {
	var list []garbage.Listed
	pins := n.pins(k)
	for _, img := range n.images {
		if img.here {
			list = append(list, garbage.Listed{ID: img.spec.Name, SizeBytes: img.reported(), Pinned: img.spec.Pinned || pins[img.spec.Name]})
		}
	}
	var users []garbage.ImageUser
	for _, i := range append(slices.Collect(n.containers), n.dead...) {
		users = append(users, garbage.ImageUser{ImageID: n.images[i.spec.Image].spec.Name})
	}
	for _, p := range n.pods {
		if p.starting && k.whole { // the kubelet does not see that a pod is waiting for the image
			for i := range p.spec.Containers {
				users = append(users, garbage.ImageUser{ImageID: n.images[p.spec.Containers[i].Image].spec.Name})
			}
		}
	}
	k.images, inUse = k.images.Look(list, users, start, start)
	return inUse
}

func (n *node) imageChoice(k *decider, need int64) record.ImageChoice {
	c := record.ImageChoice{Policy: k.policy, InUse: n.look(k, n.time()), NeedBytes: need, Began: n.time()}
	c.Known = k.images
	if k.whole {
		// No time passes within a tick. An image that an earlier plan of this tick saw in use would
		// count as used during this one, also when its container was deleted in between.
		c.Began = c.Began.Add(time.Nanosecond)
		c.Known = c.Known.Last(n.kept(), c.Began)
		c.Layers = map[string][]garbage.Layer{}
		for _, img := range n.images {
			if !img.here {
				continue
			}
			list := make([]garbage.Layer, 0, len(img.spec.Layers))
			for _, l := range img.spec.Layers {
				list = append(list, garbage.Layer{ID: l.ID, Bytes: n.layers[l.ID].bytes})
			}
			c.Layers[img.spec.Name] = list
		}
	}
	return c
}

func (n *node) removeImages(k *decider, items []record.Item, on *disk) (freed int64) {
	for i := range items {
		if n.faulty(ImagesStay, "") {
			items[i].Error = refused
			continue
		}
		for _, img := range n.images {
			if img.spec.Name != items[i].ID || !img.here {
				continue
			}
			bytes := n.removeImage(img, n.deletes(k, n.exclusive(img)))
			n.costs.deletedImage(n, img, bytes)
			items[i].ActualBytes = &bytes
			if n.imagefs() == on {
				freed += bytes
			}
			n.result.ImagesRemoved = append(n.result.ImagesRemoved, img.spec.Name)
			n.event(Event{By: k.name, What: ImageRemoved, Subject: img.spec.Name, Bytes: bytes, Rule: items[i].Rule})
		}
	}
	n.reportFailures(k, items, "images")
	return freed
}

// reportFailures reports once a minute that deletions failed.
func (n *node) reportFailures(k *decider, items []record.Item, what string) {
	count := 0
	for _, i := range items {
		if i.Error != "" {
			count++
		}
	}
	if count > 0 && n.begins(k.name+" deletes "+what) {
		n.event(Event{By: k.name, What: NotRemoved, Subject: what, Detail: fmt.Sprintf("%d of %d", count, len(items))})
	}
}

// compressesTo is the divisor for a compressed log: a tenth is left.
const compressesTo = 10

// rotateAll rotates the logs of running containers, and keeps them within the world's budget.
func (n *node) rotateAll() {
	policy := n.world.Kubelet.Logs
	for inst := range n.containers {
		if inst.log.bytes > 0 && policy.Due(inst.log.bytes) && !n.rotate(policy, inst) && n.begins("rotation of "+inst.pod.engine.Name) {
			n.event(Event{By: "kubelet", What: NotRotated, Subject: shortID(inst.id), Rule: "LOG-11"})
		}
	}
	budget := n.world.Cleave.LogBudgetBytes
	if n.cleave == nil || budget == 0 {
		return
	}
	var logs []garbage.PodLogs
	for _, p := range n.pods {
		l := garbage.PodLogs{UID: p.engine.UID}
		for inst := range p.running {
			l.WrittenBytes += inst.log.bytes
			l.Rotated = append(l.Rotated, inst.rotatedFiles()...)
		}
		logs = append(logs, l)
	}
	var items []record.Item
	for _, f := range garbage.LogBudget(logs, budget) {
		items = append(items, record.Item{ID: f.Path, Rule: "GAP-36"})
	}
	n.removeLogs(n.cleave.decider, items, n.nodefs())
}

// rotate rotates one log; false if a step failed.
func (n *node) rotate(policy garbage.LogPolicy, inst *instance) bool {
	names := make([]string, 0, len(inst.rotated))
	for _, r := range inst.rotated {
		names = append(names, r.name)
	}
	plan := policy.Plan(names)
	rename := func() {
		inst.rotated = append(inst.rotated, rotated{name: fmt.Sprintf("%s.%012d", inst.logName(), n.now), bytes: inst.log.bytes, at: n.now})
		inst.log.bytes = 0
	}
	if plan.RenameFirst {
		rename()
	}
	for _, name := range plan.Excess {
		n.dropLog(inst, name)
	}
	for _, name := range plan.Compress {
		i := slices.IndexFunc(inst.rotated, func(r rotated) bool { return r.name == name })
		small := inst.rotated[i].bytes / compressesTo
		got, _, ok := inst.log.on.take(small, 0)
		if !ok {
			inst.log.on.give(n.now, got, 0)
			if plan.RenameFirst {
				continue
			}
			return false
		}
		inst.log.on.give(n.now, inst.rotated[i].bytes, 0)
		inst.rotated[i].bytes = small
		inst.rotated[i].name += ".gz"
	}
	if !plan.RenameFirst {
		rename()
	}
	return true
}

func (i *instance) logName() string { return i.id + ".log" }

func (n *node) dropLog(inst *instance, name string) (freed int64) {
	for i, r := range inst.rotated {
		if r.name == name {
			inst.rotated = append(inst.rotated[:i], inst.rotated[i+1:]...)
			inst.log.on.give(n.now, r.bytes, 0)
			return r.bytes
		}
	}
	return 0
}

func (i *instance) rotatedFiles() []garbage.LogFile {
	out := make([]garbage.LogFile, 0, len(i.rotated))
	for _, r := range i.rotated {
		out = append(out, garbage.LogFile{Path: r.name, Bytes: r.bytes, WrittenAt: began.Add(time.Duration(r.at) * Tick)})
	}
	return out
}

func (n *node) rotatedLogs() []garbage.LogFile {
	var out []garbage.LogFile
	for inst := range n.containers {
		out = append(out, inst.rotatedFiles()...)
	}
	return out
}

func (n *node) removeLogs(k *decider, items []record.Item, on *disk) (freed int64) {
	for i := range items {
		for inst := range n.containers {
			if !strings.HasPrefix(items[i].ID, inst.logName()) {
				continue
			}
			bytes := n.dropLog(inst, items[i].ID)
			items[i].ActualBytes = &bytes
			if n.nodefs() == on {
				freed += bytes
			}
			n.event(Event{By: k.name, What: LogRemoved, Subject: shortID(inst.logName()), Bytes: bytes, Rule: items[i].Rule})
		}
	}
	return freed
}
