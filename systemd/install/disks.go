package install

import (
	"slices"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// VerbDisks moves containerd's files between disks. One of the words below follows it, and then [Disks.Layout].
const VerbDisks = "disks"

// What [VerbDisks] does.
const (
	// DisksCopy copies the images while containerd runs.
	DisksCopy = "copy"
	// DisksUse has containerd use the copy from its next start on.
	DisksUse = "use"
	// DisksCancel takes that back, unless the move is complete.
	DisksCancel = "cancel"
	// DisksBack copies the images back, and has containerd use its own root from its next start on.
	DisksBack = "back"
	// DisksFree deletes the old copies.
	DisksFree = "free"
)

// Disks is a move of containerd's files to other disks.
type Disks struct {
	// Layout describes it to the performer.
	Layout string
	// Copy and Use are the titles of those steps.
	Copy, Use string
	// StateDir is cleave's state folder.
	StateDir string
	// Images and Containers are the roots of the split snapshotter for cleave's configuration; empty without it.
	Images, Containers string
	// Evict switches cleave's evictions on, and CorrectEvictions only those that mode crio needs.
	Evict, CorrectEvictions bool
	// Kubelet is the unit of the kubelet, which is restarted if it has to find out anew which disks it has; empty if there is none.
	Kubelet string
}

// settings are the values that a move needs in cleave's configuration. d may be nil.
func (d *Disks) settings() (values []setting) {
	if d != nil && d.Images != "" {
		values = append(values, setting{"snapshotter", "imageRoot", d.Images}, setting{"snapshotter", "containerRoot", d.Containers})
	}
	if d != nil && d.Evict {
		values = append(values, setting{"reclaim", "enabled", "true"}, setting{"reclaim", "evict", "true"})
	}
	if d != nil && d.CorrectEvictions {
		values = append(values, setting{"crio", "correctEvictions", "true"})
	}
	return values
}

func (d *Disks) do(what string) []transaction.Action { return do(VerbDisks, what, d.Layout) }

// beginMove writes the drop-ins that mount the disks. Before a move it also copies the images, and prepares containerd's next
// start to complete the move.
func (p *planner) beginMove() {
	d := p.w.Disks
	if !p.d.moves {
		if len(p.d.files[ofDisks]) > 0 {
			p.add(transaction.Step{Title: reloadTitle, Undo: do(VerbDaemonReload)})
			p.write(ofDisks)
			p.add(transaction.Step{Title: reloadTitle, Do: do(VerbDaemonReload)})
		}
		return
	}
	back := slices.Concat(d.do(DisksBack), p.restartContainerd(p.runtimeBefore()))
	if d.Kubelet != "" {
		back = append(back, do(VerbRestart, d.Kubelet)...)
	}
	p.add(transaction.Step{Title: d.Copy, Do: d.do(DisksCopy)})
	p.add(transaction.Step{Title: reloadTitle, Undo: do(VerbDaemonReload)})
	p.write(ofDisks)
	p.add(transaction.Step{Title: "move containerd's files back to its root", Undo: back})
	p.add(transaction.Step{Title: d.Use, Do: append(d.do(DisksUse), do(VerbDaemonReload)...)})
}

// switchOver restarts containerd for a move or for new drop-ins, unless a step does already.
func (p *planner) switchOver() {
	if !p.d.moves && len(p.d.files[ofDisks]) == 0 {
		return
	}
	if !p.restarts(p.w.ContainerdUnit) {
		p.add(transaction.Step{Title: "restart containerd; containers keep running", Do: p.restartContainerd(p.w.Runtime)})
	}
	if p.w.Disks.Images != "" { // after a move it has a database only now
		p.add(transaction.Step{Title: "start " + systemd.SnapshotterService, Do: append(do(VerbStart, systemd.SnapshotterService), check(CheckSnapshotter)...)})
	}
}

// endMove restarts the kubelet if it has other disks now, unless a step does already, and gives the old disk its room back.
func (p *planner) endMove() {
	d := p.w.Disks
	if d == nil {
		return
	}
	if d.Kubelet != "" && p.changesKubeletsDisks() && !p.restarts(d.Kubelet) {
		p.add(transaction.Step{Title: "make the kubelet look at its disks again", Do: do(VerbRestart, d.Kubelet)})
	}
	if p.d.moves {
		p.add(transaction.Step{Title: "delete the old copies; what running containers use goes when they end", Do: d.do(DisksFree)})
	}
}

// changesKubeletsDisks reports whether the kubelet is told of other disks afterwards. It asks only once. In mode crio it is told
// the roots of the split snapshotter, whichever of them containerd names.
func (p *planner) changesKubeletsDisks() bool {
	dropIn := p.d.edit(ofContainerd, purposeContainerd)
	wasSplit := p.w.Disks.Images != "" && (dropIn == nil || dropIn.Before != nil)
	if wasSplit && p.w.Mode == "crio" {
		return false
	}
	return p.d.moves || dropIn != nil
}
