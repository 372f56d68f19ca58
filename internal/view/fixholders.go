package view

import (
	"cmp"

	"github.com/cleave-cri/cleave/internal/fix"
	"github.com/cleave-cri/cleave/internal/known"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/page"
)

// question says whom to ask about what is left of a holder after the other steps.
func (s Status) question(r Disk, d fix.Disk, h node.Holder) fix.Step {
	data, name := s.dataOf(r, h), h.Label()
	covered := s.covered(h, data)
	a := fix.Amount{Bytes: int64(h.Bytes), Inodes: int64(h.Inodes)}.Minus(covered)
	text := "ask the node's administrator about the " + d.Format(a)
	switch spec := s.PodSpecs[h.UID]; {
	case h.UID != "":
		text = "ask the owner of " + page.Name(cmp.Or(spec.Owner, "pod "+h.Namespace+"/"+h.Name)) + " about its " + d.Format(a)
		if r.amountOf(Evictable(h)) < r.amountOf(h)/2 {
			text += ": the data stays if the pod is deleted"
		} else if spec.Stays != "" {
			text += ": " + spec.Stays
		}
	case len(s.GroupOf(h).Pods) > 0:
		text = "ask the owner of the " + name + " about their " + d.Format(a)
	case h.Name == node.HolderImages && s.RuntimeLacks != "":
		text += " of images: `cleave images` shows which have no container"
	case h.Name == node.HolderImages:
		text += " of images: if they are all needed, the disk is too small"
	case s.GroupOf(h).Data != nil && covered.Bytes == 0:
		text = name + " (" + data.Mark() + "): " + data.Ask
	case data.Ask != "" && covered.Bytes == 0:
		text = data.Name + " in " + data.Root + " (" + data.Mark() + "): " + data.Ask
	case h.Writer != "" && len(h.Parts) > 0:
		text = "ask the owner of " + name + " about its " + d.Format(a)
		if h.Parts[0].Class == node.ClassHostOpen {
			text += ": deleted files take space until it closes them or restarts"
		}
	case h.Name == node.HolderNone && s.noRuntime():
		text = "ask the machine's administrator about the " + d.Format(a) + " without a known writer"
	case h.Name == node.HolderNone:
		text += " that no pod or image owns"
	default:
		text += " of " + name
	}
	return fix.Step{Device: r.Device, Bytes: a.Bytes, Inodes: a.Inodes, Text: text, Risk: fix.Ask}
}

// dataOf is what is known of the folder that has much of a holder; zero if nothing is.
func (s Status) dataOf(r Disk, h node.Holder) (data known.Data) {
	switch g := s.GroupOf(h); {
	case g.Data != nil:
		data = *g.Data
	case len(h.Largest) > 0 && r.Pick(h.Largest[0].Bytes, h.Largest[0].Inodes) >= r.amountOf(h)/4:
		data, _ = known.Lookup(h.Largest[0].Path)
	case len(h.Parts) > 0:
		data, _ = known.Lookup(page.Name(h.Parts[0].Path))
	}
	return data
}

// covered is the garbage in a holder, which has steps of its own.
func (s Status) covered(h node.Holder, data known.Data) (sum fix.Amount) {
	var kinds []string
	switch {
	case s.Prunable == nil:
	case len(h.Parts) > 0 && h.Parts[0].Class == node.ClassDead:
		kinds = []string{"finished-pods", "old-containers"}
	case h.UID != "":
	case h.Name == node.HolderImages:
		kinds = []string{"images", "unchecked-images", "unpullable-images", "other-namespaces"}
	case h.Name == brokenPulls:
		kinds = []string{"broken-pulls"}
	case data.Root == "/var/log/journal":
		for _, j := range s.Prunable.Journals {
			if j.Device == h.Device {
				sum = sum.Plus(j.Amount)
			}
		}
	}
	for _, kind := range kinds {
		sum = sum.Plus(s.Prunable.Of(h.Device, kind).Amount)
	}
	return sum
}
