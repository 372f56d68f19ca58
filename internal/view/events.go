package view

import (
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
)

// Shortage describes the disk of a signal with so much available, as the first lines of `cleave status`
// do. acts says that cleave acts on it now. who is its largest user, empty if unknown.
func (s Status) Shortage(signal engine.Signal, available int64, acts bool) (text, who string) {
	text, who = s.describeDisk(node.RoleOf(signal), signal.Resource() == engine.Inodes, clamp.Uint64(available), acts)
	return fmt.Sprintf("%s (%s).", text, signal), who
}

// describeDisk says how much is available on the disk of a role, and who its largest user is.
func (s Status) describeDisk(role fsstats.Role, inodes bool, available uint64, acts bool) (text, who string) {
	f, ok := s.factsOf(role)
	if !ok {
		return fmt.Sprintf("%s: %s free", role, Unit(inodes).Format(available)), ""
	}
	f.Available = history.AmountOf(available, available)
	d := Disk{f.Disk(s.facts.Kubelet, inodes)}
	if text = d.In(s); acts && d.Mark() != nil && !d.Short() {
		text += "; cleave acts early"
	}
	if h, ok := ranking.Largest(d.Disk, s.Holders); ok {
		who = d.publicly(h)
	}
	return text, who
}

// factsOf are those of the filesystem with a role.
func (s Status) factsOf(role fsstats.Role) (_ assessment.Filesystem, ok bool) {
	for _, f := range s.facts.Filesystems {
		if slices.Contains(f.Roles, string(role)) {
			return f, true
		}
	}
	return assessment.Filesystem{}, false
}

// publicly describes a holder for an event of the node, which other tenants may read. Pods, their claims and their pulls
// get no name.
func (d Disk) publicly(h node.Holder) string {
	amount := d.Format(d.amountOf(h))
	switch {
	case h.UID != "":
		return "a pod with " + amount + "; `cleave status` names it"
	case h.Writer != "" && d.largestPath(h) != "":
		return h.Label() + " " + describe(d, h) + " (" + d.largestPath(h) + ")"
	case h.Writer != "", slices.Contains([]string{node.HolderImages, node.HolderKubelet, node.HolderOther, node.HolderRuntime, node.HolderUnknown, node.HolderNone}, h.Name):
		return h.Label() + " " + describe(d, h)
	}
	return "one owner with " + amount + "; `cleave status` names it"
}

// EvictionNote says why a pod is evicted. It names no other pod: the event is in this one's
// namespace. usage is the result of [PodUsage], and requestBytes the pod's request, nil if that is unknown.
func (s Status) EvictionNote(e engine.Eviction, usage string, requestBytes *int64) string {
	signal, note := engine.Signal(e.Cause), explain.OverLimit(e)+"."
	if what := signal.Resource(); what == engine.EphemeralStorage || what == engine.Inodes {
		note, _ = s.Shortage(signal, e.Available, true)
		note += s.largerCause(e, requestBytes)
	}
	if usage != "" {
		note += " The pod has " + usage + "."
	}
	if e.LeavesData() {
		return episode.CleaveSays + note + " That data stays, and the pod was evicted to stop it from writing more."
	}
	if requestBytes != nil && len(e.Offenders) == 0 && signal.Resource() == engine.EphemeralStorage {
		note += " The pod requests " + termtext.Bytes(clamp.Uint64(*requestBytes)) + "."
	}
	if e.WithinRequest {
		note += " The eviction overrode its request: evicting all less protected pods would not have made enough room."
	}
	for _, o := range e.Offenders {
		note += fmt.Sprintf(" Container %s uses %s and requests %s.", o.Name, termtext.Bytes(clamp.Uint64(o.Usage.Value())), termtext.Bytes(clamp.Uint64(o.Request.Value())))
	}
	return episode.CleaveSays + note
}

// largerCause is a sentence about the host if that has taken more room than an evicted pod, by the pod's growth and by what
// it has above its request; else it is empty. Only a service is named: other owners may be a tenant's.
func (s Status) largerCause(e engine.Eviction, requestBytes *int64) string {
	signal := engine.Signal(e.Cause)
	f, _ := s.factsOf(node.RoleOf(signal))
	d, pod := s.Assessment.Get(f.Device, signal.Resource() == engine.Inodes), f.Holder(e.UID)
	taken := pod.Of(d.Inodes)
	if requestBytes != nil && !d.Inodes {
		taken = max(taken-*requestBytes, pod.Grew.Of(d.Inodes))
	}
	var host assessment.Cause
	for _, c := range d.Causes {
		if c.Owner == e.UID {
			taken = max(taken, c.Grown)
		} else if c.Kind == engine.HostGrower && c.Grown > host.Grown {
			host = c
		}
	}
	switch {
	case pod.ID == "", host.Grown <= max(taken, 0):
		return ""
	case host.Owner == assessment.Unowned: // it may include the latest writes of pods
		return " There is " + episode.LargerCause + ": " + host.Text + "."
	case f.Holder(host.Owner).Writer == assessment.Service:
		return " The host is " + episode.LargerCause + ": " + host.Text + "."
	}
	return " The host is " + episode.LargerCause + ": usage outside pods grew by " + d.Format(clamp.Uint64(host.Grown)) + "."
}
