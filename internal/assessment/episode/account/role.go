package account

import (
	"fmt"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// verdict is the summary's sentence about the role of a pod in a shortage; empty if there is nothing to say.
func (t *teller) verdict() string {
	switch {
	case t.found.Ground == episode.NeverRan:
		return "It never ran, so the cause was an earlier pod or the node itself."
	case t.e.Rejected:
		return ""
	case t.found.Role == episode.Cause:
		return "It was probably the cause."
	case t.found.Role == episode.Suspect:
		return fmt.Sprintf("It may have been the cause: %d shortages in a row have come and gone with a pod of %s.", t.found.Times, t.workload())
	case t.found.Role == episode.Bystander:
		return "It was probably a bystander."
	case t.found.Ground == episode.Chosen:
		return "It was one of the causes, but something else has grown more."
	}
	return "What remains does not show whether it was the cause."
}

// ground tells on what the role rests, or what is missing for one.
func (t *teller) ground() {
	switch t.found.Ground {
	case episode.Chosen:
		t.inferred("cleave evicts only a pod that has taken much of the space.")
	case episode.Grew:
		t.growth(t.found.Growth)
	case episode.StayedShort:
		t.stayedShort(t.found.Next)
	case episode.Recurred:
		t.inferred("Each shortage, also the first, came within a minute of the start of such a pod and ended with its eviction. This one outlasted the eviction of bystanders.")
		t.noHistory()
	default:
		t.inferred("The kubelet evicts pods above their requests first, of those the ones with the lowest priority, and of those the largest. Old data counts as new data does.")
		t.noHistory()
	}
}

func (t *teller) growth(g episode.Growth) {
	t.recorded("By cleave's history, while the disk went below the threshold (from %s): %s.", t.clock(g.Last.From), t.period(g.Last))
	if t.period(g.Hour) != t.period(g.Last) {
		t.recorded("From %s, leaving out what pods request: %s.", t.clock(g.Hour.From), t.period(g.Hour))
	}
	if t.found.Role != episode.Undecided {
		return
	}
	switch {
	case g.Undated.Name != "":
		t.lost("When %s came to have %s: cleave's history begins only at %s.", ownerName(g.Undated.Name), t.amount(g.Undated.Amount), t.clock(g.Hour.From))
	case g.Last.Leads:
		t.inferred("It took the last of the free space. But of what went in the hour before it had little, or no more than it requests.")
	case g.MayHaveWritten:
		t.lost("Whose the last %s were: they were not measured in time.", t.amount(g.Unmeasured))
	case t.found.MayBeImage:
		t.inferred("Images took the last of the free space, and its own may be among them.")
	case g.MayLead:
		t.lost("Whether what grew is in its hostPaths or claims.")
	case g.Hour.Leads:
		t.inferred("It had taken much of the free space earlier, but not the last of it.")
	case g.Wrote:
		t.inferred("It was writing too, but less than half as much as what grew most.")
	default:
		t.inferred("Nothing grew by enough to be called the cause. Either the disk was near the threshold all that time, or many wrote a little each.")
	}
}

// period says by how much the pod has grown, and who else has grown most.
func (t *teller) period(p episode.Period) string {
	own := "it did not grow"
	if p.Own > 0 {
		own = "it grew by " + t.amount(p.Own)
	}
	var others []string
	for _, leader := range p.Leaders {
		if leader.Name != t.e.Pod {
			others = append(others, ownerName(leader.Name)+" grew by "+t.amount(leader.Amount))
		}
	}
	switch {
	case len(others) > 0:
		return own + "; " + list(cut(others, 3))
	case p.Leads:
		return own + ", and nothing else by half as much"
	}
	return own
}

func ownerName(name string) string {
	if name == assessment.Unowned {
		return "data outside of pods"
	}
	return name
}

func (t *teller) stayedShort(next episode.Eviction) {
	t.recorded("At the eviction of %s the disk had %s available.", next.Pod, t.amount(next.Available))
	t.inferred("So the disk stayed short without its files: %s were missing, and only %s came free.", t.amount(t.e.Missing()), t.amount(max(0, next.Available-t.e.Available)))
}

// noHistory says what would have decided the role.
func (t *teller) noHistory() {
	const lasting = "The chart's pod loses its history if it is evicted too, which priorityClassName=system-node-critical prevents."
	if len(t.node.Past) > 0 {
		t.lost("Who grew: cleave's history does not have this shortage. " + lasting)
		return
	}
	t.lost("Who grew: only the history of a running cleave has that, and none was read. The Helm chart keeps one, also with proxy=false, and the role cleave-viewer reads it. " + lasting)
}

// otherCause names what else the records point to, and reports whether that is a pod which is the cause.
func (t *teller) otherCause() (isPod bool) {
	var causes []string
	for _, owner := range t.found.Growth.Causes {
		causes = append(causes, ownerName(owner))
	}
	for _, other := range t.episode.Evicted[max(0, len(t.episode.Evicted)-listed):] {
		if other.Is(t.e) || t.found.Ground == episode.Grew {
			continue
		}
		switch t.facts.Judge(t.episode, other).Role {
		case episode.Cause:
			causes = append(causes, other.Pod)
		case episode.Suspect:
			t.inferred("The cause may have been %s. Ask about that pod too.", other.Pod)
		}
	}
	if len(causes) == 0 || t.found.Growth.MayLead {
		return false
	}
	t.inferred("The cause was probably %s.", list(cut(causes, 3)))
	if causes[0] == episode.Images {
		t.change("The scheduler does not allow for images. The node's operator can give them a larger disk, or one of their own.")
	}
	if isPod = episode.IsPod(causes[0]); isPod {
		t.change("Have the owner of %s limit what it writes, or give it a PersistentVolumeClaim.", causes[0])
	}
	return isPod
}

// omissions says what the kubelet's message has, and what it leaves out.
func (t *teller) omissions() {
	if t.e.By != history.ByKubelet {
		return
	}
	dirs := t.emptyDirs()
	switch used := t.e.Used(); {
	case used > 0 && len(dirs) > 0:
		t.inferred("The %s in the message is only its %s, some seconds earlier. That leaves out %s, which the kubelet counted when it chose this pod.", size(used), t.layersAndLogs(), volumes(dirs))
	case used > 0 && t.spec == nil:
		t.inferred("The %s in the message is only its writable layers and logs, some seconds earlier. If it had an emptyDir, that is left out, and may have been far larger.", size(used))
	case used > 0:
		t.inferred("The %s in the message is its %s, some seconds earlier. The kubelet says \"larger consumption\" of any container above its request, however little that has.", size(used), t.layersAndLogs())
	}
	for name, bytes := range t.e.UsedBytes {
		if len(t.e.UsedBytes) > 1 && bytes > t.e.Used()/2 {
			t.recorded("Of its containers, %s had most: %s.", name, size(bytes))
		}
	}
	isMeasured := t.e.Had != "" || t.found.Ground == episode.Grew || t.found.Ground == episode.StayedShort
	switch {
	case isMeasured:
		return
	case t.e.Rule == episode.NodeInodes:
		t.lost("How many files it had: the kubelet does not record that.")
	case len(dirs) > 0:
		t.lost("The size of %s: the kubelet records none, and deletes the files at an eviction.", volumes(dirs))
	}
	if lasting := t.lasting(); len(lasting) > 0 {
		t.lost("What it wrote to %s. The kubelet neither counts nor frees that, even on the node's own disk.", volumes(lasting))
	}
}

// layersAndLogs is what the figures in the kubelet's message count.
func (t *teller) layersAndLogs() string {
	if !t.spec.HasWritableLayer() {
		return "logs"
	}
	return "writable layers and logs"
}
