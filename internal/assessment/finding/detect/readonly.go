package detect

import (
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
)

// ReadOnly is a filesystem that pods write to, and that has become read-only.
const ReadOnly finding.Kind = "read-only"

func readOnly(facts Facts) (found []finding.Finding) {
	health := facts.Health
	for _, d := range health.Disks {
		if !d.ReadOnly {
			continue
		}
		if d.AfterError {
			f := health.broken(d, "READ-ONLY", "is read-only after an error")
			f.Steps = health.repairSteps(d)
			found = append(found, f)
			continue
		}
		f := health.broken(d, "READ-ONLY", "is read-only")
		f.Steps = []finding.Step{d.kernelLogStep(), remountStep(d.Device, d.Mountpoint, "remount,rw")}
		found = append(found, f)
	}
	return found
}

func remountStep(device, mountpoint, options string) finding.Step {
	return finding.Step{
		Device: device, Command: "mount -o " + options + " " + shell.Quote(mountpoint), Risk: finding.Safe,
		Text: "makes it writable. If the kernel refuses, the filesystem has errors: cordon the node, and reboot it to have that checked",
	}
}
