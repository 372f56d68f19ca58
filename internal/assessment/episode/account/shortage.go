package account

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// shortage tells of an eviction or a rejection for a node's disk.
func (t *teller) shortage() {
	if t.e.Threshold > 0 {
		available := t.amount(t.e.Available)
		if available == t.amount(t.e.Threshold) && t.e.Available < t.e.Threshold {
			available = "just under " + available
		}
		t.recorded("The disk had %s available, and the kubelet evicts below %s.", available, t.amount(t.e.Threshold))
	}
	t.order()
	t.ending()
	if t.e.Rejected {
		t.rejection()
	} else {
		t.omissions()
		t.role()
		t.advice()
	}
	if t.found.Role == episode.Cause {
		return
	}
	for _, o := range t.episode.Evicted[max(0, len(t.episode.Evicted)-listed):] {
		switch other := t.facts.Judge(t.episode, o); {
		case o.Is(t.e):
		case other.Role == episode.Cause:
			t.inferred("The cause was probably %s.", o.Pod)
			if other.Lasting {
				t.change("Have the owner of %s clean up its volumes on the node.", o.Pod)
			} else {
				t.change("Have the owner of %s set a limit, or use a PersistentVolumeClaim.", o.Pod)
			}
			return
		case other.Role == episode.Suspect:
			t.inferred("The cause may have been %s. Ask about that pod too.", o.Pod)
		}
	}
	if t.e.Rejected && len(t.episode.Evicted) > 0 {
		t.change("Ask about %s, which was evicted in this shortage.", t.episode.Evicted[len(t.episode.Evicted)-1].Pod)
	}
	if !t.node.Gone {
		t.change("To see what else fills the disk of %s, run `cleave status` on the node. That needs root.", t.e.Node)
	}
}

// lasting are the pod's volumes that outlast it, and may be on the node's disk.
func (t *teller) lasting() []episode.Volume { return t.spec.VolumesOf(episode.HostPath, episode.Claim) }

// listed is how many evictions of an episode are named.
const listed = 8

// order says who else went.
func (t *teller) order() {
	var names []string
	for i, e := range t.episode.Evicted {
		t.out.Order = append(t.out.Order, e.Pod)
		if i < listed-2 || i >= len(t.episode.Evicted)-2 || e.Is(t.e) {
			names = append(names, fmt.Sprintf("%d. %s (%s)", i+1, e.Pod, t.clock(e.At)))
		}
	}
	switch {
	case len(names) > 1 || len(names) == 1 && t.e.Rejected:
		t.recorded("Evicted in this shortage: %s.", strings.Join(names, ", "))
	case t.episode.Logged && !t.e.Rejected:
		t.recorded("The kubelet evicted no other pod in this shortage.")
	}
	if others := slices.DeleteFunc(slices.Clone(t.episode.Rejected), t.e.Is); len(others) > 0 {
		t.recorded("The node rejected %s.", Pods(others, 3))
	}
}

// ending says when and after what the shortage was over.
func (t *teller) ending() {
	p := t.episode
	if p.Logged {
		t.recorded("The kubelet worked on the shortage from %s to %s.", t.clock(p.From), t.clock(p.Until))
	}
	if since := t.node.PressureSince; !since.IsZero() {
		t.recorded("The node has had DiskPressure since %s. By default that lasts five minutes longer than a shortage.", t.clock(since))
	} else if until := t.node.PressureUntil; until.After(t.e.At) {
		t.recorded("The node last had DiskPressure at %s.", t.clock(until))
	}
	if how := Ending(p); how != "" {
		t.inferred("The shortage ended %s.", how)
	} else if p.Logged {
		t.inferred("The shortage may not be over.")
	} else if n := len(p.Evicted); n > 0 && t.e.By == history.ByKubelet {
		if left := t.facts.Survivors(p.Evicted[n-1]); len(left) > 0 {
			t.inferred("The kubelet has not evicted %s on the same node. So it has stopped after %s, or after a pod that is not visible here.", left[0].Name, p.Evicted[n-1].Pod)
		}
	}
}

func (t *teller) rejection() {
	if t.found.Ground == episode.NeverRan {
		t.inferred("It never started, so it wrote nothing. A node with DiskPressure admits only critical pods.")
	} else {
		t.inferred("A node with DiskPressure admits only critical pods. A kubelet that restarts then also rejects those that were running.")
	}
	t.change("If %s sets nodeName or tolerates node.kubernetes.io/disk-pressure, remove that, and the scheduler avoids such nodes. A DaemonSet's pods have to wait.", t.template())
}

// emptyDirs are those of the spec, or else those that the journal names.
func (t *teller) emptyDirs() (out []episode.Volume) {
	if t.spec != nil {
		return t.spec.VolumesOf(episode.EmptyDir)
	}
	for _, name := range t.node.Log.EmptyDirs[t.e.Pod] {
		out = append(out, episode.Volume{Kind: episode.EmptyDir, Name: name})
	}
	return out
}

// omissions says what the kubelet's message leaves out.
func (t *teller) omissions() {
	if t.e.By != history.ByKubelet {
		return
	}
	dirs, unmeasured := t.emptyDirs(), t.e.Had == ""
	switch used := t.e.Used(); {
	case used > 0 && len(dirs) > 0:
		t.inferred("The %s in the message is only its writable layers and logs. That leaves out %s, which the kubelet counted when it chose this pod.", size(used), volumes(dirs))
	case used > 0 && t.spec == nil:
		t.inferred("The %s in the message is only its writable layers and logs. If it had an emptyDir, that is left out, and may have been far larger.", size(used))
	case used > 0:
		t.inferred("The %s in the message is its writable layers and logs, some seconds earlier. The kubelet says \"larger consumption\" of any container above its request, however little that has.", size(used))
	}
	for name, bytes := range t.e.UsedBytes {
		if len(t.e.UsedBytes) > 1 && bytes > t.e.Used()/2 {
			t.recorded("Of its containers, %s had most: %s.", name, size(bytes))
		}
	}
	if t.e.Rule == episode.NodeInodes && unmeasured {
		t.lost("How many files it had: the kubelet does not record that.")
	} else if len(dirs) > 0 && unmeasured {
		t.lost("The size of %s: the kubelet records none, and deletes the files at an eviction.", volumes(dirs))
	}
	if others := t.lasting(); len(others) > 0 {
		t.lost("What it wrote to %s. The kubelet neither counts nor frees that, even on the node's own disk.", volumes(others))
	}
}

// role gives the ground of the finding.
func (t *teller) role() {
	f := t.found
	switch amount := t.amount(f.Amount); f.Ground {
	case episode.Chosen:
		t.inferred("cleave evicts only a pod that has taken the room.")
	case episode.Grew:
		if t.recorded("By cleave's history it grew by %s before the eviction.", amount); f.Other.Name != "" {
			t.recorded("Of all else, %s grew most, by %s.", owner(f.Other.Name), t.amount(f.Other.Amount))
		}
		return
	case episode.Held:
		if f.Amount == 0 {
			t.inferred("Its containers were within their requests, and it has no emptyDir on disk.")
		} else {
			t.inferred("It had %s, which %s.", amount, t.weight())
		}
	case episode.Freed:
		if len(f.Ended) > 0 {
			t.inferred("About %s has come free since, but that may have been the data of %s, which ended meanwhile.", amount, list(cut(f.Ended, 3)))
		} else {
			t.inferred("About %s has come free since. If nothing else was deleted or written meanwhile, it had that much, which %s.", amount, t.weight())
		}
		if f.Role == episode.Suspect && t.e.Rule == episode.NodeInodes && len(t.episode.After(t.e)) > 0 {
			t.inferred("The kubelet ranked it above the pods that went next, so it probably had more files. Those pods may have gone only because deleting its files took time.")
		}
	case episode.FreedLittle:
		t.inferred("The disk stayed short after its eviction, so that freed little, or something else went on writing.")
	case episode.Uncounted:
		t.inferred("It had little that the kubelet counts, but it may have filled the disk through a volume that is a folder on the node.")
	case episode.StillThere:
		t.recorded("Its %s has %s on that disk now, which its eviction has not freed.", volumes(t.lasting()), amount)
	case episode.NoFigures:
		t.inferred("The kubelet evicts pods above their requests first, of those the ones with the lowest priority, and of those the largest. That is often the cause, but need not be.")
	}
	if f.Images > 0 {
		t.inferred("Images had up to %s, and a pull may have taken the room.", t.amount(f.Images))
	}
	switch {
	case f.Role == episode.Cause || f.Other.Amount <= max(f.Amount, t.e.Threshold):
	case f.Other.Now:
		t.recorded("The largest user of that disk now, apart from images, is %s, with %s.", owner(f.Other.Name), t.amount(f.Other.Amount))
	default:
		t.recorded("The containers of %s had %s.", f.Other.Name, t.amount(f.Other.Amount))
	}
}

// weight says what the finding's amount means.
func (t *teller) weight() string {
	switch {
	case t.found.Role == episode.Cause:
		return "is a large part of the disk, and over twice what any other pod or service had"
	case t.found.Role == episode.Suspect:
		return "is a large part of the disk"
	case t.found.Role == episode.Undecided:
		return "matters, but does not show that this pod is what grew"
	case t.spec != nil && t.spec.RequestBytes() > t.found.Amount/2 && t.e.Rule == episode.NodeSpace:
		return "is about what it requests, or less"
	}
	return "is too little to have filled the disk"
}

func owner(name string) string {
	if name == assessment.Unowned {
		return "data outside of pods"
	}
	return name
}

// withinRequests says that the message names no container above its request, and that there was nothing else to count.
func (t *teller) withinRequests() bool {
	namesNone := t.e.By == history.ByKubelet && t.e.Threshold > 0 && t.e.Used() == 0
	if !namesNone || !t.own {
		return false
	}
	return t.spec.RequestBytes() > 0 && t.spec.MessageShowsExcess() && len(t.emptyDirs()) == 0
}

// advice says what to change about an evicted pod.
func (t *teller) advice() {
	namespace, _, _ := strings.Cut(t.e.Pod, "/")
	if t.found.Lasting {
		t.change("Have it clean up there, or give it a volume with a disk of its own, in %s: no request or limit covers a folder of the node.", t.template())
		return
	}
	if t.e.Rule == episode.NodeInodes {
		if t.found.Role != episode.Bystander {
			t.change("If it makes many small files, have it delete them, or keep them in a PersistentVolumeClaim with a filesystem of its own. No request or limit covers inodes.")
		}
		if t.found.Role != episode.Cause {
			t.change("To have it evicted later than others, give it a higher priorityClassName in %s.", t.template())
		}
		return
	}
	switch {
	case t.withinRequests():
		t.change("A higher request would not help: its containers were within theirs, so the node has promised more than its disk had. Its operator can reserve what images and the host take, with the kubelet's systemReserved; `cleave allocatable` shows the present values.")
		if t.found.Role == episode.Bystander {
			t.change("To have it evicted later than others, give it a higher priorityClassName in %s.", t.template())
		}
	case t.found.Ground == episode.Held && (t.found.Role == episode.Cause || t.found.Role == episode.Suspect):
		t.change("If it needs that room, set resources.requests.ephemeral-storage in %s, so that the scheduler allows for it. It was stopped at %s, and may need more.", t.template(), size(t.found.Amount))
	default:
		t.change("Set resources.requests.ephemeral-storage above what it uses, in %s: pods within their requests are evicted last. If you may read the nodes' figures, `kubectl cleave requests -n %s` suggests a value.", t.template(), namespace)
	}
	if t.found.Role == episode.Bystander {
		return
	}
	if t.found.Ground == episode.Uncounted {
		t.change("Check what it keeps in its volumes on the node, and have it clean up there: no limit covers them.")
	} else if dirs := t.emptyDirs(); len(dirs) > 0 && t.found.Ground != episode.Held {
		t.change("Replace %s by a PersistentVolumeClaim, or set a sizeLimit there. A limit still ends this pod, but before it harms others.", volumes(dirs))
	} else {
		t.change("Mount a PersistentVolumeClaim where it writes, or set resources.limits.ephemeral-storage. A limit still ends this pod, but before it harms others.")
	}
}
