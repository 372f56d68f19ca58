package view

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/known"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/page"
)

const (
	// shownHolders is how many holders are named for a filesystem, shownCommands how many commands.
	shownHolders, shownCommands = 3, 3
	// shownSteps is how many things that will be deleted are named.
	shownSteps = 2
	// planLimit bounds the question what would be deleted: the rest of the answer must not wait for
	// it.
	planLimit = 2 * time.Second
)

// Look asks for the status with its advice and, if a filesystem is short, for what cleave will delete.
func Look(ctx context.Context, peer api.Peer) (Status, error) {
	s, err := FetchStatus(ctx, peer)
	s = s.Searched(ctx, peer, SearchRequest{Wait: true})
	if s.Direct == nil { // a command has found both while it measured
		s = s.Surveyed(ctx, peer).withNearLimits(ctx, peer)
	}
	if s = s.WithFix(); err != nil || len(s.Short) == 0 || !s.reclaims() {
		return s, err
	}
	ctx, cancel := context.WithTimeout(ctx, planLimit)
	defer cancel()
	return s.WithPlan(FetchPlan(ctx, peer)), nil
}

// WithPlan adds what cleave will delete, or why that is not known.
func (s Status) WithPlan(plan Plan, err error) Status {
	if s.plan = plan; err != nil {
		s.planProblem = err.Error()
	}
	return s
}

// Verdict returns the first lines of `cleave status`.
func (s Status) Verdict(now time.Time) []string {
	var text strings.Builder
	s.writeVerdict(page.NewWriter(&text), now)
	s.writeFix(page.NewWriter(&text))
	return strings.Split(strings.TrimSuffix(text.String(), "\n"), "\n")
}

// Next says what happens when a filesystem is short of what it has least of.
func (s Status) Next(f FilesystemStatus) []string {
	all := rooms([]FilesystemStatus{f}, s.Kubelet.thresholds())
	if len(all) == 0 {
		return nil
	}
	return s.next(all[0], f)
}

// reclaims says whether cleave deletes anything when a disk is short.
func (s Status) reclaims() bool { return s.Reclaim != nil && s.Mode != string(config.ModeObserve) }

// writeVerdict prints which filesystem is short, who uses it, what will be done and where to look
// further; one line if none is even nearly full.
func (s Status) writeVerdict(out *page.Writer, now time.Time) {
	for _, what := range s.Undone {
		out.Printf("UNDONE %s; `cleave doctor` says how to mend it\n", what)
	}
	writeHolds(out, s.HeldBack())
	if len(s.Short) == 0 {
		s.writeEnough(out, now)
		s.writeNearlyFull(out, now)
		s.writeWarnings(out, now)
		return
	}
	for _, short := range s.Short {
		f := s.Filesystem(short.Device)
		out.Printf("SHORT  %s\n", short.text(f, s.Kubelet))
		holders := s.causesFirst(short, f)
		s.writeHolders(out, short, f, holders, now)
		writeLines(out, "GROWS", s.causes(short, f))
		writeLines(out, "NEXT", s.next(short, f))
		out.Printf("LOOK   %s\n", strings.Join(s.commands(short, f, holders), "    "))
	}
	s.writeNearlyFull(out, now)
	s.writeWarnings(out, now)
	if s.Last != nil {
		out.Printf("LAST   %s\n", s.Last.text(now))
	}
}

// writeLines prints lines, the first with a label.
func writeLines(out *page.Writer, label string, lines []string) {
	for _, line := range lines {
		out.Printf("%-5s  %s\n", label, line)
		label = ""
	}
}

// writeEnough prints one line about the filesystem that is closest to its threshold.
func (s Status) writeEnough(out *page.Writer, now time.Time) {
	all := s.rooms()
	if len(all) == 0 {
		out.Printf("It is not known yet how full the disks are.\n")
		return
	}
	verdict := "No disk is short."
	if s.RecentFailure(now) != nil {
		verdict = "Calls have failed for lack of space, though no known disk is below its threshold now."
	} else if held := s.HeldBack(); len(held) > 0 {
		verdict = "cleave holds back " + page.Count(len(held), "pod") + ", though no known disk is below its threshold now."
	} else if len(s.RefusedPulls()) > 0 {
		verdict = "An image does not fit, though no known disk is below its threshold now."
	} else if len(s.FullInMemory) > 0 {
		verdict = "A pod's /dev/shm or memory volume is full, though no known disk is below its threshold."
	} else if s.MeasuredAt == nil && s.partial() {
		verdict = "Not all disks are known yet."
	} else if len(s.Stuck) > 0 {
		verdict = "None of the disks that respond is short."
	}
	out.Printf("%s Closest: %s\n", verdict, all[0].In(s))
	if s.Direct != nil && s.Direct.PressureSince != nil {
		out.Printf("NODE   has DiskPressure since %s: the kubelet keeps it for some minutes after a shortage, and refuses most new pods\n", clock(*s.Direct.PressureSince, now))
	}
}

// writeNearlyFull prints who uses the disks that are described without being short.
func (s Status) writeNearlyFull(out *page.Writer, now time.Time) {
	for _, r := range s.Described()[len(s.Short):] {
		if closest := s.rooms()[0]; len(s.Short) > 0 || r.Device != closest.Device || r.Inodes != closest.Inodes { // or the first line has it
			out.Printf("TIGHT  %s\n", r.In(s))
		}
		f, holders := s.Filesystem(r.Device), r.Top(s.Owners())
		s.writeHolders(out, r, f, holders, now)
		out.Printf("LOOK   %s\n", strings.Join(s.commands(r, f, holders), "    "))
	}
}

// writeHolders prints who uses a filesystem.
func (s Status) writeHolders(out *page.Writer, short Short, f FilesystemStatus, holders []node.Holder, now time.Time) {
	if len(holders) == 0 {
		out.Printf("WHO    not measured yet\n")
		return
	}
	tw, flush := out.Table()
	for i, h := range holders {
		what := []string{"WHO", ""}[min(i, 1)]
		tw.Printf("%-5s\t%s\t%s%s%s\n", what, s.nameOf(h), s.amountAndPlace(short, f, h)+s.request(short, f, h)+s.mark(h), grown(short, h, now), largest(short, h))
	}
	flush()
	s.writeUnseen(out, short)
}

// amountAndPlace is [describe] for a line of WHO. What is left to measure is no lower bound.
func (s Status) amountAndPlace(short Short, f FilesystemStatus, h node.Holder) string {
	h.AtLeast = h.AtLeast && s.nameOf(h) == HolderName(h)
	if len(s.GroupOf(h).Pods) > 0 && len(h.Parts) > 0 {
		return describe(short, node.Holder{Bytes: h.Bytes, Inodes: h.Inodes, AtLeast: h.AtLeast}) + " in " + places(h.Parts[0])
	}
	return describe(short, h) + onNodeDisk(f, h) + s.unused(short, h)
}

// unused says what the images that no container uses would free together.
func (s Status) unused(short Short, h node.Holder) string {
	var sum uint64
	for _, kind := range []string{"images", "unchecked-images", "unpullable-images"} {
		of := s.Prunable.Of(h.Device, kind)
		sum += short.Pick(clamp.Uint64(of.Bytes), clamp.Uint64(of.Inodes))
	}
	if h.UID != "" || h.Name != node.HolderImages || sum <= short.amountOf(h)/20 {
		return ""
	}
	return " (" + short.figure(min(sum, short.amountOf(h))) + " unused)"
}

// mark says whether an owner's data may go.
func (s Status) mark(h node.Holder) string {
	switch d := s.GroupOf(h).Data; {
	case d != nil:
		return ", " + d.Mark()
	case h.UID == "" && len(h.Parts) > 0 && h.Parts[0].Class == node.ClassLocal:
		return ", " + known.Data{Keep: true}.Mark()
	case h.Name == brokenPulls:
		return ", downloads and layers of unfinished images"
	case h.Name == node.HolderNone && slices.Contains(s.Searching, h.Device) && !s.partial():
		return ", still being searched: ask again to see what it is"
	}
	return ""
}

// onNodeDisk says that a holder's persistent volume takes the space of the node's own disk, whatever its
// claim says about its size.
func onNodeDisk(f FilesystemStatus, h node.Holder) string {
	if len(h.Parts) > 0 && h.Parts[0].Class == node.ClassLocal && len(f.Roles) > 0 && !f.Roles[0].Further() {
		return ", a persistent volume on the node's own disk"
	}
	return ""
}

// request says that a pod is within its request. It compares all that the pod holds: a ranking may
// count less of it.
func (s Status) request(short Short, f FilesystemStatus, h node.Holder) string {
	if n := s.NextPods(f); n != nil && !short.Inodes && h.UID != "" && h.Bytes <= n.RequestBytes[h.UID] {
		return ", within its request"
	}
	return ""
}

// NextPods are the pods that cleave, or without reclaim the kubelet, would evict from a filesystem
// first; nil if that is not known.
func (s Status) NextPods(f FilesystemStatus) *NextPods {
	switch {
	case s.Reclaim != nil:
		return nextOn(s.Reclaim.Next, f)
	case s.Kubelet != nil:
		return nextOn(s.Kubelet.Next, f)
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

// HolderName is namespace/name of a pod, or the name of another holder, safe to print.
func HolderName(h node.Holder) string {
	return page.Name(node.Owner{Namespace: h.Namespace, Name: h.Name}.String())
}

// describe says how much a holder has, and as what.
func describe(short Short, h node.Holder) string {
	text := short.amount(short.amountOf(h))
	if h.AtLeast {
		text = "at least " + text
	}
	size := func(p node.HeldPart) uint64 { return short.Pick(p.Bytes, p.Inodes) }
	parts := slices.SortedStableFunc(slices.Values(h.Parts), func(a, b node.HeldPart) int { return cmp.Compare(size(b), size(a)) })
	if len(parts) == 0 || h.UID == "" && !slices.Contains(namedClasses(), parts[0].Class) {
		return text
	}
	text += " in " + place(parts[0])
	if len(parts) > 1 && size(parts[1]) >= size(parts[0])/4 && size(parts[1]) > 0 {
		text += " and " + place(parts[1])
	}
	return text
}

// namedClasses are the kinds of data that are named even if their holder is no pod.
func namedClasses() []string {
	return []string{node.ClassLocal, node.ClassHostOpen, node.ClassCheckpoints, node.ClassDatabase, node.ClassState}
}

// place is the kind of data as a place.
func place(p node.HeldPart) string {
	switch p.Class {
	case node.ClassContainers:
		if p.Count > 1 {
			return fmt.Sprintf("%d writable layers", p.Count)
		}
		return "its writable layer"
	case node.ClassDead:
		return page.Count(p.Count, "dead container")
	case node.ClassVolumes:
		return "volume " + page.Name(p.Name)
	case node.ClassLogs:
		return "its logs"
	case node.ClassImageVolumes:
		return "its image's volume " + page.Name(p.Name)
	case node.ClassLocal:
		return page.Name(cmp.Or(p.Name, "a local volume"))
	case node.ClassHostPath:
		return strings.TrimSpace("hostPath " + page.Name(p.Name))
	case node.ClassDatabase:
		return "its database"
	case node.ClassState:
		return "its state folder"
	case node.ClassRuntime:
		return "its other files"
	case node.ClassOpen, node.ClassHostOpen:
		return "deleted files that it has open"
	case node.ClassPods:
		return "the kubelet's files for it"
	}
	return p.Class
}

// grown says how much a holder has grown, if that is much.
func grown(short Short, h node.Holder, now time.Time) string {
	grew := short.growthOf(h)
	if grew <= 0 || uint64(grew) < short.amountOf(h)/50 {
		return ""
	}
	over := now.Sub(h.Grew.Since)
	if over < time.Second {
		return ""
	}
	return fmt.Sprintf(", +%s in %s", short.amount(uint64(grew)), page.Roughly(over.Seconds()))
}

// largest names the folders and files that take most in a holder.
func largest(short Short, h node.Holder) string {
	var names []string
	for _, k := range h.Largest[:min(len(h.Largest), shown)] {
		size := short.Pick(k.Bytes, k.Inodes)
		if size < short.amountOf(h)/20 {
			continue
		}
		name := k.Path + " " + short.figure(size)
		if k.Note = cmp.Or(k.Note, keepNote(h, k.Path)); k.Note != "" {
			name += " (" + page.Name(k.Note) + ")"
		}
		names = append(names, name)
	}
	if len(names) == 0 {
		return ""
	}
	return ": " + strings.Join(names, ", ")
}

// keepNote warns of a path that a holder has written on the host, if it must not be deleted.
func keepNote(h node.Holder, path string) string {
	onHost := len(h.Parts) > 0 && (h.Parts[0].Class == node.ClassHost || h.Parts[0].Class == node.ClassHostPath)
	if d, _ := known.Lookup(page.Unname(path)); onHost && d.Keep {
		return d.Name + ", " + d.Mark()
	}
	return ""
}

// next says what cleave will do, or the kubelet where cleave does nothing.
func (s Status) next(short Short, f FilesystemStatus) []string {
	r := s.Reclaim
	if s.noRuntime() {
		return nil
	}
	if len(f.Roles) > 0 && f.Roles[0].Further() {
		return []string{"nothing is deleted and no pod is evicted for this disk"}
	}
	if !s.reclaims() {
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
	d := s.assessed(f, short.Inodes)
	lines := append(s.steps(short, f), evictNext(r, d, short))
	if len(r.Leaving) == 0 && (r.Held != "" || d == nil || d.Victim == nil) {
		lines = append(lines, s.kubeletNext(short, f)) // it does not wait for cleave
	}
	return lines
}

// steps says what cleave will delete first.
func (s Status) steps(short Short, f FilesystemStatus) []string {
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
				text := page.Name(p.Name(item.ID))
				if item.ExpectedBytes != nil && !short.Inodes {
					frees += *item.ExpectedBytes
					text += ", frees " + page.Bytes(clamp.Uint64(*item.ExpectedBytes))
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
		named = append(named, fmt.Sprintf("and %d more (`cleave plan`), in all %s", count-shownSteps, page.Bytes(clamp.Uint64(frees))))
	}
	return named
}

// kubeletNext says what the kubelet does when a filesystem is short.
func (s Status) kubeletNext(short Short, f FilesystemStatus) string {
	if !s.Kubelet.found() {
		if s.Direct != nil {
			return "no kubelet is running, so nothing is deleted or evicted"
		}
		return "no kubelet was found, and cleave only reports: nothing is deleted or evicted"
	}
	if short.Mark == nil || !s.Kubelet.watches(f) {
		return "the kubelet does nothing: none of its thresholds covers this shortage"
	}
	layout := map[fsstats.LayoutKind]engine.Layout{
		fsstats.LayoutSingle: engine.Single, fsstats.LayoutDedicated: engine.Dedicated, fsstats.LayoutSplit: engine.Split, fsstats.LayoutSeparate: engine.Separate,
	}[s.Layout]
	signal := short.Mark.Signal
	if !s.Kubelet.SeesContainerFS && (layout == engine.Split || layout == engine.Separate) {
		layout = engine.Dedicated // KSS-2
		if signal = engine.NodeFSAvailable; slices.Contains(f.Roles, fsstats.ImageFS) {
			signal = engine.ImageFSAvailable
		}
	}
	var first []string
	for _, r := range engine.ReclaimFor(signal, layout) {
		first = append(first, string(r))
	}
	then := "evicts pods"
	blind := !s.Kubelet.SeesContainerFS && s.Layout == fsstats.LayoutSplit && slices.Contains(f.Roles, fsstats.ContainerFS)
	switch n := nextOn(s.Kubelet.Next, f); {
	case n == nil || (n.Signal.Resource() == engine.Inodes) != short.Inodes: // there is no ranking for this shortage
	case n.NoVictim != "" || len(n.Pods) == 0:
		then = "evicts no pod: " + cmp.Or(n.NoVictim, "none uses this disk")
	case blind && n.Pods[0].Used != nil && (n.Tied || clamp.Uint64(*n.Pods[0].Used) < short.Capacity/100):
		return "the kubelet does not count writable layers here, so it may evict any pod, such as " + n.Pods[0].String()
	default:
		then = evicts(n.Pods[0], n.Tied, short)
	}
	if len(first) == 0 {
		return "the kubelet " + then
	}
	return "the kubelet deletes " + strings.Join(first, " and ") + ", then " + then
}

// evicts names the first pod of the kubelet's ranking.
func evicts(pod NextPod, tied bool, short Short) string {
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
	return text + ", counted at " + short.amount(clamp.Uint64(*pod.Used))
}

// clock is a local time, with its date if it is long ago.
func clock(at, now time.Time) string {
	if now.Sub(at) > 12*time.Hour {
		return at.Local().Format("2006-01-02 15:04")
	}
	return at.Local().Format("15:04")
}
