package detect

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// PodsStall are pods that get neither a sandbox nor an error, while no other container starts: something on the node hangs.
const PodsStall finding.Kind = "pods-stall"

// stalledAfter is how long a sandbox may take if it needs nothing but the node. A healthy node takes seconds.
const stalledAfter = time.Minute

func podsStall(facts Facts) []finding.Finding {
	health := facts.Health
	waits := slices.DeleteFunc(facts.notOnPurpose(health.waitingFor(podstart.NoError)), func(w podstart.Wait) bool {
		isLate := facts.Now.Sub(w.Since) >= stalledAfter
		return !w.NoSandbox || !w.LocalVolumes || !isLate
	})
	if len(waits) == 0 {
		return nil
	}
	newest := waits[0]
	isOnlyBusy := facts.Now.Sub(health.LastStart) < stalledAfter
	othersStart := health.LastStart.After(newest.Since.Add(stalledAfter))
	if isOnlyBusy || othersStart {
		return nil
	}
	waited := termtext.Roughly(facts.Now.Sub(newest.Since).Seconds())
	return []finding.Finding{{
		Severity: finding.Critical, Label: "STOP", State: "PODS STALL",
		Summary:  cantStart(waits) + ", without an error: the kubelet, the runtime or a disk may hang",
		Evidence: []string{termtext.Name(newest.Pod) + " has had no sandbox for " + waited},
		Steps:    []finding.Step{journalStep("kubelet"), {Command: "ps -eLo stat,pid,wchan:30,comm | grep ^D", Risk: finding.Ask, Text: "lists the threads that wait for a disk"}},
	}}
}
