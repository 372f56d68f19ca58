package view

import (
	"cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

// question says what to do about what is left of a holder after the other steps.
func (s Status) question(r Disk, d fix.Disk, h node.Holder) finding.Step {
	data, name := s.dataOf(r, h), h.Label()
	covered := s.covered(h, data)
	a := fix.Amount{Bytes: int64(h.Bytes), Inodes: int64(h.Inodes)}.Minus(covered)
	hostPath, mounted := s.hostPathOf(r, h)
	prune, loses := data.Prune()
	// A pod may only watch the host's Docker.
	ofHost := data.Name == known.Docker && s.Docker != nil && (s.Docker.Root == data.Root || s.dockersImages(h.Name))
	var command, text string
	switch spec := s.PodSpecs[h.UID]; {
	case h.Name == Unmeasured:
		command = s.commandsFor(r, s.Filesystem(r.Device), h)[0]
		text = "shows the " + d.Format(a) + " that cleave has not measured yet; pods may need these files, so ask again before you delete any"
	case data == known.Outside():
		text = data.Ask
	case ofHost:
		command, text = "docker system df -v", "lists Docker's images, containers and volumes: remove those that are not needed"
	case mounted && (prune != "" || data.Name == "" && h.UID == ""):
		command, text = hostPath.Advice(data, d.Format(a))
	case h.UID != "" && prune != "":
		text = "run `" + prune + "` in " + name + ": it deletes " + loses
	case h.UID != "":
		text = "ask the owner of " + termtext.Name(cmp.Or(spec.Owner, "pod "+h.Namespace+"/"+h.Name)) + " what may go of its " + d.Format(a)
		if r.amountOf(Evictable(h)) < r.amountOf(h)/2 {
			text += ": the data stays if the pod is deleted"
		} else if spec.Stays != "" {
			text += ": " + spec.Stays
		}
	case len(s.GroupOf(h).Pods) > 0:
		text = "ask the owner of the " + name + " what may go of their " + d.Format(a)
	case h.Name == node.HolderImages && s.RuntimeLacks != "":
		text = "of the " + d.Format(a) + " of images, delete those without a container that can be pulled again"
	case h.Name == node.HolderImages && r.PullFails:
		command, text = "cleave images", "lists the "+d.Format(a)+" that stay: end the pods of an old release first, and prune its image"
	case h.Name == node.HolderImages:
		command, text = "cleave images", "lists the "+d.Format(a)+" that stay: move the pods of the largest to another node, and prune"
	case data.Name == known.Containerd && s.noRuntime():
		command, text = "ctr namespaces list", "shows whose "+d.Format(a)+" containerd keeps (moby is Docker): prune with that tool"
	case data.Ask != "" && covered.Bytes == 0 && s.GroupOf(h).Data != nil && data.Kind != "":
		text = name + " (" + data.Mark() + "): " + data.Ask
	case data.Ask != "" && covered.Bytes == 0:
		text = termtext.Name(data.Name+" in "+data.Root) + " (" + data.Mark() + "): " + data.Ask
	case len(h.Parts) > 0 && h.Parts[0].Class == node.ClassHostOpen:
		text = "have " + name + " reopen its files, or restart it: it keeps " + d.Format(a) + " of deleted files"
	default:
		what := " of " + name
		if h.Name == node.HolderNone {
			what = " without an owner"
		}
		command, text = s.commandsFor(r, s.Filesystem(r.Device), h)[0], "shows the "+d.Format(a)+what+": move or delete what you know is not needed"
		if h.Writer == "" && h.Name != node.HolderNone && h.Name != node.HolderUnknown {
			text = "shows the " + d.Format(a) + what + ": have the program that wrote them delete them"
		}
	}
	return finding.Step{Device: r.Device, Command: command, Bytes: a.Bytes, Inodes: a.Inodes, Text: text, Risk: finding.Ask}
}

// FolderOnHost is the folder or file that has much of an owner, if it may be in a hostPath; else it is empty.
func (s Status) FolderOnHost(r Disk, h node.Holder) string {
	switch g := s.GroupOf(h); {
	case g.Data != nil:
		return g.Data.Root
	case h.UID != "" && len(h.Parts) > 0 && h.Parts[0].Class == node.ClassHostPath:
		return h.Parts[0].Name
	case h.Name == node.HolderNone && r.hasMuch(h):
		return termtext.Unname(h.Largest[0].Path)
	}
	return ""
}

// hasMuch says that the largest folder or file of a holder can stand for it.
func (d Disk) hasMuch(h node.Holder) bool {
	return len(h.Largest) > 0 && d.Pick(h.Largest[0].Bytes, h.Largest[0].Inodes) >= d.amountOf(h)/4
}

// hostPathOf is the one that has much of an owner. A tool's store in its usual place is the host's: agents mount it too.
func (s Status) hostPathOf(r Disk, h node.Holder) (_ fix.HostPath, ok bool) {
	folder := s.FolderOnHost(r, h)
	usual, _ := known.Lookup(folder)
	if prune, _ := usual.Prune(); folder == "" || h.UID == "" && (prune != "" || s.Docker != nil && s.Docker.Root == folder) {
		return fix.HostPath{}, false
	}
	for _, p := range s.HostPaths {
		if fsstats.Within(folder, p.Path) {
			return p, true
		}
	}
	return fix.HostPath{}, false
}

// dataOf is what is known of the folder that has much of a holder; zero if nothing is.
func (s Status) dataOf(r Disk, h node.Holder) (data known.Data) {
	switch g := s.GroupOf(h); {
	case g.Data != nil:
		data = *g.Data
	case r.hasMuch(h):
		data, _ = known.Lookup(termtext.Unname(h.Largest[0].Path))
	case len(h.Parts) > 0:
		data, _ = known.Lookup(h.Parts[0].Path)
	}
	if p, ok := s.hostPathOf(r, h); ok && data.Name == "" { // the pod may have it in the usual place
		if inPod, ok := known.Lookup(p.At); ok && inPod.Keep && inPod.Root == p.At {
			data, data.Root = inPod, p.Path
		}
	}
	if s.dockersImages(data.Name) {
		data.Name = known.Docker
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
