package detect

import (
	"strconv"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
)

// DatabaseLocked is containerd's database while another process has its lock, such as a second containerd.
const DatabaseLocked finding.Kind = "database-locked"

func databaseLocked(facts Facts) []finding.Finding {
	health := facts.Health
	if health.Runtime.LockedBy == 0 {
		return nil
	}
	pid := strconv.Itoa(health.Runtime.LockedBy)
	f := stop("RUNTIME DOWN", "containerd can't start while process "+pid+" has locked its database")
	f.Evidence = health.symptoms()
	f.Steps = []finding.Step{{Command: "ps -o pid,unit,args -p " + pid, Risk: finding.Ask, Text: "shows that process: stop it, and containerd starts"}}
	return []finding.Finding{f}
}
