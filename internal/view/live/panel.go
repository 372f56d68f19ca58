package live

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/webpage"
)

// Panel shows the status of one moment with a period of history.
func Panel(s view.Status, at time.Time, h archive.History, from, until time.Time) webpage.Panel {
	var disks []webpage.Disk
	for i, f := range s.ByUrgency() {
		d := Disk(s, f, at)
		d.Folded = i > 0 && !ofConcern(s, f, h.Of(d.ID))
		d.Next = s.Next(f)
		if next := s.NextPods(f); next != nil {
			for _, p := range next.Pods {
				d.Ranking = append(d.Ranking, p.Namespace+"/"+p.Name+": "+p.Why)
			}
		}
		disks = append(disks, d)
	}
	p := webpage.NewPanel(h, from, until, disks)
	p.Layout, p.Problems = s.LayoutText(), s.Problems(at)
	p.Summary = summary(s, at)
	return p
}

// ofConcern reports whether a filesystem has pods' files or images, is not fine now, or was short in one of its samples.
func ofConcern(s view.Status, f view.FilesystemStatus, samples []history.Sample) bool {
	hasUsualRole := slices.ContainsFunc(f.Roles, func(role fsstats.Role) bool { return !role.Further() })
	hasProblem := slices.ContainsFunc(s.Assessment.On(f.Device.String()), func(d assessment.Disk) bool { return d.State != assessment.OK })
	wasShort := slices.ContainsFunc(samples, func(past history.Sample) bool {
		return assessment.WasShort(past, false) || assessment.WasShort(past, true)
	})
	return hasUsualRole || hasProblem || wasShort
}

// isUnmeasured reports whether an owner is the unattributed usage of a disk on which some owners have no figure yet.
func isUnmeasured(owner history.Part) bool { return owner.ID == node.HolderNone && owner.AtLeast }

// Disk is a filesystem of a status with its owners, the largest first.
func Disk(s view.Status, f view.FilesystemStatus, at time.Time) webpage.Disk {
	d := webpage.Disk{Sample: s.Sample(f, at), Device: f.Device.String(), Mountpoint: f.Mountpoint}
	named := map[string][]node.Holder{} // a pod and its replacement may have one name
	for _, h := range s.Holders {
		if name := h.Label(); h.Device == d.Device {
			named[name] = append(named[name], h)
		}
	}
	for _, owner := range d.Largest(len(d.Owners)).Owners {
		t := webpage.Tile{Name: owner.Name, Bytes: owner.Bytes, Inodes: owner.Inodes}
		if isUnmeasured(owner) {
			t.Name = view.Unmeasured
		}
		for _, h := range named[t.Name] {
			addParts(&t, h)
		}
		d.Tiles = append(d.Tiles, t)
	}
	return d
}

func addParts(t *webpage.Tile, h node.Holder) {
	t.AtLeast = t.AtLeast || h.AtLeast
	images := t.Name == node.HolderImages
	switch {
	case t.Name == node.HolderNone:
		t.Folders = true
	case images && len(h.Largest) > 0:
		t.Rest = "shared layers and other images"
		for _, image := range h.Largest {
			t.Tiles = webpage.Add(t.Tiles, history.AmountOf(image.Bytes, image.Inodes), image.Path)
		}
	default:
		for _, p := range h.Parts {
			t.Tiles = webpage.Add(t.Tiles, history.AmountOf(p.Bytes, p.Inodes), view.PartName(p))
		}
		for i, part := range t.Tiles {
			t.Tiles[i].Folders = !images && t.Name != node.HolderOther && part.Name != node.ClassOpen && part.Name != node.ClassHostOpen && part.Inodes > 1
		}
	}
}
