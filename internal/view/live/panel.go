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
	for _, f := range s.ByUrgency() {
		d := Disk(s, f, at)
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
	fold(p.Disks, h, s.Assessment)
	return p
}

// fold folds the further disks that are of no concern. The first disk stays open. now is nil without a running cleave.
func fold(disks []webpage.Disk, h archive.History, now assessment.Disks) {
	for i, d := range disks {
		hasUsualRole := slices.ContainsFunc(d.Roles, func(role string) bool { return !fsstats.Role(role).Further() })
		hasProblem := slices.ContainsFunc(now.On(d.Device), func(a assessment.Disk) bool { return a.State != assessment.OK })
		wasShort := slices.ContainsFunc(h.Of(d.ID), func(past history.Sample) bool {
			return assessment.WasShort(past, false) || assessment.WasShort(past, true)
		})
		ofConcern := hasUsualRole || hasProblem || wasShort
		disks[i].Folded = i > 0 && !ofConcern
	}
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
