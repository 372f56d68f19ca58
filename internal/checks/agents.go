package checks

import (
	"context"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/crio/cgroupagents"
)

// checkAgents warns of agents that mode crio misleads. running is [cgroupagents.Running].
func checkAgents(running func() []string) doctor.Check {
	return doctor.Check{Name: "cgroup names", Run: func(context.Context) doctor.Result {
		if names := running(); len(names) > 0 {
			return doctor.Warned(cgroupagents.Warning(names), cgroupagents.Remedy)
		}
		return doctor.Passed("no running agent is known to depend on containerd's names")
	}}
}
