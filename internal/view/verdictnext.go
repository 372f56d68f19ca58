package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

// Next says what happens when a filesystem is short of what it has least of.
func (s Status) Next(f FilesystemStatus) []string {
	all := worded(s.Assessment.On(f.Device.String()))
	if len(all) == 0 {
		return nil
	}
	return s.next(all[0], f)
}

// NextPods are the pods that cleave, or without reclaim the kubelet, would evict from a filesystem
// first; nil if that is not known.
func (s Status) NextPods(f FilesystemStatus) *NextPods {
	switch {
	case s.Reclaim != nil:
		return nextOn(s.Reclaim.Next, f)
	case s.Kubelet != nil:
		return s.kubeletsNextOn(f)
	}
	return nil
}

func nextOn(all []NextPods, f FilesystemStatus) *NextPods {
	for i, n := range all {
		if slices.Contains(f.Roles, node.RoleOf(n.Signal)) {
			return &all[i]
		}
	}
	return nil
}

// next says what cleave will do, or the kubelet where cleave does nothing.
func (s Status) next(short Disk, f FilesystemStatus) []string {
	r := s.Reclaim
	if s.noRuntime() {
		return nil
	}
	if len(f.Roles) > 0 && f.Roles[0].Further() {
		return []string{"nothing is deleted and no pod is evicted for this disk"}
	}
	if !s.Reclaims() {
		return []string{s.kubeletNext(short, f)}
	}
	switch {
	case r.Paused != "":
		return []string{"cleave deletes and evicts nothing: paused " + r.Paused, s.kubeletNext(short, f)}
	case r.Problem != "":
		return []string{"cleave decides nothing: " + r.Problem, s.kubeletNext(short, f)}
	case r.Outcome == engine.Off:
		return []string{"cleave deletes and evicts nothing: the kubelet has no threshold for any disk"}
	case s.RuntimeLacks != "":
		return []string{"with this runtime cleave leaves images and evictions to the kubelet", s.kubeletNext(short, f)}
	case r.ReportsOnly:
		return append(s.steps(short, f), "cleave evicts no pod (reclaim.evict is off)", s.kubeletNext(short, f))
	}
	d := s.decision(short)
	lines := append(s.steps(short, f), evictNext(r, d, short))
	if len(r.Leaving) == 0 && (r.Held != "" || d == nil || d.Victim == nil) {
		lines = append(lines, s.kubeletNext(short, f)) // it does not wait for cleave
	}
	return lines
}

// steps says what cleave will delete first.
func (s Status) steps(short Disk, f FilesystemStatus) []string {
	if s.planProblem != "" {
		return []string{"cleave's plan is not known: " + s.planProblem}
	}
	var named []string
	count, frees, seen := 0, int64(0), map[string]bool{}
	for _, p := range s.plan {
		if !slices.Contains(f.Roles, node.RoleOf(p.Signal)) {
			continue
		}
		for _, step := range p.Steps {
			for _, item := range step.Items {
				if seen[item.ID] {
					continue
				}
				seen[item.ID] = true
				count++
				text := termtext.Name(p.Name(item.ID))
				if item.ExpectedBytes != nil && !short.Inodes {
					frees += *item.ExpectedBytes
					text += ", frees " + termtext.Bytes(clamp.Uint64(*item.ExpectedBytes))
				}
				if count <= shownSteps {
					named = append(named, "cleave deletes "+text)
				}
			}
		}
		if p.Problem != "" && count == 0 {
			return []string{"cleave deletes nothing: " + strings.ReplaceAll(p.Problem, "\n", "; ")}
		}
	}
	switch {
	case count == 0:
		return []string{"cleave finds nothing to delete (`cleave plan` says why)"}
	case count > shownSteps && short.Inodes:
		named = append(named, fmt.Sprintf("and %d more (`cleave plan`)", count-shownSteps))
	case count > shownSteps:
		named = append(named, fmt.Sprintf("and %d more (`cleave plan`), in all %s", count-shownSteps, termtext.Bytes(clamp.Uint64(frees))))
	}
	return named
}

// kubeletNext says what the kubelet does when a filesystem is short.
func (s Status) kubeletNext(short Disk, f FilesystemStatus) string {
	if !s.Kubelet.found() {
		if s.Direct != nil {
			return "no kubelet is running, so nothing is deleted or evicted"
		}
		return "no kubelet was found, and cleave only reports: nothing is deleted or evicted"
	}
	if s.Kubelet.SeesContainerFS && s.Mode == ModeNone && s.Runtime.Name == "containerd" {
		return "the kubelet evicts nothing: it takes containerd for CRI-O, and cleave does not answer for it (`cleave bypass --off`)"
	}
	unwatched := s.Kubelet.ImagesUnwatched
	if unwatched && slices.Contains(f.Roles, fsstats.ImageFS) && !meetsNodeFS(short) {
		if s.Mode == ModeNone {
			return "the kubelet does nothing, and cleave is not running: `cleave prune` deletes unused images"
		}
		return "the kubelet does nothing; cleave deletes unused images by the kubelet's settings"
	}
	if short.Mark() == nil || !short.Watched {
		return "the kubelet does nothing: none of its thresholds covers this shortage"
	}
	layout, signal := s.kubeletsView(f, short.Mark().Signal)
	var first []string
	for _, r := range engine.ReclaimFor(signal, layout) {
		first = append(first, string(r))
	}
	link, then := "; if that is not enough, it ", "evicts pods"
	blind := !unwatched && !s.Kubelet.SeesContainerFS && s.Layout == fsstats.LayoutSplit && slices.Contains(f.Roles, fsstats.ContainerFS)
	switch n := s.kubeletsNextOn(f); {
	case n == nil || (n.Signal.Resource() == engine.Inodes) != short.Inodes: // there is no ranking for this shortage
	case n.NoVictim != "" || len(n.Pods) == 0:
		link, then = ", and ", "evicts no pod: "+cmp.Or(n.NoVictim, "none uses this disk")
	case blind && n.Pods[0].Used != nil && (n.Tied || clamp.Uint64(*n.Pods[0].Used) < short.Capacity/100):
		return "the kubelet does not count writable layers here, so it may evict any pod, such as " + n.Pods[0].String()
	default:
		then = evicts(n.Pods[0], n.Tied, short)
	}
	if len(first) == 0 {
		return "the kubelet " + then
	}
	return "the kubelet deletes " + strings.Join(first, " and ") + link + then
}

// meetsNodeFS reports whether a disk is below a threshold of nodefs.
func meetsNodeFS(d Disk) bool {
	return slices.ContainsFunc(d.Marks, func(m assessment.Mark) bool { return m.Met && node.RoleOf(m.Signal) == fsstats.NodeFS })
}

// kubeletsRoles are those that the kubelet takes a filesystem to have.
func (s Status) kubeletsRoles(f FilesystemStatus) []fsstats.Role {
	if !s.Kubelet.ImagesUnwatched {
		return f.Roles
	}
	roles := slices.DeleteFunc(slices.Clone(f.Roles), func(r fsstats.Role) bool { return r == fsstats.ImageFS })
	if slices.Contains(roles, fsstats.ContainerFS) {
		roles = append(roles, fsstats.ImageFS)
	}
	return roles
}

// kubeletsNextOn are the pods that the kubelet would evict from a filesystem first.
func (s Status) kubeletsNextOn(f FilesystemStatus) *NextPods {
	f.Roles = s.kubeletsRoles(f)
	return nextOn(s.Kubelet.Next, f)
}

// kubeletsView returns the layout that the kubelet sees, and its signal for a filesystem's own.
func (s Status) kubeletsView(f FilesystemStatus, signal engine.Signal) (engine.Layout, engine.Signal) {
	layout := map[fsstats.LayoutKind]engine.Layout{
		fsstats.LayoutSingle: engine.Single, fsstats.LayoutDedicated: engine.Dedicated, fsstats.LayoutSplit: engine.Split, fsstats.LayoutSeparate: engine.Separate,
	}[s.Layout]
	switch {
	case s.Kubelet.ImagesUnwatched && layout == engine.Split:
		return engine.Single, signal
	case s.Kubelet.SeesContainerFS, layout != engine.Split && layout != engine.Separate:
		return layout, signal
	case slices.Contains(s.kubeletsRoles(f), fsstats.ImageFS):
		return engine.Dedicated, engine.ImageFSAvailable // KSS-2
	}
	return engine.Dedicated, engine.NodeFSAvailable
}

// evicts names the first pod of the kubelet's ranking.
func evicts(pod NextPod, tied bool, short Disk) string {
	text := "evicts " + pod.String()
	if tied {
		text += " or a pod of equal rank"
	}
	switch {
	case pod.Used == nil:
		return text
	case tied && *pod.Used <= 0:
		return "may evict any pod, such as " + pod.String() + ": it counts nothing here for them"
	}
	return text + ", counted at " + short.Format(clamp.Uint64(*pod.Used))
}

// evictNext says which pod cleave evicts if deleting is not enough.
func evictNext(r *ReclaimStatus, d *assessment.Decision, short Disk) string {
	switch {
	case len(r.Leaving) > 0:
		return "a pod is being evicted"
	case r.Held != "":
		return "no pod is evicted yet: " + r.Held
	case d == nil:
		return "cleave has reported no assessment of this disk"
	case d.Victim == nil:
		return "then cleave evicts no pod: " + termtext.Name(d.NoVictim)
	}
	text := "then cleave evicts " + termtext.Name(d.Victim.Pod.String())
	if d.Victim.Due {
		text += " if the disk still needs room"
	} else {
		text += ", at less than " + short.Format(clamp.Uint64(d.Victim.Below)) + " free"
		if m := short.Mark(); m != nil && m.GraceSeconds > 0 {
			text += " or after the soft threshold's grace period"
		}
	}
	if slices.ContainsFunc(d.Causes, func(c assessment.Cause) bool { return c.Pod == d.Victim.Pod && c.DataStays }) {
		text += ", unless a disruption budget forbids it; its data stays"
	}
	if d.Victim.Deferred {
		text += ". The shortage may end by itself, so cleave waits for up to three passes of the kubelet"
	}
	if d.Victim.WithPressure {
		text += ". The node is to report DiskPressure, so the kubelet may act first"
	}
	return text
}
