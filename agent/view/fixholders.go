package view

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/fix"
	"github.com/cleave-cri/cleave/internal/known"
	"github.com/cleave-cri/cleave/internal/shell"
	"github.com/cleave-cri/cleave/kube"
)

// PodSpec is what advice about a pod needs of its specification.
type PodSpec struct {
	// Owner is its topmost controller, such as "Deployment shop/web"; empty if it has none.
	Owner string `json:"owner,omitempty"`
	// Stays says why deleting it is no remedy; empty if it may be one.
	Stays string `json:"stays,omitempty"`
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
		p, spec := found.Pod, PodSpec{Stays: found.Pod.Protected()}
		switch {
		case p.Terminating:
			spec.Stays = "it is being deleted already"
		case p.Phase == "Succeeded" || p.Phase == "Failed":
			spec.Stays = "it has finished"
		}
		for _, c := range p.Controllers {
			spec.Owner = c.Kind + " " + p.Namespace + "/" + c.Name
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

// holderSteps has for each large holder the deletion of its pod, or else whom to ask. A pod that has little beside the
// largest holder is a bystander, and is not deleted.
func (s Status) holderSteps(r Short, d fix.Disk) (out []fix.Step) {
	holders := r.Rank(s.Holders, len(s.Holders))
	for _, h := range holders[:min(len(holders), shownHolders)] {
		step, ok := s.deletion(r, h)
		if own := r.Pick(positive(step.Bytes), positive(step.Inodes)); !ok || !d.Short || own < max(r.amountOf(holders[0])/2, r.Capacity/20) {
			step = s.question(r, d, s.visible(r, h))
		}
		out = append(out, step)
	}
	return out
}

// deletion is the step that deletes a holder's pod. There is none without the pod's specification or a working runtime,
// or while it is unknown whether a prune would do.
func (s Status) deletion(r Short, h node.Holder) (step fix.Step, ok bool) {
	spec, ok := s.PodSpecs[h.UID]
	if !ok || spec.Stays != "" || s.Runtime.Error != "" || s.Prunable == nil {
		return step, false
	}
	step = fix.Step{Device: r.Device, Command: "kubectl delete pod " + shell.Quote(h.Name) + " -n " + shell.Quote(h.Namespace), Risk: fix.Disruptive}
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
		step.Text += " are lost; tell the owner of " + page.Name(spec.Owner)
	}
	return step, true
}

// question says whom to ask about a holder.
func (s Status) question(r Short, d fix.Disk, h node.Holder) fix.Step {
	a, name, path := fix.Amount{Bytes: int64(h.Bytes), Inodes: int64(h.Inodes)}, HolderName(h), ""
	if len(h.Largest) > 0 && r.Pick(h.Largest[0].Bytes, h.Largest[0].Inodes) >= r.amountOf(h)/4 {
		path = h.Largest[0].Path
	} else if len(h.Parts) > 0 {
		path = page.Name(h.Parts[0].Path)
	}
	data, isKnown := known.Lookup(path)
	if data.Root == "/var/log/journal" && s.Prunable != nil {
		for _, j := range s.Prunable.Journals { // these have a step of their own
			if j.Device == r.Device {
				a, isKnown = a.Minus(j.Amount), false
			}
		}
	}
	var text string
	switch spec := s.PodSpecs[h.UID]; {
	case h.UID != "":
		text = "ask the owner of " + page.Name(cmp.Or(spec.Owner, "pod "+h.Namespace+"/"+h.Name)) + " about its " + d.Format(a)
		if r.amountOf(Evictable(h)) < r.amountOf(h)/2 {
			text += ": the data stays if the pod is deleted"
		} else if spec.Stays != "" {
			text += ": " + spec.Stays
		}
	case h.Name == node.HolderImages:
		for _, kind := range []string{"images", "unchecked-images", "unpullable-images", "other-namespaces", "broken-pulls"} {
			a = a.Minus(s.Prunable.Of(r.Device, kind).Amount)
		}
		text = "ask the node's administrator for a larger disk or fewer pods, if " + d.Format(a) + " of images are needed"
	case isKnown:
		text = data.Name + " in " + data.Root + " (" + data.Mark() + "): " + data.Ask
	case ofHost(h):
		text = "ask whoever runs " + name + " about its " + d.Format(a)
		if h.Parts[0].Class == node.ClassHostOpen {
			text += ": deleted files take space until it closes them or restarts"
		}
	case h.Name == node.HolderNone:
		text = "ask the node's administrator about the " + d.Format(a) + " that no pod or image owns"
	case strings.HasPrefix(h.Name, "/"):
		text = "ask the node's administrator about the " + d.Format(a) + " in " + name
	default:
		text = "ask the node's administrator about the " + d.Format(a) + " of " + name
	}
	return fix.Step{Device: r.Device, Bytes: a.Bytes, Inodes: a.Inodes, Text: text, Risk: fix.Ask}
}
