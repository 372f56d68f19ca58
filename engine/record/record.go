// Package record is the format in which a decision is recorded, so that it can be explained and
// replayed: the options, the input, the decision, what was picked for deletion, and the outcome.
//
// A file of records has one JSON object on each line. Keys are the names of the fields here and in
// package engine. Writing and rotating files is done elsewhere; like engine, its only import from
// cleave, this package is values and functions.
package record

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
)

// Format is the version of the format that this package writes. It may have keys that a reader does not know, and
// skips. oldestFormat is read too: it has none such, and has [engine.State.Growth] for the history of usage.
const (
	Format       = 2
	oldestFormat = 1
)

// Record is one pass: the input of a decision and its results.
type Record struct {
	// Format is the version of this format, Engine that of the engine which decided
	// (engine.Version).
	Format, Engine int
	// Decider is the name of the profile that decided.
	Decider string
	// Config, State and Input are what Sync was given; State is from before the pass.
	Config engine.Config
	State  engine.State
	Input  engine.Input
	// Next and Decision are what Sync returned.
	Next     engine.State
	Decision engine.Decision
	// Steps is what was picked for each kind of reclaim that was started, in order.
	Steps []Step `json:",omitempty"`
	// After was measured after the reclaim; nil if that failed or if there was no reclaim. Verdict
	// is the conclusion from it.
	After   *engine.Summary `json:",omitempty"`
	Verdict *Verdict        `json:",omitempty"`
	// Evicted are the pods evicted by this pass.
	Evicted []Evicted `json:",omitempty"`
	// Collection says that this was no pass but a clean-up while nothing was short. Steps is then
	// what was picked; Config, State, Input except for its time, Next and Decision are empty.
	Collection *Collection `json:",omitempty"`
	// Departure says that this was no pass but the end of an eviction from an earlier one. All but
	// Input's time is empty.
	Departure *Departure `json:",omitempty"`
}

// Pass says whether the record is of a pass, in which something was decided.
func (r Record) Pass() bool { return r.Collection == nil && r.Departure == nil }

// Leaving says whether a pod of the record was still ending after an earlier eviction. It is given its grace
// period and a minute for that: without an API server, the kubelet may run an evicted pod again.
func (r Record) Leaving(uid string) bool {
	if slices.ContainsFunc(r.Evicted, func(e Evicted) bool { return e.UID == uid }) {
		return false
	}
	ending := time.Minute
	for _, p := range r.Input.Pods {
		if p.UID == uid && p.GraceSeconds != nil {
			ending += time.Duration(min(*p.GraceSeconds, 3600)) * time.Second // evictions are remembered for an hour
		}
	}
	return slices.ContainsFunc(r.State.Gone, func(d engine.Departure) bool { return d.UID == uid && r.Input.Now.Sub(d.At) <= ending })
}

// Collection is a clean-up without pressure.
type Collection struct {
	// Name says what is cleaned up, for display.
	Name string
	// Asked says that a user started it, not the timer.
	Asked bool `json:",omitempty"`
}

// Step is one kind of reclaim. At most one of the choices is set: the candidates. Items are those
// that were picked.
type Step struct {
	Kind       engine.Reclaim
	Images     *ImageChoice     `json:",omitempty"`
	Containers *ContainerChoice `json:",omitempty"`
	Logs       *LogChoice       `json:",omitempty"`
	Items      []Item           `json:",omitempty"`
	// Error is why no items were picked, unless there were none.
	Error string `json:",omitempty"`
}

// Need is how much a step is to free, in bytes; false if as much as possible.
func (s Step) Need() (bytes int64, limited bool) {
	switch {
	case s.Images != nil && s.Images.NeedBytes != garbage.Everything:
		return s.Images.NeedBytes, true
	case s.Logs != nil && s.Logs.NeedBytes != garbage.Everything:
		return s.Logs.NeedBytes, true
	default:
		return 0, false
	}
}

// Deleted is how many items of a step were deleted.
func (s Step) Deleted() (n int) {
	for _, i := range s.Items {
		if i.ActualBytes != nil {
			n++
		}
	}
	return n
}

// FreedBytes is what came free during the deletions of a step, whoever freed it.
func (s Step) FreedBytes() (bytes int64) {
	for _, i := range s.Items {
		if i.ActualBytes != nil {
			bytes += max(0, *i.ActualBytes)
		}
	}
	return bytes
}

// Enough says that a step has a need, and has freed that much.
func (s Step) Enough() bool {
	need, limited := s.Need()
	return limited && s.FreedBytes() >= need
}

// Item is one thing to delete, and the outcome.
type Item struct {
	// ID is an image's key, a container's id or a file's path.
	ID string
	// Rule is the rule by which it is deleted.
	Rule string
	// ExpectedBytes is what deleting it was expected to free, if known.
	ExpectedBytes *int64 `json:",omitempty"`
	// ActualBytes is what was freed by the filesystem's own figures; nil while it was not measured.
	// Error is why the item still exists.
	ActualBytes *int64 `json:",omitempty"`
	Error       string `json:",omitempty"`
	// Note is what else was found: which processes hold space that was not freed, or [TooSmall].
	Note string `json:",omitempty"`
	// OthersWrote says that other writers used space during the deletion, so that at least
	// ActualBytes were freed.
	OthersWrote bool `json:",omitempty"`
}

// TooSmall is the note of an item that was skipped because deleting it would have taken time and not helped.
const TooSmall = "skipped as too small to help"

// FreedBytes is what the deletion of the item has freed, 0 if it was not deleted. Where the filesystem
// gained far more than the item had, others have deleted the rest meanwhile.
func (i Item) FreedBytes() int64 {
	const slack = 1 << 20
	switch {
	case i.ActualBytes == nil:
		return 0
	case i.ExpectedBytes != nil && *i.ActualBytes-*i.ExpectedBytes > max(*i.ExpectedBytes/4, slack):
		return *i.ExpectedBytes
	}
	return max(*i.ActualBytes, 0)
}

// Verdict says whether the reclaim was enough (engine.Config.Resolved).
type Verdict struct {
	Resolved bool
	// Freed is what was freed by then and may not have been available yet; the option AwaitFreed
	// counts it.
	Freed []engine.Freed `json:",omitempty"`
	// Still are the thresholds that were not resolved.
	Still []engine.Threshold `json:",omitempty"`
}

// Evicted is one evicted pod.
type Evicted struct {
	UID string
	At  time.Time
	// ExpectedBytes is what the pod used on the filesystem under pressure, ActualBytes what was
	// freed; nil while unknown.
	ExpectedBytes, ActualBytes *int64 `json:",omitempty"`
	Error                      string `json:",omitempty"`
	// Requested says that it has taken place only if its [Departure] says so.
	Requested bool `json:",omitempty"`
	// Refusable says that a disruption budget may refuse it. It implies Requested.
	Refusable bool `json:",omitempty"`
}

// Departure is the end of an eviction: the pod has ended, or stays.
type Departure struct {
	UID, Namespace, Name string
	Cause                engine.Cause
	// Told is when the eviction was requested.
	Told time.Time
	// ExpectedBytes is what it used where space was short. ActualBytes is what it had there when
	// it ended and was removed; nil if that is not known.
	ExpectedBytes, ActualBytes *int64 `json:",omitempty"`
	// Error is why the pod stays; empty if it has ended.
	Error string `json:",omitempty"`
	// Refusable is as in [Evicted], Refused says that a budget did refuse, and LeavesData is [engine.Eviction.LeavesData].
	Refusable, Refused, LeavesData bool `json:",omitempty"`
	// Requested is as in [Evicted]. Needless says that the pod has completed, or that something else has ended it.
	Requested, Needless bool `json:",omitempty"`
}

// Evicted says that the eviction has ended the pod.
func (d Departure) Evicted() bool { return d.Error == "" && !d.Needless }

// ImageChoice is what images were picked from, to free space.
type ImageChoice struct {
	Policy garbage.ImagePolicy
	Known  garbage.Images
	// InUse are the keys of the images that containers use, or that stay for another reason; Kept
	// has these other reasons by key.
	InUse map[string]bool
	Kept  map[string]string `json:",omitempty"`
	// Layers are the layers of each image by key. If nil, reported sizes count, as in the kubelet.
	Layers map[string][]garbage.Layer `json:",omitempty"`
	// Order are the keys of the images that may be deleted for space, in order. If nil, all unused ones may, in
	// the kubelet's order.
	Order []string `json:",omitempty"`
	// NeedBytes is what has to be freed; garbage.Everything for as much as possible.
	NeedBytes int64
	// Began is when the run began.
	Began time.Time
	// ByAge says that images are deleted because of their age, and since when that has been tracked
	// (IGC-12); nil if they are deleted for space.
	ByAge *time.Time `json:",omitempty"`
}

// TooOld are the images to delete because of their age, in the order of deletion.
func (c ImageChoice) TooOld() []garbage.Image {
	if c.ByAge == nil {
		return nil
	}
	remove, _ := c.Policy.TooOld(c.Known.Unused(c.InUse), c.Began, *c.ByAge)
	return remove
}

func (c ImageChoice) plan(from []garbage.Image, needBytes int64) garbage.ImagePlan {
	if c.Layers != nil {
		return c.Policy.ForSpaceExclusive(c.Known, c.Layers, from, needBytes, c.Began)
	}
	return c.Policy.ForSpace(from, needBytes, c.Began)
}

// aged picks images by age.
func (c ImageChoice) aged() (out []Item) {
	old := c.TooOld()
	plan := c.plan(old, garbage.Everything)
	gain := map[string]int64{}
	for i, image := range plan.Remove {
		gain[image.Key()] = plan.GainBytes[i]
	}
	for _, image := range old {
		bytes := gain[image.Key()] // an image that frees nothing is deleted, too
		out = append(out, Item{ID: image.Key(), Rule: "IGC-12", ExpectedBytes: &bytes})
	}
	return out
}

// candidates are the images that may be deleted for space, in order.
func (c ImageChoice) candidates() []garbage.Image {
	unused := c.Known.Unused(c.InUse)
	if c.Order == nil {
		return unused
	}
	place := make(map[string]int, len(c.Order))
	for i, key := range c.Order {
		place[key] = i + 1
	}
	unused = slices.DeleteFunc(unused, func(image garbage.Image) bool { return place[image.Key()] == 0 })
	slices.SortFunc(unused, func(a, b garbage.Image) int { return cmp.Compare(place[a.Key()], place[b.Key()]) })
	return unused
}

// Items picks the images to delete.
func (c ImageChoice) Items() []Item {
	if c.ByAge != nil {
		return c.aged()
	}
	plan := c.plan(c.candidates(), c.NeedBytes)
	rule := "IGC-17"
	if c.NeedBytes == garbage.Everything {
		rule = "IGC-20"
	}
	if c.Layers != nil {
		rule = "GAP-25"
	}
	out := make([]Item, 0, len(plan.Remove))
	for i, image := range plan.Remove {
		out = append(out, Item{ID: image.Key(), Rule: rule, ExpectedBytes: &plan.GainBytes[i]})
	}
	return out
}

// ContainerChoice is what dead containers and sandboxes were picked from.
type ContainerChoice struct {
	Policy     garbage.ContainerPolicy
	Containers []garbage.Container
	Sandboxes  []garbage.Sandbox `json:",omitempty"`
	Pods       garbage.Pods
	Now        time.Time
	// Pressure says that reclaim asked, not the timer.
	Pressure bool
	// Bytes is what containers and sandboxes use, by id, as far as known.
	Bytes map[string]int64 `json:",omitempty"`
}

// Items picks containers, and then the sandboxes that are left without any.
func (c ContainerChoice) Items() []Item {
	var out []Item
	add := func(id, rule string) {
		item := Item{ID: id, Rule: rule}
		if bytes, ok := c.Bytes[id]; ok {
			item.ExpectedBytes = &bytes
		}
		out = append(out, item)
	}
	gone := map[string]bool{}
	for _, r := range c.Policy.Dead(c.Containers, c.Pods, c.Now, c.Pressure) {
		gone[r.Container.ID] = true
		add(r.Container.ID, r.Rule)
	}
	left := slices.DeleteFunc(slices.Clone(c.Containers), func(d garbage.Container) bool { return gone[d.ID] })
	for _, s := range garbage.Sandboxes(c.Sandboxes, left, c.Pods, c.Pressure) {
		add(s.ID, "CGC-9")
	}
	return out
}

// LogChoice is what rotated logs and logs of deleted pods were picked from.
type LogChoice struct {
	// Gone are logs of deleted pods; all of them are deleted.
	Gone []garbage.LogFile `json:",omitempty"`
	// Rotated are deleted oldest first until NeedBytes are freed.
	Rotated   []garbage.LogFile `json:",omitempty"`
	NeedBytes int64
}

// Items picks the logs to delete.
func (c LogChoice) Items() []Item {
	var out []Item
	need := c.NeedBytes
	gone := slices.SortedFunc(slices.Values(c.Gone), func(a, b garbage.LogFile) int { return cmp.Compare(a.Path, b.Path) })
	for _, f := range gone {
		out = append(out, Item{ID: f.Path, Rule: "CGC-10", ExpectedBytes: &f.Bytes})
		need -= f.Bytes
	}
	for _, f := range garbage.RotatedLogs(c.Rotated, need) {
		out = append(out, Item{ID: f.Path, Rule: "GAP-1", ExpectedBytes: &f.Bytes})
	}
	return out
}

// items are what a step picks from its choice; false if it has none.
func (s Step) items() ([]Item, bool) {
	switch {
	case s.Images != nil:
		return s.Images.Items(), true
	case s.Containers != nil:
		return s.Containers.Items(), true
	case s.Logs != nil:
		return s.Logs.Items(), true
	default:
		return nil, false
	}
}
