package fix

import (
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
)

// PodSpec is what advice about a pod needs of its specification.
type PodSpec struct {
	// Owner is its topmost controller, such as "Deployment shop/web"; empty if it has none.
	Owner string `json:"owner,omitempty"`
	// Stays says why deleting it is no remedy; empty if it may be one.
	Stays string `json:"stays,omitempty"`
	// Critical says that the kubelet never evicts it.
	Critical bool `json:"critical,omitempty"`
	// EmptyDirs are the volumes that go with it.
	EmptyDirs []string `json:"emptyDirs,omitempty"`
}

// PodSpecs has the known pods among some holders, by UID.
func PodSpecs(holders []node.Holder, pods kube.View) map[string]PodSpec {
	out := map[string]PodSpec{}
	for _, h := range holders {
		found, ok := pods.Pod(h.UID, h.Namespace, h.Name)
		if !ok || len(found.Pod.Faults) > 0 {
			continue
		}
		p, spec := found.Pod, PodSpec{Owner: ownerOf(found.Pod), Stays: found.Pod.Protected(), Critical: found.Pod.Protected() != ""}
		switch {
		case p.Terminating:
			spec.Stays = "it is being deleted already"
		case p.Phase == "Succeeded" || p.Phase == "Failed":
			spec.Stays = "it has finished"
		}
		for _, v := range p.Volumes {
			if v.Kind == engine.EmptyDirDisk {
				spec.EmptyDirs = append(spec.EmptyDirs, v.Name)
			}
		}
		out[h.UID] = spec
	}
	return out
}

// ownerOf is [PodSpec.Owner].
func ownerOf(p *kube.Pod) (owner string) {
	for _, c := range p.Controllers {
		owner = c.Kind + " " + p.Namespace + "/" + c.Name
	}
	return owner
}

// deletions are the steps that delete a pod for a disk, by UID. There are none while a fact is missing that might spare it.
// A pod with less than 5 % of the disk, or half of what the largest holder has, is a bystander.
func (n Node) deletions(t Target, d Disk, others []finding.Step) map[string]finding.Step {
	if !t.Short() || t.Missing != "" || n.RuntimeDown || n.Prunable.mayBeEnough(d, others) || len(t.Holders) == 0 {
		return nil
	}
	steps, least := map[string]finding.Step{}, max(t.Pick(t.Holders[0].Bytes, t.Holders[0].Inodes)/2, t.Capacity/20)
	for _, h := range t.Holders {
		if h.UID == "" || t.Pick(h.Bytes, h.Inodes) < least {
			continue
		}
		spec, known := n.Pods[h.UID]
		if !known {
			return nil // it may be the better one
		}
		// It may have the only copy of the data of a claim that was never mounted.
		onlyCopy := slices.ContainsFunc(n.Unmounted, func(v assessment.UnmountedVolume) bool { return v.Owner == h.Namespace+"/"+h.Name })
		if step := n.deletion(h, spec); spec.Stays == "" && !onlyCopy && d.gain(step) >= clamp.Int64(least) {
			steps[h.UID] = step
		}
	}
	return steps
}

func (n Node) deletion(h node.Holder, spec PodSpec) finding.Step {
	step := finding.Step{Device: h.Device, Command: "kubectl delete pod " + shell.Quote(h.Name) + " -n " + shell.Quote(h.Namespace), Risk: finding.Disruptive}
	own := []string{node.ClassContainers, node.ClassDead, node.ClassSandboxes, node.ClassLogs, node.ClassOpen, node.ClassImageVolumes}
	for _, p := range h.Parts {
		if slices.Contains(own, p.Class) || p.Class == node.ClassVolumes && slices.Contains(spec.EmptyDirs, p.Name) {
			step.Bytes, step.Inodes = step.Bytes+int64(p.Bytes), step.Inodes+int64(p.Inodes)
		}
	}
	step.Text = "its logs and the files in its containers"
	if len(spec.EmptyDirs) > 0 {
		step.Text += " and emptyDirs"
	}
	if spec.Owner == "" {
		step.Text += " are lost; nothing recreates the pod"
	} else {
		step.Text += " are lost; tell the owner of " + termtext.Name(spec.Owner)
	}
	if slices.ContainsFunc(h.Parts, func(p node.HeldPart) bool {
		return p.Class == node.ClassDead && min(int64(p.Bytes), n.Prunable.Of(h.Device, "old-containers").Bytes) > step.Bytes/20
	}) {
		step.Text += "; this counts its old containers, which a prune may delete too"
	}
	return step
}
