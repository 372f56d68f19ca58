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
	// Kubelet is the unit of a kubelet that has to find out anew which disks it has; empty if none has to.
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

// beginMove copies the images, and prepares containerd's next start to complete the move.
func (p *planner) beginMove(w Wish) error {
	d, units := w.Disks, []string{w.ContainerdUnit}
	if d.Images != "" {
		units = append(units, systemd.SnapshotterService)
	}
	edits := []transaction.Edit{dropInEdit(systemd.File{Name: systemd.RootsDropIn})}
	for _, unit := range units {
		f, err := systemd.DisksDropIn(unit, w.Executable, d.StateDir)
		if err != nil {
			return err
		}
		edits = append(edits, dropInEdit(f))
	}
	steps, err := p.edits(edits)
	if err != nil {
		return err
	}
	runtime := w.Runtime
	if w.Redirect != nil {
		runtime = w.Redirect.From
	}
	back := slices.Concat(d.do(DisksBack), do(VerbRestart, w.ContainerdUnit), check(CheckRuntime, runtime))
	if d.Kubelet != "" {
		back = append(back, do(VerbRestart, d.Kubelet)...)
	}
	p.add(transaction.Step{Title: d.Copy, Do: d.do(DisksCopy)})
	p.add(transaction.Step{Title: "make systemd reload its units", Undo: do(VerbDaemonReload)})
	p.plan.Steps = append(p.plan.Steps, steps...)
	p.add(transaction.Step{Title: "move containerd's files back to its root", Undo: back})
	p.add(transaction.Step{Title: d.Use, Do: append(d.do(DisksUse), do(VerbDaemonReload)...)})
	return nil
}

// endMove restarts containerd and the kubelet, unless other steps do, and gives the old disk its room back.
func (p *planner) endMove(w Wish) {
	if k := w.Disks.Kubelet; k != "" && !p.restarts(k) {
		p.add(transaction.Step{Title: "make the kubelet look at its disks again", Do: do(VerbRestart, k)})
	}
	p.add(transaction.Step{Title: "delete the old copies; what running containers use goes when they end", Do: w.Disks.do(DisksFree)})
}

// switchOver restarts containerd for a move, unless a step does already.
func (p *planner) switchOver(w Wish) {
	if !p.restarts(w.ContainerdUnit) {
		p.add(transaction.Step{Title: "restart containerd; containers keep running", Do: append(do(VerbRestart, w.ContainerdUnit), check(CheckRuntime, w.Runtime)...)})
	}
	if w.Disks.Images != "" { // it has a database only now
		p.add(transaction.Step{Title: "start " + systemd.SnapshotterService, Do: append(do(VerbStart, systemd.SnapshotterService), check(CheckSnapshotter)...)})
	}
}

func (p *planner) restarts(unit string) bool {
	return slices.ContainsFunc(p.plan.Steps, func(s transaction.Step) bool {
		return slices.ContainsFunc(s.Do, func(a transaction.Action) bool { return a.Verb == VerbRestart && a.Args[0] == unit })
	})
}

// Move plans [Wish.Disks] on a node that has an install, with the split snapshotter if the move needs it.
func (i Installer) Move(r transaction.Record, w Wish) (Plan, error) {
	p := &planner{root: w.Root, plan: Plan{kind: kindInstall, again: true, earlier: r.Steps, made: r.Made, note: r.Note, Notes: w.Notes}}
	if err := p.beginMove(w); err != nil {
		return Plan{}, err
	}
	p.switchOver(w)
	edit, err := p.config(w)
	if err != nil {
		return Plan{}, err
	}
	if edit != nil {
		steps, err := p.edits([]transaction.Edit{*edit})
		if err != nil {
			return Plan{}, err
		}
		for _, s := range steps {
			restart := do(verbTryRestart, systemd.Service)
			p.plan.Steps = append(p.plan.Steps, transaction.Step{Title: "restart cleave", Undo: restart}, s, transaction.Step{Title: "restart cleave", Do: restart})
		}
	}
	p.endMove(w)
	return p.plan, nil
}
