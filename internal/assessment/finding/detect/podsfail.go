package detect

import (
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// PodsFail are pods that can't start, for a cause that may be the node's and that no other finding names.
const PodsFail finding.Kind = "pods-fail"

// PodsWait are pods that can't start for what their own specifications name, or that have waited long without an error.
const PodsWait finding.Kind = "pods-wait"

// longWait is after how long a pod without an error is named. The kubelet gives up a call to the runtime after the same time.
const longWait = 2 * time.Minute

// podsFail is the symptom itself, so an error that cleave has never seen still ends up here.
func podsFail(facts Facts) (found []finding.Finding) {
	for _, group := range []struct {
		cause podstart.Cause
		why   string
	}{
		{podstart.Storage, ", for an error of storage"},
		{podstart.Store, ": containerd's database does not match its snapshots or blobs, as when some are lost"},
		{podstart.Image, ": an image on the node is damaged, or is for another processor"},
		{podstart.Unknown, ", for a cause that cleave does not know"},
		{podstart.Network, ": the network or a registry fails, which is no matter of storage"},
	} {
		waits := facts.notOnPurpose(facts.Health.waitingFor(group.cause))
		if len(waits) == 0 {
			continue
		}
		if atSandbox := slices.DeleteFunc(slices.Clone(waits), func(w podstart.Wait) bool { return !w.AtSandbox() }); len(atSandbox) > 0 {
			waits = atSandbox
		}
		newest := waits[0]
		f := finding.Finding{Severity: facts.severityOf(newest), Label: "STOP", State: "PODS FAIL", Summary: cantStart(waits) + group.why}
		f.Evidence = said(termtext.Name(newest.Pod), newest.Error)
		f.Steps = facts.stepsFor(newest)
		if group.cause == podstart.Network {
			f.Summary += ": " + f.Evidence[0]
			f.Evidence = nil
		}
		if f.Severity != finding.Critical {
			f = notFirst(f, f.Severity, waits)
		}
		found = append(found, f)
	}
	return found
}

// severityOf goes by how likely it is that the next pod fails too. A pod that has got its sandbox has shown that most of the
// node works.
func (f Facts) severityOf(wait podstart.Wait) finding.Severity {
	othersStart := f.Health.LastStart.After(wait.Since.Add(longWait))
	nothingHasStarted := !f.Health.LastStart.After(wait.Since)
	isStorage := wait.Cause() == podstart.Storage || wait.Cause() == podstart.Store
	switch {
	case wait.AtSandbox() && nothingHasStarted && len(f.Disks.Short()) == 0:
		return finding.Critical
	case wait.AtSandbox(), isStorage, !othersStart:
		return finding.Error
	}
	return finding.Warning
}

// notFirst makes a finding about some pods one that follows those about disks.
func notFirst(f finding.Finding, severity finding.Severity, waits []podstart.Wait) finding.Finding {
	f.Severity = severity
	f.Label = "FAILED"
	f.Headline = "Not every pod can start, though no disk is short."
	if severity == finding.Warning {
		f.Headline = "No disk is short, but " + cantStart(waits) + "."
		f.State = ""
		f.Steps = nil
	}
	return f
}

func podsWait(facts Facts) (found []finding.Finding) {
	if waits := facts.notOnPurpose(facts.Health.waitingFor(podstart.Specification)); len(waits) > 0 {
		f := finding.Finding{Summary: cantStart(waits) + ", for something that the pod names: " + said(termtext.Name(waits[0].Pod), waits[0].Error)[0]}
		found = append(found, notFirst(f, finding.Warning, waits))
	}
	isRecent := func(w podstart.Wait) bool { return facts.Now.Sub(w.Since) < longWait }
	if waits := slices.DeleteFunc(facts.notOnPurpose(facts.Health.waitingFor(podstart.NoError)), isRecent); len(waits) > 0 {
		waited := termtext.Roughly(facts.Now.Sub(waits[0].Since).Seconds())
		f := finding.Finding{Summary: termtext.Name(waits[0].Pod) + " has waited for " + waited + " without an error; its image or a volume may be slow"}
		found = append(found, notFirst(f, finding.Warning, waits))
	}
	return found
}

func cantStart(waits []podstart.Wait) string {
	if len(waits) == 1 {
		return "a pod can't start"
	}
	return termtext.Count(len(waits), "pod") + " can't start"
}

// notOnPurpose leaves out the pods that have findings of their own: cleave holds them back or has stopped their pulls, or they lack space.
func (f Facts) notOnPurpose(waits []podstart.Wait) []podstart.Wait {
	return slices.DeleteFunc(waits, func(w podstart.Wait) bool {
		isHeld := slices.ContainsFunc(f.Held, func(h assessment.Hold) bool { return h.Pod.String() == w.Pod })
		lacksSpace := slices.ContainsFunc(f.FailingPods, func(p enospc.Failure) bool { return p.Namespace+"/"+p.Pod == w.Pod })
		pullIsRefused := len(f.RefusedPulls) > 0 && strings.Contains(w.Error, "cleave: pull of ")
		return isHeld || lacksSpace || pullIsRefused
	})
}

func (f Facts) stepsFor(wait podstart.Wait) (steps []finding.Step) {
	runtime := f.Health.Runtime
	cause := wait.Cause()
	if cause == podstart.Network {
		return nil
	}
	namespace, name, _ := strings.Cut(wait.Pod, "/")
	steps = append(steps, finding.Step{
		Command: "kubectl describe pod " + shell.Quote(name) + " -n " + shell.Quote(namespace), Risk: finding.Ask, Text: "shows all of its errors",
	})
	mayBeOneImage := cause == podstart.Image || cause == podstart.Store
	if mayBeOneImage && !wait.AtSandbox() && wait.Image != "" {
		steps = append(steps, finding.Step{
			Command: "crictl rmi " + shell.Quote(wait.Image), Risk: finding.Lossy,
			Text: "has the image pulled anew: check first that its registry has it. Delete its pods too, since their containers keep its layers",
		})
	}
	if cause == podstart.Store && runtime.Root != "" {
		steps = append(steps, runtime.lastResort(f.Now))
	}
	return steps
}
