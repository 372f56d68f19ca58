package fix

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

// askedHolders is how many holders of a disk get a question.
const askedHolders = 3

// Node is what the advice is based on.
type Node struct {
	// Targets are the disks that the verdict describes, the most urgent first.
	Targets []Target
	// Prunable is nil while no survey has ended. PruneFlags are as for [PruneCommand].
	Prunable   *Prunable
	PruneFlags []string
	// Pods are the known ones among the holders, by UID.
	Pods      map[string]PodSpec
	Unmounted []assessment.UnmountedVolume
	// NoRuntime says that the machine has none, RuntimeDown that it does not answer, and StoreHidden that it shows
	// cleave too little to judge its images.
	NoRuntime, RuntimeDown, StoreHidden bool
}

// Target is a disk to make room on.
type Target struct {
	assessment.Disk
	// Name is safe to print.
	Name      string
	HasImages bool
	// ReserveBytes is as in [Disk].
	ReserveBytes int64
	// Holders are its owners, the largest first.
	Holders []node.Holder
	// Missing says which fact about it is not known; empty if all are.
	Missing string
	// Others are the steps that neither delete garbage nor concern a holder.
	Others []finding.Step
	// Lasting are those that keep it from filling again.
	Lasting []finding.Step
	// Question says what to do about a holder.
	Question func(Disk, node.Holder) finding.Step
}

// needy are the targets that get advice. DiskPressure outlasts a shortage and ends by itself, and a disk that fills may stop
// with room to spare.
func (n Node) needy() []Target {
	return slices.DeleteFunc(slices.Clone(n.Targets), func(t Target) bool { return !t.Short() && !t.NearlyFull() && !t.PullFails })
}

// With returns all lines of FIX. Commands that let pods start again come first, then those that make room, then the other
// steps of the findings, and last what keeps the disks from filling again.
func (n Node) With(findings finding.Findings) []finding.Step {
	room, urgent := n.Steps(), findings.Critical().Steps()
	if len(room) > 0 {
		urgent = slices.DeleteFunc(urgent, func(s finding.Step) bool { return s.Command == "" })
	}
	others := findings.Steps()
	others = slices.DeleteFunc(others, func(s finding.Step) bool { return slices.Contains(urgent, s) })
	return slices.Concat(urgent, room, others, n.Lasting())
}

// Steps are the lines of FIX that make room.
func (n Node) Steps() (out []finding.Step) {
	targets := n.needy()
	for _, t := range targets {
		d := Disk{Device: t.Device, Inodes: t.Inodes, Available: clamp.Int64(t.Available), Capacity: clamp.Int64(t.Capacity), Enough: t.Enough(), Short: t.Short()}
		if !t.Inodes {
			d.ReserveBytes, d.Enough = t.ReserveBytes, d.Enough+t.ReserveBytes
		}
		if t.PullFails && !t.Short() { // how much the image needs is not known
			d.Enough = d.Capacity
		}
		if slices.ContainsFunc(targets, func(other Target) bool { return other.Device != t.Device }) {
			d.Name = t.Name
		}
		for _, step := range d.Rank(n.candidates(t, d)) {
			// A disk may lack both space and inodes.
			if !slices.ContainsFunc(out, func(other finding.Step) bool { return other.Device == step.Device && other.Command == step.Command }) {
				out = append(out, step)
			}
		}
	}
	if len(targets) > 0 && !n.NoRuntime {
		out = n.withUnknown(out, targets)
	}
	return out
}

// Lasting are its last lines.
func (n Node) Lasting() (out []finding.Step) {
	for _, t := range n.needy() {
		for _, step := range t.Lasting {
			if !slices.ContainsFunc(out, func(other finding.Step) bool { return other.Text == step.Text }) {
				out = append(out, step)
			}
		}
	}
	return out
}

// candidates are all that could be done for a disk; [Disk.Rank] picks from them.
func (n Node) candidates(t Target, d Disk) []finding.Step {
	steps := slices.Concat(n.Prunable.Steps(d, n.PruneFlags), t.Others)
	deletions := n.deletions(t, d, steps)
	for i, h := range t.Holders {
		if step, ok := deletions[h.UID]; ok {
			steps = append(steps, step)
		} else if i < askedHolders {
			step = t.Question(d, h)
			if spec, known := n.Pods[h.UID]; known && spec.Stays == "" && t.Short() && t.Missing != "" {
				step.Text += "; whether the pod has to go is unknown: " + t.Missing
			}
			steps = append(steps, step)
		}
	}
	return steps
}

// withUnknown says what a survey has not found out: a prune may free more than the steps say.
func (n Node) withUnknown(steps []finding.Step, targets []Target) []finding.Step {
	look := finding.Step{Device: targets[0].Device, Command: PruneCommand(n.PruneFlags), Risk: finding.Ask}
	switch p, images := n.Prunable, slices.IndexFunc(targets, func(t Target) bool { return t.HasImages }); {
	case p == nil:
		look.Text = "shows what can be deleted, and asks; how much is still unknown"
	case len(p.Problems) == 0, n.StoreHidden && images < 0:
		return steps
	case n.StoreHidden:
		look.Device, look.Command = targets[images].Device, "cleave images"
		look.Text = "shows which images have no container; delete those with `crictl rmi`. With this runtime cleave can't tell whether they can be pulled again"
	case !slices.ContainsFunc(steps, func(s finding.Step) bool { return s.Risk != finding.Ask }):
		look.Text = "shows what can be deleted, and asks; how much is unknown: " + n.whyUnknown()
	default:
		return append(steps, finding.Step{Device: look.Device, Risk: finding.Ask, Text: "whether more can be deleted is unknown: " + n.whyUnknown()})
	}
	return slices.Insert(steps, 0, look)
}

func (n Node) whyUnknown() string {
	if n.RuntimeDown {
		return "the runtime does not answer"
	}
	return termtext.Name(n.Prunable.Problems[0])
}
