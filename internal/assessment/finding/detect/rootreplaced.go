package detect

import (
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// RootReplaced is containerd's root directory after it was covered, moved or emptied while containerd ran.
const RootReplaced finding.Kind = "root-replaced"

func rootReplaced(facts Facts) []finding.Finding {
	health := facts.Health
	runtime := health.Runtime
	if runtime.Replaced == nil {
		return nil
	}
	root := termtext.Name(runtime.Root)
	f := stop("ROOT REPLACED", "containerd's files in "+root+" were deleted or moved while it was running")
	f.Steps = []finding.Step{{
		Command: "systemctl reboot", Risk: finding.Disruptive,
		Text: "starts containerd on what is in " + root + " now, and all pods anew. If the files were moved, move them back instead",
	}}
	if mountpoint := runtime.Replaced.Mountpoint; mountpoint != "" {
		f = stop("MOUNTED OVER", "a disk was mounted over containerd's files in "+root+" while it was running")
		f.Steps = []finding.Step{{
			Command: "umount --lazy " + shell.Quote(mountpoint), Risk: finding.Safe,
			Text: "uncovers them. To use that disk, stop containerd and copy its files there first; until then keep the disk out of /etc/fstab",
		}}
	}
	f.Evidence = append([]string{"it has " + termtext.Name(runtime.Replaced.OpenAs) + " open, which is not the file at that path now"}, health.symptoms()...)
	return []finding.Finding{f}
}
