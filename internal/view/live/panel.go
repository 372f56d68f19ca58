package live

import (
	"time"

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
	for _, line := range s.VerdictLines(at) {
		p.Summary = append(p.Summary, webpage.Line{Label: line.Label, Text: line.Body()})
	}
	return p
}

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
		for _, h := range named[owner.Name] {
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
