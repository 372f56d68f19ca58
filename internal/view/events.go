package view

import (
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/page"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
)

// Shortage describes the disk of a signal with so much available, as the first lines of `cleave status`
// do. acts says that cleave acts on it now. who is its largest user, empty if unknown.
func (s Status) Shortage(signal engine.Signal, available int64, acts bool) (text, who string) {
	text, who = s.describeDisk(node.RoleOf(signal), signal.Resource() == engine.Inodes, clamp.Uint64(available), acts)
	return fmt.Sprintf("%s (%s).", text, signal), who
}

// publicly describes a holder for an event of the node, which other tenants may read. Pods, their claims and their pulls
// get no name.
func (s Short) publicly(h node.Holder) string {
	amount := s.amount(s.amountOf(h))
	switch {
	case h.UID != "":
		return "a pod with " + amount + "; `cleave status` names it"
	case ofHost(h) && s.largestPath(h) != "":
		return HolderName(h) + " " + describe(s, h) + " (" + s.largestPath(h) + ")"
	case ofHost(h), slices.Contains([]string{node.HolderImages, node.HolderKubelet, node.HolderOther, node.HolderRuntime, node.HolderUnknown, node.HolderNone}, h.Name):
		return HolderName(h) + " " + describe(s, h)
	}
	return "one owner with " + amount + "; `cleave status` names it"
}

// EvictionNote says why a pod is evicted. It names no other pod: the event is in this one's
// namespace. usage is the result of [PodUsage].
func (s Status) EvictionNote(e engine.Eviction, usage string) string {
	signal, note := engine.Signal(e.Cause), explain.OverLimit(e)+"."
	if what := signal.Resource(); what == engine.EphemeralStorage || what == engine.Inodes {
		note, _ = s.Shortage(signal, e.Available, true)
	}
	if usage != "" {
		note += " The pod has " + usage + "."
	}
	if e.LeavesData() {
		return "Evicted by cleave: " + note + " That data stays, and the pod was evicted to stop it from writing more." + s.softAhead(signal, e.Available)
	}
	if e.WithinRequest {
		note += " The eviction overrode its request: evicting all less protected pods would not have made enough room."
	}
	for _, o := range e.Offenders {
		note += fmt.Sprintf(" Container %s uses %s and requests %s.", o.Name, page.Bytes(clamp.Uint64(o.Usage.Value())), page.Bytes(clamp.Uint64(o.Request.Value())))
	}
	return "Evicted by cleave: " + note
}

// softAhead names the soft threshold on a signal's filesystem if that is not met yet; it is empty otherwise.
func (s Status) softAhead(signal engine.Signal, available int64) string {
	unit := Short{Inodes: signal.Resource() == engine.Inodes}
	f, _ := s.withRole(node.RoleOf(signal))
	for _, m := range marksOn(f, s.Kubelet.thresholds()) {
		if m.Inodes() == unit.Inodes && m.GraceSeconds > 0 && m.Least <= clamp.Uint64(available) {
			return " The kubelet's soft threshold is " + unit.amount(m.Least) + "."
		}
	}
	return ""
}

// EvictedEvents tell a pod's owner of its eviction: on the pod, and on its controllers, which outlive
// it.
func EvictedEvents(p *kube.Pod, starved engine.Resource, node, note string) []report.Event {
	out := []report.Event{{Reason: report.Evicted, Warning: true, On: report.Pod(p.Namespace, p.Name, p.UID), Note: note, Starved: string(starved)}}
	for _, c := range p.Controllers {
		on := &report.Object{APIVersion: c.APIVersion, Kind: c.Kind, Namespace: p.Namespace, Name: c.Name, UID: c.UID}
		out = append(out, report.Event{Reason: report.Evicted, Warning: true, On: on, About: p.UID, Note: fmt.Sprintf("Pod %s on node %s: %s", p.Name, node, note)})
	}
	return out
}

// RemovedEvent reports removed images, with exact bytes; nil if none were removed.
func RemovedEvent(step record.Step) *report.Event {
	var images int
	var expected, actual int64
	known := true
	for _, i := range step.Items {
		if i.ActualBytes == nil {
			continue
		}
		images++
		actual += i.FreedBytes()
		if i.ExpectedBytes == nil {
			known = false
			continue
		}
		expected += *i.ExpectedBytes
	}
	if images == 0 {
		return nil
	}
	note := fmt.Sprintf("Deleted %s: %s freed (%d bytes", page.Count(images, "image"), page.Bytes(clamp.Uint64(actual)), actual)
	if known {
		note += fmt.Sprintf("; %d expected", expected)
	}
	return &report.Event{Reason: report.ImagesRemoved, Note: note + ")."}
}
