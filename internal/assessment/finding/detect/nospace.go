package detect

import (
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// NoSpace is a pod that waits or has ended for lack of space, or of what the kernel reports as such.
const NoSpace finding.Kind = "no-space"

// PullFails is a pod that waits for an image which does not fit on its disk.
const PullFails finding.Kind = "pull-fails"

// CallFails is a call to the runtime that has just failed for lack of space.
const CallFails finding.Kind = "call-fails"

// failedFor is how long a call that has failed for lack of space is shown.
const failedFor = 5 * time.Minute

func isPull(p enospc.Failure) bool { return p.Stage == enospc.Pull && p.Lacks == enospc.Disk }

// The steps for a pull are those that free space on its disk.
func pullFails(facts Facts) (found []finding.Finding) {
	for _, p := range facts.FailingPods {
		if isPull(p) {
			found = append(found, finding.Finding{
				Severity: finding.Error, Label: "FAILED", State: "FAILING", Summary: p.Text(facts.Now), Headline: "An image does not fit" + thoughNotShort,
			})
		}
	}
	return found
}

func noSpace(facts Facts) (found []finding.Finding) {
	hasStep := map[enospc.Resource]bool{}
	for _, limit := range facts.KernelLimits {
		hasStep[limit.Resource] = hasStep[limit.Resource] || limit.UsedUp()
	}
	for _, p := range facts.FailingPods {
		if isPull(p) {
			continue
		}
		f := finding.Finding{Severity: finding.Warning, Label: "FAILED", Summary: p.Text(facts.Now)}
		f.Headline = "A pod reports a lack of " + string(p.Lacks) + thoughNotShort
		if p.Proven() {
			f.Severity = finding.Error
			f.State = "FAILING"
			f.Headline = "A pod can't start for lack of " + string(p.Lacks) + thoughNotShort
		}
		if !hasStep[p.Lacks] {
			f.Steps = []finding.Step{stepForLack(p)}
			hasStep[p.Lacks] = true
		}
		found = append(found, f)
	}
	return found
}

func callFails(facts Facts) []finding.Finding {
	call := facts.FailedCall
	if call == nil || facts.Now.Sub(call.At) >= failedFor {
		return nil
	}
	f := finding.Finding{Severity: finding.Info, Label: "FAILED", Summary: termtext.Clock(call.At, facts.Now) + " " + call.Text}
	isOver := facts.Health.LastStart.After(call.At) && !facts.FailedCallIsPull // a container needs less room than an image
	if !isOver {
		f.Severity = finding.Error
		f.State = "FAILING"
		f.Headline = "Calls have failed for lack of space" + thoughNotShort
	}
	return []finding.Finding{f}
}

func stepForLack(p enospc.Failure) finding.Step {
	s, pod := finding.Step{Risk: finding.Ask, Text: "shows the limit: raise it with `sysctl -w`, and in /etc/sysctl.d"}, shell.Quote(p.Pod)+" -n "+shell.Quote(p.Namespace)
	switch p.Lacks {
	case enospc.Watches:
		s.Command = "sysctl fs.inotify.max_user_watches"
	case enospc.Instances:
		s.Command = "sysctl fs.inotify.max_user_instances"
	case enospc.Keys:
		s.Command = "sysctl kernel.keys"
	case enospc.Mounts:
		s.Command = "sysctl fs.mount-max"
	case enospc.Namespaces:
		s.Command = "sysctl -a -r namespaces"
	case enospc.Cgroups:
		s.Command, s.Text = "cat /proc/cgroups", "counts them; the kernel has 65535 for memory. If they have leaked, drain the node and reboot it"
	default:
		s.Command, s.Text = "kubectl describe pod "+pod, "shows which folder was full: make room there, or enlarge its filesystem"
		if p.Stage == enospc.Run {
			s.Command, s.Text = "kubectl logs "+pod+" -c "+shell.Quote(p.Container)+" --tail 20", "shows what it was writing: enlarge that volume, or give the folder a claim"
		}
		if p.Restarted {
			s.Command += " --previous"
		}
	}
	return s
}
