package view

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/page"
)

// assessed is the controller's assessment of the bytes or the inodes of a filesystem; nil if there is none.
func (s Status) assessed(f FilesystemStatus, inodes bool) *assessment.Disk {
	if s.Reclaim == nil {
		return nil
	}
	for i, d := range s.Reclaim.Disks {
		if d.Inodes() == inodes && slices.Contains(f.Roles, node.RoleOf(d.Signal)) {
			return &s.Reclaim.Disks[i]
		}
	}
	return nil
}

// causesFirst are the holders to name, beginning with the pods that are causes.
func (s Status) causesFirst(short Short, f FilesystemStatus) []node.Holder {
	owners := s.Owners()
	top, d := short.Top(owners), s.assessed(f, short.Inodes)
	if d == nil {
		return top
	}
	for _, c := range slices.Backward(d.Causes) {
		is := func(h node.Holder) bool {
			return h.Device == short.Device && (h.UID != "" && h.UID == c.Pod.UID || slices.Contains(s.GroupOf(h).Pods, c.Pod.UID))
		}
		if i := slices.IndexFunc(owners, is); i >= 0 {
			top = slices.Insert(slices.DeleteFunc(top, is), 0, owners[i])
		}
	}
	return top[:min(len(top), shownHolders)]
}

// causes says who has taken the room of a filesystem.
func (s Status) causes(short Short, f FilesystemStatus) (lines []string) {
	if d := s.assessed(f, short.Inodes); d != nil {
		if len(d.Causes) == 0 {
			return []string{"nothing was seen to grow much in the last hour"}
		}
		for _, c := range d.Causes {
			at := len(lines)
			if d.Victim != nil && c.Pod == d.Victim.Pod {
				at = min(at, shown-1) // never among those that are cut
			}
			lines = slices.Insert(lines, at, page.Name(c.Text))
		}
	} else if text := s.growers(short); text != "" {
		lines = []string{text}
	}
	return atMost(lines, "more cause")
}

// atMost cuts a list of lines, and counts the rest.
func atMost(lines []string, rest string) []string {
	if len(lines) <= shown+1 {
		return lines
	}
	return append(lines[:shown], "and "+page.Count(len(lines)-shown, rest)+" (--output json has all)")
}

// evictNext says which pod cleave evicts if deleting is not enough.
func evictNext(r *ReclaimStatus, d *assessment.Disk, short Short) string {
	switch {
	case len(r.Leaving) > 0:
		return "a pod is being evicted"
	case r.Held != "":
		return "no pod is evicted yet: " + r.Held
	case d == nil:
		return "cleave has reported no assessment of this disk"
	case d.Victim == nil:
		return "then cleave evicts no pod: " + page.Name(d.NoVictim)
	}
	text := "then cleave evicts " + page.Name(d.Victim.Pod.String())
	if d.Victim.Due {
		text += " if the disk still needs room"
	} else {
		text += ", at less than " + short.amount(clamp.Uint64(d.Victim.Below)) + " free"
		if m := short.Mark; m != nil && m.GraceSeconds > 0 {
			text += " or after the soft threshold's grace period"
		}
	}
	if slices.ContainsFunc(d.Causes, func(c assessment.Cause) bool { return c.Pod == d.Victim.Pod && c.DataStays }) {
		text += ", unless a disruption budget forbids it; its data stays"
	}
	return text
}

// HeldBack are the pods that cleave keeps from starting.
func (s Status) HeldBack() []assessment.Hold {
	if s.Reclaim == nil {
		return nil
	}
	return s.Reclaim.HeldBack
}

func addHolds(out *Lines, holds []assessment.Hold) {
	var lines []string
	for _, h := range holds {
		lines = append(lines, page.Name(h.String()))
	}
	out.add("HELD", atMost(lines, "more pod")...)
}
