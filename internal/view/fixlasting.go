package view

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

// lastingSteps say what keeps a disk from filling again: mostly that concerns the owner that WHO names first.
func (s Status) lastingSteps(r Disk) (steps []finding.Step) {
	add := func(command, text string) {
		if text != "" {
			steps = append(steps, fix.Lasting(r.Device, command, text))
		}
	}
	named := s.Named(r)
	images := slices.IndexFunc(named, func(h node.Holder) bool { return h.UID == "" && h.Name == node.HolderImages })
	store := s.Machine.ForStore(s.forRemedies(r))
	// A writable layer may be only a copy of its image, or be in the wrong place.
	if len(named) > 0 && images != 0 && (len(store) == 0 || !mostlyLayers(named[0])) {
		add("", s.remedy(r, named[0]))
	}
	if logs := s.dockerLogs(r); len(logs) > 0 {
		add("", "recreate the container "+termtext.Name(logs[0].Container)+" with `--log-opt max-size=10m`, or set log-opts in /etc/docker/daemon.json first")
	}
	switch idle := s.idleFor(r); {
	case len(store) > 0 && (idle == nil || !s.forRemedies(r).InMemory()):
		steps = append(steps, store...)
	case idle != nil && (images == 0 || r.PullFails || images > 0 && r.amountOf(named[images]) > r.Capacity/5):
		add(idle.forImages(r))
	case images == 0 && s.unusedImages(r) > r.amountOf(named[0])/2:
		add("", "have the kubelet delete images sooner, with imageMaximumGCAge or imageGCHighThresholdPercent"+restartLater)
	case images == 0 || r.PullFails:
		steps = append(steps, s.Machine.LargerDisk(r.Device))
		if kept := s.Filesystem(r.Device).BytesOf(node.ClassContent); !r.Inodes && kept > int64(r.Capacity/10) {
			add("", "or set containerd's discard_unpacked_layers, so that new images do not keep their downloads, now "+signedBytes(kept))
		}
	}
	return steps
}

// mostlyLayers reports whether the largest part of a holder is the layer of a container.
func mostlyLayers(h node.Holder) bool {
	return len(h.Parts) > 0 && (h.Parts[0].Class == node.ClassContainers || h.Parts[0].Class == node.ClassDead)
}

// restartLater follows a setting of the kubelet, which rejects its pods if it restarts on a short disk.
const restartLater = "; restart it only once the disk has room"

// remedy is the lasting one for a holder other than the images; empty if none is known.
func (s Status) remedy(r Disk, h node.Holder) string {
	elsewhere := "a disk of its own"
	if idle := s.idleFor(r); idle != nil {
		elsewhere = termtext.Name(cmp.Or(idle.Mountpoint, idle.Source))
	}
	data := s.dataOf(r, h)
	hostPath, mounted := s.hostPathOf(r, h)
	switch prune, _ := data.Prune(); {
	case data == known.Outside(), data.Name != "" && !data.Keep, h.Name == brokenPulls, h.Name == Unmeasured:
		return ""
	case mounted && (data.Name == "" || prune != ""):
		return "give " + termtext.Name(hostPath.Owner) + " a claim in place of " + termtext.Name(hostPath.Path) + ", or put that on " + elsewhere + ": no limit covers a hostPath"
	case len(h.Parts) > 0 && (h.UID != "" || len(s.GroupOf(h).Pods) > 0):
		return s.podRemedy(r, h, elsewhere)
	case data.Name == known.Docker, data.Name == known.BuildKit:
		return "prune " + data.Name + " on a schedule, or put " + termtext.Name(data.Root) + " on " + elsewhere
	case h.Writer != "" && len(h.Largest) > 0 && strings.Contains(h.Largest[0].Path, ".log"):
		return "rotate the logs of " + h.Label() + " by size, as with logrotate's maxsize"
	case h.Name == node.HolderNone:
		return "if the files without an owner are needed, enlarge the disk, or put them on " + elsewhere
	}
	return "enlarge the disk, or put " + termtext.Name(cmp.Or(data.Root, "the files of "+h.Name)) + " on " + elsewhere
}

func (s Status) podRemedy(r Disk, h node.Holder, elsewhere string) string {
	part := slices.MaxFunc(h.Parts, func(a, b node.HeldPart) int { return cmp.Compare(r.Pick(a.Bytes, a.Inodes), r.Pick(b.Bytes, b.Inodes)) })
	spec, who := s.PodSpecs[h.UID], "the "+h.Label()
	if h.UID != "" {
		who = cmp.Or(termtext.Name(spec.Owner), h.Label())
	}
	claim := "give " + who + " a claim for these files: "
	switch {
	case part.Class == node.ClassLogs:
		return "have " + who + " log less, or lower the kubelet's containerLogMaxSize and containerLogMaxFiles" + restartLater
	case part.Class == node.ClassOpen:
		return "have " + who + " close the files that it deletes: no limit covers them"
	case part.Class == node.ClassLocal:
		return "enlarge the disk, or put the volume on " + elsewhere + ": a claim's size does not limit a folder"
	case part.Class == node.ClassDead:
		return "have " + who + " write to an emptyDir with a sizeLimit, and set ttlSecondsAfterFinished on Jobs"
	case part.Class == node.ClassHostPath, part.Class == node.ClassImageVolumes:
		return claim + "no limit covers them"
	case r.Inodes:
		return claim + "no limit covers inodes"
	case spec.Critical:
		return claim + "limits are not enforced on a static or critical pod"
	case part.Class == node.ClassVolumes:
		return "give " + who + " a claim in place of its " + strings.TrimSpace("volume "+termtext.Name(part.Name)) + ", or a sizeLimit, above which the pod is evicted"
	}
	return "give " + who + " a claim for these files, or a limit of ephemeral-storage, above which the pod is evicted"
}
