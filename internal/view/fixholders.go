package view

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/fix"
	"github.com/cleave-cri/cleave/internal/known"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/page"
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

// holderSteps has for each large holder the deletion of its pod, or else whom to ask. A pod with less than 5 % of the
// disk, or half of what the largest holder has, is a bystander, and is not deleted.
func (s Status) holderSteps(r Short, d fix.Disk) (out []fix.Step) {
	owners := s.Owners()
	holders := r.Rank(owners, len(owners))
	for _, h := range holders[:min(len(holders), shownHolders)] {
		step, ok := s.deletion(r, h)
		if own := r.Pick(clamp.Uint64(step.Bytes), clamp.Uint64(step.Inodes)); !ok || !d.Short || own < max(r.amountOf(holders[0])/2, r.Capacity/20) {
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
	onlyCopy := false // of the data of a claim that was never mounted
	for _, v := range s.Unmounted {
		onlyCopy = onlyCopy || v.Owner == h.Namespace+"/"+h.Name
	}
	if !ok || onlyCopy || spec.Stays != "" || s.Runtime.Error != "" || s.Prunable == nil || len(s.Prunable.Problems) > 0 {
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
	if slices.ContainsFunc(h.Parts, func(p node.HeldPart) bool {
		return p.Class == node.ClassDead && min(int64(p.Bytes), s.Prunable.Of(r.Device, "old-containers").Bytes) > step.Bytes/20
	}) {
		step.Text += "; this counts its old containers, which a prune may delete too"
	}
	return step, true
}

// question says whom to ask about what is left of a holder after the other steps.
func (s Status) question(r Short, d fix.Disk, h node.Holder) fix.Step {
	data, name := s.dataOf(r, h), HolderName(h)
	covered := s.covered(h, data)
	a := fix.Amount{Bytes: int64(h.Bytes), Inodes: int64(h.Inodes)}.Minus(covered)
	text := "ask the node's administrator about the " + d.Format(a)
	switch spec := s.PodSpecs[h.UID]; {
	case h.UID != "":
		text = "ask the owner of " + page.Name(cmp.Or(spec.Owner, "pod "+h.Namespace+"/"+h.Name)) + " about its " + d.Format(a)
		if r.amountOf(Evictable(h)) < r.amountOf(h)/2 {
			text += ": the data stays if the pod is deleted"
		} else if spec.Stays != "" {
			text += ": " + spec.Stays
		}
	case len(s.GroupOf(h).Pods) > 0:
		text = "ask the owner of the " + name + " about their " + d.Format(a)
	case h.Name == node.HolderImages && s.RuntimeLacks != "":
		text += " of images: `cleave images` shows which have no container"
	case h.Name == node.HolderImages:
		text += " of images: if they are all needed, the disk is too small"
	case s.GroupOf(h).Data != nil && covered.Bytes == 0:
		text = name + " (" + data.Mark() + "): " + data.Ask
	case data.Ask != "" && covered.Bytes == 0:
		text = data.Name + " in " + data.Root + " (" + data.Mark() + "): " + data.Ask
	case ofHost(h):
		text = "ask the owner of " + name + " about its " + d.Format(a)
		if h.Parts[0].Class == node.ClassHostOpen {
			text += ": deleted files take space until it closes them or restarts"
		}
	case h.Name == node.HolderNone && s.noRuntime():
		text = "ask the machine's administrator about the " + d.Format(a) + " without a known writer"
	case h.Name == node.HolderNone:
		text += " that no pod or image owns"
	default:
		text += " of " + name
	}
	return fix.Step{Device: r.Device, Bytes: a.Bytes, Inodes: a.Inodes, Text: text, Risk: fix.Ask}
}

// dataOf is what is known of the folder that has much of a holder; zero if nothing is.
func (s Status) dataOf(r Short, h node.Holder) (data known.Data) {
	switch g := s.GroupOf(h); {
	case g.Data != nil:
		data = *g.Data
	case len(h.Largest) > 0 && r.Pick(h.Largest[0].Bytes, h.Largest[0].Inodes) >= r.amountOf(h)/4:
		data, _ = known.Lookup(h.Largest[0].Path)
	case len(h.Parts) > 0:
		data, _ = known.Lookup(page.Name(h.Parts[0].Path))
	}
	return data
}

// covered is the garbage in a holder, which has steps of its own.
func (s Status) covered(h node.Holder, data known.Data) (sum fix.Amount) {
	var kinds []string
	switch {
	case s.Prunable == nil:
	case len(h.Parts) > 0 && h.Parts[0].Class == node.ClassDead:
		kinds = []string{"finished-pods", "old-containers"}
	case h.UID != "":
	case h.Name == node.HolderImages:
		kinds = []string{"images", "unchecked-images", "unpullable-images", "other-namespaces"}
	case h.Name == brokenPulls:
		kinds = []string{"broken-pulls"}
	case data.Root == "/var/log/journal":
		for _, j := range s.Prunable.Journals {
			if j.Device == h.Device {
				sum = sum.Plus(j.Amount)
			}
		}
	}
	for _, kind := range kinds {
		sum = sum.Plus(s.Prunable.Of(h.Device, kind).Amount)
	}
	return sum
}
