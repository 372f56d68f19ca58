package detect

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// NotMounted is a disk that /etc/fstab has for a directory of the node, and that is not mounted.
const NotMounted finding.Kind = "not-mounted"

func notMounted(facts Facts) (found []finding.Finding) {
	health := facts.Health
	for _, mountpoint := range health.NotMounted {
		what := "the disk that /etc/fstab has for " + termtext.Name(mountpoint) + " is not mounted"
		f := finding.Finding{Severity: finding.Warning, Label: "BROKEN", State: "NOT MOUNTED", Summary: what + ": its files go to the disk below"}
		f.Headline = "No disk is short, but one is not mounted."
		isDown := health.Runtime.Down != "" || health.Kubelet.Down != ""
		lacksFiles := slices.ContainsFunc(health.waitingFor(podstart.Storage, podstart.Store, podstart.SandboxImage), podstart.Wait.AtSandbox)
		if isDown || lacksFiles {
			f = stop("NOT MOUNTED", what)
			f.Evidence = health.symptoms()
		}
		step := finding.Step{
			Command: "mount " + shell.Quote(mountpoint) + " && systemctl reboot", Risk: finding.Disruptive,
			Text: "starts all pods anew on that disk; drain the node first. If the disk is gone for good, take it out of /etc/fstab",
		}
		if health.Runtime.Down != "" {
			step.Command = "mount " + shell.Quote(mountpoint) + " && systemctl restart " + health.Runtime.units()
			step.Text = "if containers still run, reboot instead of the restart. If the mount fails, attach the disk, or take it out of /etc/fstab"
		}
		f.Steps = []finding.Step{step}
		found = append(found, f)
	}
	return found
}
