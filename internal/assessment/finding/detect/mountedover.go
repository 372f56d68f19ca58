package detect

import (
	"path"
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// MountedOver is a mount that hides containerd's earlier data, while the sandbox image is missing.
const MountedOver finding.Kind = "mounted-over"

// An earlier store beneath a mount is common. It may take the place of the present one only if no container runs from that.
func mountedOver(facts Facts) []finding.Finding {
	runtime := facts.Health.Runtime
	waits := facts.Health.waitingFor(podstart.SandboxImage)
	isInUse := facts.Health.Running > 0
	if runtime.Beneath == nil || len(waits) == 0 || isInUse {
		return nil
	}
	f := stop("MOUNTED OVER", "the sandbox image is missing, and containerd's earlier data lies beneath the mount on "+termtext.Name(runtime.Beneath.Mountpoint))
	f.Evidence = said(termtext.Name(waits[0].Pod), waits[0].Error)
	root := shell.Quote(runtime.Root)
	aside := shell.Quote(path.Join(runtime.Root, "replaced-"+facts.Now.UTC().Format("20060102-1504")))
	hidden := shell.Quote(path.Join("/proc/self/cwd", strings.TrimPrefix(runtime.Root, runtime.Beneath.Parent)) + "/.")
	// The bind mount is detached at once, so it covers nothing that the copy needs.
	script := strings.Join([]string{
		"mount --bind -o ro " + shell.Quote(runtime.Beneath.Parent) + " /mnt", "cd /mnt", "umount --lazy /mnt",
		"mkdir " + aside, "mv " + root + "/io.containerd.* " + aside, "cp -a " + hidden + " " + root,
	}, " && ")
	f.Steps = []finding.Step{{
		Command: runtime.stopCommand() + " && unshare -m sh -c " + shell.Quote(script) + " && systemctl start " + runtime.units(),
		Risk:    finding.Lossy,
		Text:    "copies the hidden data to the new disk. The images that are there now are put aside, in " + aside,
	}}
	return []finding.Finding{f}
}
