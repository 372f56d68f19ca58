package detect

import (
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Directory is a directory of the kubelet or the runtime in which no file can be created, on a disk that works.
const Directory finding.Kind = "directory"

func directory(facts Facts) (found []finding.Finding) {
	health := facts.Health
	for _, d := range health.Directories {
		f := stop("NOT WRITABLE", termtext.Name(d.Path)+" "+string(d.Obstacle))
		if d.Obstacle == NoLayers {
			f.Summary += ": it is on " + termtext.Name(d.Type)
		}
		f.Device = d.Device
		f.Evidence = health.symptoms()
		f.Steps = []finding.Step{d.step()}
		found = append(found, f)
	}
	return found
}

func (d DirectoryFault) step() finding.Step {
	path := shell.Quote(d.Path)
	step := finding.Step{Device: d.Device, Command: "ls -ld " + path, Risk: finding.Ask}
	switch d.Obstacle {
	case ReadOnlyMount:
		return remountStep(d.Device, d.Mountpoint, "remount,bind,rw")
	case Immutable:
		step.Command = "chattr -ia " + path
		step.Risk = finding.Safe
		step.Text = "allows changes again; find out which program or person has forbidden them"
	case Missing:
		step.Command = "mkdir -m 700 " + path
		step.Risk = finding.Safe
		step.Text = "makes it again. If it was moved, move it back instead: the layers that were in it are missing"
	case BrokenLink:
		step.Text = "shows where it leads: mount the disk that has that directory, or make the directory"
	case NoLayers:
		step.Command = ""
		step.Text = "put containerd's root on ext4 or xfs, or configure the snapshotter native, which copies each image"
	case NotDirectory:
		step.Text = "shows what is in its place: move that away"
	}
	return step
}
