package episode

import (
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

const (
	// GrowthPeriod is how long before an eviction growth counts as its cause, as in the assessment.
	GrowthPeriod = time.Hour
	// unpacked is how many times its compressed size an image may take on disk, with its downloads.
	unpacked = 4
	// images is the owner of a disk's images.
	images = "images"
)

// line is the kubelet's highest threshold on a disk; 0 if it has none there.
func (q inquiry) line(s history.Sample) int64 {
	for _, t := range s.Thresholds {
		if t.By == history.ByKubelet {
			return t.Of(q.inodes)
		}
	}
	return 0
}

// threshold is the one that was met; 0 if it is unknown.
func (q inquiry) threshold() int64 {
	if q.Threshold == 0 && q.now != nil {
		return q.line(*q.now)
	}
	return q.Threshold
}

// ofDisk picks the samples of the disk that was short. No record names it, so of several it is the one with that threshold.
func (q inquiry) ofDisk(samples []history.Sample) []history.Sample {
	several := func() bool {
		return slices.ContainsFunc(samples, func(s history.Sample) bool { return s.ID != samples[0].ID })
	}
	if samples = slices.DeleteFunc(slices.Clone(samples), func(s history.Sample) bool { return q.line(s) == 0 }); several() {
		samples = slices.DeleteFunc(samples, func(s history.Sample) bool {
			return max(q.line(s)-q.Threshold, q.Threshold-q.line(s)) > q.Threshold/100
		})
	}
	if several() {
		return nil
	}
	return samples
}

// byGrowth judges by cleave's history, if that has the shortage. The last ten minutes and the last hour have to agree: a pod may
// have taken only the last of the room.
func (q inquiry) byGrowth() (out Finding, ok bool) {
	samples := slices.DeleteFunc(q.ofDisk(q.node.Past), func(s history.Sample) bool {
		return len(s.Owners) == 0 || s.At.After(q.At.Add(time.Second))
	})
	if len(samples) == 0 {
		return Finding{}, false
	}
	peak := samples[len(samples)-1]
	if q.At.Sub(peak.At) > Pause || !assessment.WasShort(peak, q.inodes) {
		return Finding{}, false
	}
	had, _ := history.Find(peak.Owners, q.Pod)
	for _, period := range []time.Duration{10 * time.Minute, GrowthPeriod} {
		first := slices.IndexFunc(samples, func(s history.Sample) bool { return q.At.Sub(s.At) <= period })
		found := q.growth(samples[first], peak)
		switch {
		case max(found.Amount, found.Other.Amount) < q.line(peak)/smallPart:
			continue
		case found.Amount >= found.Other.Amount:
			found.Role = Cause
		case found.Other.Name == assessment.Unowned && !q.allRecorded(): // that includes a pod's writes until they are measured
			if !ok {
				return Finding{}, false
			}
		case found.Amount < found.Other.Amount/smallPart && had.Of(q.inodes) < largeTimes*q.line(peak):
			found.Role = Bystander
		}
		if ok && found.Role != out.Role {
			found.Role = Undecided
		} else if ok {
			break
		}
		out, ok = found, true
	}
	return out, ok
}

// growth has that of the pod between two samples, and that of the other owner that grew most.
func (q inquiry) growth(from, to history.Sample) Finding {
	found := Finding{Role: Undecided, Ground: Grew}
	for _, owner := range to.Owners {
		before, listed := history.Find(from.Owners, owner.Name)
		if !listed {
			before = from.Unlisted
		}
		if grown := owner.Minus(before).Of(q.inodes); owner.Name == q.Pod {
			found.Amount = max(grown, 0)
		} else if grown > found.Other.Amount {
			found.Other = Owner{Name: owner.Name, Amount: grown}
		}
	}
	return found
}

// largestOther is the owner that is known to have had most, beside the pod and the images.
func (q inquiry) largestOther() (most Owner) {
	newer := map[string]bool{}
	for _, p := range q.facts.Pods {
		newer[p.Name] = p.Created.After(q.At)
	}
	consider := func(o Owner) {
		if o.Amount > most.Amount && o.Name != q.Pod && o.Name != images && !newer[o.Name] {
			most = o
		}
	}
	for _, e := range slices.Concat(q.episode.Evicted, q.later) {
		consider(Owner{Name: e.Pod, Amount: e.Used()})
	}
	if q.now != nil {
		for _, owner := range q.now.Owners {
			consider(Owner{Name: owner.Name, Amount: owner.Of(q.inodes), Now: true})
		}
	}
	return most
}

// presentUsage is what an owner has on the disk now; 0 if that is unknown.
func (q inquiry) presentUsage(owner string) int64 {
	if q.now == nil {
		return 0
	}
	amount, _ := history.Find(q.now.Owners, owner)
	return amount.Of(q.inodes)
}

// kept is what the pod's hostPaths and claims have on the disk now, as far as that is known.
func (q inquiry) kept() (sum int64) {
	namespace, _, _ := strings.Cut(q.Pod, "/")
	for _, k := range q.node.Kept {
		its := func(v Volume) bool {
			return v.Kind == HostPath && path.Clean(v.Name) == path.Clean(k.Name) || v.Kind == Claim && namespace+"/"+v.Name == k.Name
		}
		if q.now != nil && k.Disk == q.now.ID && slices.ContainsFunc(q.spec.VolumesOf(HostPath, Claim), its) {
			sum += k.Amount.Of(q.inodes)
		}
	}
	return sum
}

// freed is what has come free since the eviction, apart from images, if that may be what ended the node's last shortage.
func (q inquiry) freed() (amount int64, ok bool) {
	ended := q.episode.End == AfterEviction || q.episode.End == AfterGarbage || !q.episode.Logged && q.node.AllPods
	again := q.node.PressureSince.After(q.episode.Until.Add(Pause)) ||
		slices.ContainsFunc(q.node.Log.Shortages, func(s Shortage) bool { return s.Rule == q.Rule && s.From.After(q.episode.Until) })
	followed := slices.ContainsFunc(q.later, func(o Eviction) bool { return !q.overtaken() || o.At.Sub(q.At) > rightAfter })
	if q.now == nil || followed || !ended || again || q.lasted() || q.wentOn() {
		return 0, false
	}
	return q.availableSince(), true
}

// availableSince is how much more the disk has available than at the eviction, apart from images and newer pods. It needs q.now.
func (q inquiry) availableSince() int64 {
	amount := q.now.Available.Of(q.inodes) - q.Available
	if q.Threshold == 0 {
		amount -= q.threshold()
	}
	for _, p := range q.facts.Pods { // its replacement may be filling the disk again
		if p.Node == q.Node && p.Created.After(q.At) {
			amount += q.presentUsage(p.Name)
		}
	}
	return max(amount-q.imagesDeleted(), 0)
}

// imagesDeleted is the most that the kubelet has freed since the eviction by deleting images.
func (q inquiry) imagesDeleted() (amount int64) {
	for _, image := range q.node.Log.Images {
		if image.At.After(q.At) && !q.inodes {
			amount += unpacked * image.Bytes
		}
	}
	return amount
}

// endedSince are the other pods that the kubelet has ranked for the eviction, and that have ended or are gone.
func (q inquiry) endedSince() []string {
	return slices.DeleteFunc(slices.Clone(q.Ranked), func(name string) bool {
		runs := func(p Pod) bool { return p.Name == name && p.Node == q.Node && !p.Created.After(q.At) && !p.Ended() }
		// The kubelet also ranks a pod that it has evicted, until that has stopped.
		evicted := func(e Eviction) bool { return e.Pod == name }
		return !q.node.AllPods || slices.ContainsFunc(q.facts.Pods, runs) || slices.ContainsFunc(q.episode.Evicted, evicted)
	})
}

// freedItsOwn says that nothing speaks against taking what has come free for the pod's.
func (q inquiry) freedItsOwn() bool {
	failedPull := slices.ContainsFunc(q.node.Log.FailedPulls, func(at time.Time) bool { return at.After(q.episode.From.Add(-Pause)) })
	if !q.episode.Logged || q.Threshold == 0 || failedPull {
		return false
	}
	if q.inodes { // the pods that went after it may have had as many each
		return q.availableSince() >= q.Threshold*int64(1+len(q.episode.After(q.Eviction)))
	}
	if q.spec == nil {
		return len(q.node.Log.EmptyDirs[q.Pod]) > 0
	}
	// Of pods with one priority the kubelet evicts the largest first. If the containers alone explain its choice, nothing
	// points to the emptyDir.
	peers := slices.DeleteFunc(q.facts.Survivors(q.Eviction), func(p Pod) bool { return p.Priority != q.spec.Priority || p.RequestBytes() > 0 })
	larger := func(p Pod) bool { return q.presentUsage(p.Name) > 2*q.Used() }
	return len(q.spec.VolumesOf(EmptyDir)) > 0 && (len(peers) == 0 || slices.ContainsFunc(peers, larger))
}
