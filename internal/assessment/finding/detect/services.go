package detect

import (
	"strconv"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// RuntimeDown is a container runtime that is not running, does not answer, or does not serve the kubelet.
const RuntimeDown finding.Kind = "runtime-down"

// SnapshotterDown is a snapshotter outside containerd that containerd is configured to use, and that does not answer.
const SnapshotterDown finding.Kind = "snapshotter-down"

// KubeletDown is a kubelet that is set up, and is not running.
const KubeletDown finding.Kind = "kubelet-down"

func runtimeDown(facts Facts) []finding.Finding {
	runtime := facts.Health.Runtime
	if runtime.Down == "" || facts.NoRuntime {
		return nil
	}
	f := stop("RUNTIME DOWN", runtime.Name+" "+runtime.Down)
	f.Evidence = said("its last error", runtime.Error)
	f.Steps = facts.restartSteps(runtime.Service)
	return []finding.Finding{f}
}

func snapshotterDown(facts Facts) []finding.Finding {
	health := facts.Health
	if health.Runtime.SilentSnapshotter == "" {
		return nil
	}
	f := stop("SNAPSHOTTER DOWN", "containerd's snapshotter "+termtext.Name(health.Runtime.SilentSnapshotter)+" does not answer")
	f.Evidence = health.symptoms()
	f.Steps = []finding.Step{{Risk: finding.Ask, Text: "start or restart the service of that snapshotter, or configure another one for containerd"}}
	return []finding.Finding{f}
}

func kubeletDown(facts Facts) []finding.Finding {
	kubelet := facts.Health.Kubelet
	if kubelet.Down == "" {
		return nil
	}
	f := stop("KUBELET DOWN", "the kubelet "+kubelet.Down)
	f.Evidence = said("its last error", kubelet.Error)
	f.Steps = facts.restartSteps(kubelet)
	return []finding.Finding{f}
}

// restartSteps have no restart while a disk is short: containerd then loses its containers, and the kubelet rejects its pods.
func (f Facts) restartSteps(s Service) []finding.Step {
	if s.StoppedPID != 0 {
		const why = "no pod starts or is deleted until it goes on; on a short disk the kubelet may then evict some"
		return []finding.Step{{Command: "kill -CONT " + strconv.Itoa(s.StoppedPID), Risk: finding.Safe, Text: why}}
	}
	if s.Unit == "" {
		return nil
	}
	restart := "systemctl restart " + shell.Quote(s.Unit)
	if f.Disks.Evicting() || f.anyFull() {
		return []finding.Step{{Risk: finding.Ask, Text: "once the disk has room, run `" + restart + "`"}}
	}
	step := finding.Step{Command: restart, Risk: finding.Safe, Text: "no running container is ended"}
	if s.Error == "" {
		return []finding.Step{step}
	}
	step.Text = "once the cause of that error is gone; " + step.Text
	return []finding.Step{journalStep(s.Unit), step}
}
