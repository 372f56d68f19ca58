package fix

import (
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
)

// Raise doubles a limit of the kernel.
func Raise(l enospc.Limit) finding.Step {
	return finding.Step{
		Command: "sysctl -w " + shell.Quote(fmt.Sprintf("%s=%d", l.Sysctl, 2*max(l.Max, l.Used))), Risk: finding.Safe,
		Text: "doubles the limit until the next boot; a file in /etc/sysctl.d keeps it",
	}
}

// ForFailures has one step for each resource that has run out. A pull has those of its disk.
func ForFailures(pods []enospc.Failure, limits []enospc.Limit) (steps []finding.Step) {
	done := map[enospc.Resource]bool{}
	for _, l := range limits {
		steps, done[l.Resource] = append(steps, Raise(l)), true
	}
	for _, p := range pods {
		if !done[p.Lacks] && (p.Stage != enospc.Pull || p.Lacks != enospc.Disk) {
			steps, done[p.Lacks] = append(steps, forFailure(p)), true
		}
	}
	return slices.Compact(steps)
}

func forFailure(p enospc.Failure) finding.Step {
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
