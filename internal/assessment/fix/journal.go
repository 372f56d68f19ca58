package fix

import (
	"fmt"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Journal is what `journalctl --vacuum-size` frees in one folder.
type Journal struct {
	Device string `json:"device"`
	// Folder is empty for the machine's own journal, which journalctl finds by itself.
	Folder string `json:"folder,omitempty"`
	// Volatile says that it is below /run.
	Volatile  bool  `json:"volatile,omitempty"`
	KeepBytes int64 `json:"keepBytes"`
	Amount
}

// Vacuum plans for a folder's archived files, given their usage with the oldest first. Some versions of systemd count
// the active files towards the size that is kept, and so free more. Keeping a 25th holds that difference below 5 %.
func Vacuum(archived []int64) (j Journal) {
	var total int64
	for _, bytes := range archived {
		total += bytes
	}
	j.KeepBytes = max(total/25>>20, 1) << 20 // 0 would mean no limit
	for ; total-j.Bytes > j.KeepBytes; j.Inodes++ {
		j.Bytes += archived[j.Inodes]
	}
	return j
}

func (j Journal) step() finding.Step {
	command, limit := fmt.Sprintf("journalctl --vacuum-size=%dM", j.KeepBytes>>20), "SystemMaxUse"
	if j.Folder != "" {
		command += " --directory=" + shell.Quote(j.Folder)
	}
	if j.Volatile {
		limit = "RuntimeMaxUse"
	}
	return finding.Step{
		Device: j.Device, Command: command, Bytes: j.Bytes, Inodes: j.Inodes, Risk: finding.Lossy,
		Text: termtext.Count(j.Inodes, "archived journal") + "; older entries are lost. " + limit + " in journald.conf keeps it small",
	}
}
