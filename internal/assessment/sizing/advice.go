package sizing

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// defaultLogBytes is the kubelet's default for [NodeUsage.LogBytes].
const defaultLogBytes = 5 * 10 << 20

// firstMeasured is how soon after its creation a pod has to be measured for its start to count as seen.
const firstMeasured = 30 * time.Second

// Options say how far the advice goes.
type Options struct {
	// AddLimits gives a limit to pods that have none, unless their peak is a lower bound.
	AddLimits bool
	// PatchManaged gives a patch also to a workload that has a [Source].
	PatchManaged bool
	// MinObserved is the time below which a peak is a lower bound.
	MinObserved time.Duration
	// Selector, unless nil, restricts the advice to the workloads with some labels.
	Selector labels.Selector
}

// The reasons for which a peak is only a lower bound.
const (
	Evicted      = "evicted"
	Growing      = "still grows"
	PresentUsage = "present usage"
	Brief        = "observed briefly"
	StartNotSeen = "start not seen"
	NodesMissing = "nodes missing"
)

// Resources are a pod's ephemeral storage; nil is not set.
type Resources struct {
	RequestBytes *int64 `json:"requestBytes,omitempty"`
	LimitBytes   *int64 `json:"limitBytes,omitempty"`
}

// Advice is what one workload should request.
type Advice struct {
	Namespace string `json:"namespace"`
	Kind      string `json:"kind"`
	Name      string `json:"name"`
	// Pods is how many are on nodes now, and Nodes are those on which any was measured.
	Pods  int      `json:"pods"`
	Nodes []string `json:"nodes,omitempty"`
	// Usage is nil if it is unknown.
	*Usage
	// LowerBound has the reasons for which the workload may need more than its peak.
	LowerBound []string `json:"lowerBound,omitempty"`
	// Current is what its next pod would get. Suggestion is nil if its usage is unknown.
	Current    Resources  `json:"current"`
	Suggestion *Resources `json:"suggestion,omitempty"`
	// LimitOptional says that the suggested limit would be its first, and is left out of Changes.
	LimitOptional bool `json:"limitOptional,omitempty"`
	// Critical says that the kubelet never evicts its pods, which are not worth a restart then.
	Critical bool `json:"critical,omitempty"`
	// FitsNoNode says that the suggested request is too large for every node that it may run on.
	FitsNoNode bool `json:"fitsNoNode,omitempty"`
	// RoomNotChecked says that it may run on none of the present nodes, as when its pool is scaled to zero.
	RoomNotChecked bool `json:"roomNotChecked,omitempty"`
	// Source is nil unless a tool manages it.
	Source *Source `json:"source,omitempty"`
	// PodSpec has the fields to set in its source or its manifest, if the cluster has room for them and no patch is to set them.
	PodSpec map[string]any `json:"podSpec,omitempty"`
	// Changes are in words, and empty if it needs none. Patch is the same as a strategic merge patch, or else NoPatch says
	// why there is none.
	Changes string         `json:"changes,omitempty"`
	Patch   map[string]any `json:"patch,omitempty"`
	NoPatch string         `json:"noPatch,omitempty"`
	Notes   []string       `json:"notes,omitempty"`
}

// hasValuesToSet reports whether the cluster has room for the changes, and the advice says how to make them.
func (a Advice) hasValuesToSet() bool { return a.Patch != nil || a.PodSpec != nil }

// reliesOnRequest reports whether a request is to protect the workload: an advised one, or after an eviction its present one.
func (a Advice) reliesOnRequest() bool {
	needsNoChange := a.Changes == "" && a.NoPatch == "" && !a.Critical
	return a.hasValuesToSet() || needsNoChange && slices.Contains(a.LowerBound, Evicted)
}

// planner counts the room that its earlier advice takes.
type planner struct {
	*Cluster
	Options
	logBytes  int64
	requested map[string]int64    // by node
	quotas    map[string]quotaUse // by namespace
	// lean gives all workloads the least headroom, so that the first leave room for the others.
	lean bool
}

// Advise returns the advice for each workload, first for those whose peak is farthest above their request. The patches fit
// the nodes and the quotas together.
func Advise(c *Cluster, o Options) []Advice {
	p := planner{Cluster: c, Options: o, requested: map[string]int64{}}
	for _, n := range c.Usage {
		p.logBytes = max(p.logBytes, min(n.LogBytes, most))
	}
	p.logBytes = cmp.Or(p.logBytes, defaultLogBytes)
	maps.Copy(p.requested, c.Elsewhere)
	for i := range c.Pods {
		if pod := &c.Pods[i]; Occupies(pod) {
			p.requested[pod.Spec.NodeName] += RequestOf(pod)
		}
	}
	workloads, pods, excess := c.workloads(), map[*workload]*nextPod{}, map[*workload]int64{}
	workloads = slices.DeleteFunc(workloads, func(w *workload) bool { return o.Selector != nil && !o.Selector.Matches(w.labels()) })
	for _, w := range workloads {
		if pods[w] = nextPodOf(w, c.rangesIn(w.namespace)); w.usage != nil && !pods[w].Critical() {
			excess[w] = max(0, bounded(w.usage.PeakBytes)-pods[w].request())
		}
	}
	slices.SortFunc(workloads, func(a, b *workload) int {
		return cmp.Or(cmp.Compare(excess[b], excess[a]), cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.name, b.name), cmp.Compare(a.kind, b.kind))
	})
	plan := func(p planner, lean bool) (out []Advice, patches int) {
		p.lean, p.quotas = lean, map[string]quotaUse{}
		for _, w := range workloads {
			a := p.advise(w, pods[w])
			out = append(out, a)
			if a.hasValuesToSet() {
				patches++
			}
		}
		// Only now is it known what all the patches add up to on each node.
		for i, w := range workloads {
			if out[i].reliesOnRequest() {
				out[i].Notes = append(out[i].Notes, p.overpromised(w, p.requested)...)
			}
		}
		return out, patches
	}
	ample, patches := plan(p, false)
	if lean, more := plan(p, true); more > patches {
		return lean
	}
	return ample
}

func (p *planner) advise(w *workload, pod *nextPod) Advice {
	a := Advice{
		Namespace: w.namespace, Kind: w.kind, Name: w.name, Pods: len(w.running()), Nodes: slices.Sorted(maps.Keys(w.nodes)),
		Usage: w.usage, Current: pod.resources(), Critical: pod.Critical(), Source: w.source(),
	}
	if w.usage == nil {
		if w.evicted {
			a.Notes = []string{"it was evicted, but the kubelet's message leaves out emptyDirs, and containers within their requests. Ask again while a pod of it runs"}
		}
		return a
	}
	a.LowerBound = p.lowerBound(w)
	t := target{Usage: w.usage, headroom: headroom{RequestPercent, LimitPercent}, logBytes: p.logBytes, addLimit: p.AddLimits && len(a.LowerBound) == 0}
	if slices.Contains(a.LowerBound, Evicted) {
		t.request = evictedPercent
	}
	if !p.lean {
		if ample, fits := p.propose(a, w, pod, t); fits {
			return ample
		}
	}
	t.headroom = headroom{RequestPercent, RequestPercent}
	a, _ = p.propose(a, w, pod, t)
	return a
}

func (p *planner) lowerBound(w *workload) (reasons []string) {
	u := w.usage
	observed := time.Duration(u.ObservedSeconds) * time.Second
	if w.kind == "CronJob" { // it has no pod for most of the time
		observed = u.LastSeen.Sub(u.FirstSeen)
	}
	if !u.EvictedAt.IsZero() && u.LastSeen.Sub(u.EvictedAt) <= p.MinObserved {
		reasons = append(reasons, Evicted)
	}
	if u.Growing {
		reasons = append(reasons, Growing)
	}
	if slices.ContainsFunc(w.running(), func(pod *podusage.Object) bool { return p.Usage[pod.Spec.NodeName].Present }) {
		reasons = append(reasons, PresentUsage)
	} else if len(w.nodes) > 0 && observed < p.MinObserved {
		reasons = append(reasons, Brief)
	} else if newest := w.newest(); newest != nil && u.FirstSeen.Sub(newest.CreationTimestamp.Time) > firstMeasured {
		reasons = append(reasons, StartNotSeen) // many use most while they start, which a patch makes them do
	}
	if p.Incomplete || slices.ContainsFunc(w.running(), func(pod *podusage.Object) bool { return p.Usage[pod.Spec.NodeName].Workloads == nil }) {
		reasons = append(reasons, NodesMissing)
	}
	return reasons
}

// propose completes the advice for a target, and says whether the cluster has room for that. The advice takes that room.
func (p *planner) propose(a Advice, w *workload, pod *nextPod, t target) (_ Advice, fits bool) {
	ranges, sized := p.rangesIn(w.namespace), pod.sized(t)
	sized.conform(ranges, pod)
	a.Suggestion = new(sized.resources())
	if a.LimitOptional = a.Suggestion.LimitBytes == nil; a.LimitOptional {
		a.Suggestion.LimitBytes = new(sized.firstLimit(t))
	}
	if a.Critical {
		return a, true
	}
	var spec object
	spec, a.Changes = pod.changesTo(sized)
	a.Notes = append(sized.risks(t), sized.extraNotes()...)
	nodes := p.nodesFor(w)
	if why := tooLarge(sized.request(), nodes); why != "" {
		a.FitsNoNode, a.NoPatch = true, why
		return a, false
	}
	if a.Changes == "" {
		return a, true
	}
	overQuota, quota := p.overQuota(w, sized, p.quotas[w.namespace])
	noRoom, requested, need := "", p.requested, min(sized.request(), Above(w.usage.PeakBytes, t.request))
	if len(nodes) > 0 {
		noRoom, requested = w.place(sized.request(), nodes, p.requested)
	}
	if a.NoPatch = cmp.Or(sized.refusedBy(ranges), overQuota, noRoom, p.overfills(w, need, nodes)); a.NoPatch != "" {
		return a, false
	}
	if a.NoPatch = p.unsafe(pod); a.NoPatch != "" {
		return a, true
	}
	if a.RoomNotChecked = len(nodes) == 0 && len(p.Nodes) > 0; a.RoomNotChecked {
		a.Notes = append(a.Notes, "room was not checked, because no node accepts its pods now. Its pool may be scaled to zero")
	}
	if a.NoPatch = p.unpatchable(w, a.Source); a.NoPatch == "" {
		a.Patch = w.patch(spec)
	}
	if a.Patch == nil || a.Source != nil {
		a.PodSpec = spec
	}
	if a.Patch != nil && a.Source != nil {
		a.Notes = append(a.Notes, a.Source.afterPatch())
	}
	if w.controller != nil && w.kind != "Job" {
		a.Notes = append(a.Notes, w.rolloutRisks(nodes)...)
	}
	p.requested, p.quotas[w.namespace] = requested, quota
	return a, true
}

// unsafe says why the changes may not have their effect, wherever they are made; empty if nothing speaks against them.
func (p *planner) unsafe(pod *nextPod) string {
	switch {
	case pod.altered != "":
		return "the limit of container " + termtext.Name(pod.altered) + " is from neither its template nor a LimitRange. Look for an admission webhook that sets it"
	case p.PoliciesUnknown:
		return "you may not list the LimitRanges and ResourceQuotas, which could refuse its new pods"
	}
	return ""
}

// unpatchable says why the changes have to be made elsewhere; empty if a patch makes them.
func (p *planner) unpatchable(w *workload, source *Source) string {
	isImmutable := w.kind == "Pod" || w.kind == "Job"
	mayPatchAnyway := p.PatchManaged && !isImmutable && w.controller != nil
	switch {
	case source != nil && !mayPatchAnyway:
		return source.Advice()
	case isImmutable:
		return "the storage of a " + w.kind + " can't be changed. Change its manifest, and create it again"
	case w.controller == nil:
		return "its pod template was not read. Change it in its manifest"
	}
	return ""
}

// risks are what can still evict a sized pod.
func (p *nextPod) risks(t target) (notes []string) {
	for _, c := range p.lasting() {
		limit, name := c.Limit(), termtext.Name(c.Name)
		if peak := t.Containers[c.Name]; near(peak, limit) && !p.inTemplate(c.Name) {
			notes = append(notes, fmt.Sprintf("container %s has used %s of its limit of %s, and is not in the template. Raise that where it is injected", name, termtext.Bytes(peak), limit))
		} else if amount(limit) > 0 && amount(limit) < t.logBytes {
			notes = append(notes, fmt.Sprintf("the log of container %s may grow to %s, which is above its limit of %s", name, size(t.logBytes), limit))
		}
	}
	if r := p.template.Resources; r != nil && len(r.Requests)+len(r.Limits) > 0 { // RANK-19
		notes = append(notes, "it has pod-level resources, with which kubelets up to 1.37 rank it as if it requested no ephemeral storage")
	}
	return notes
}

// extraNotes say how much of the pod's request and limit is not in its template, but comes from its devices.
func (p *nextPod) extraNotes() []string {
	request, limit := extraBytes(p.Extra)
	var parts []string
	if request > 0 {
		parts = append(parts, size(request)+" to its request")
	}
	if limit > 0 && p.Limit() != nil {
		parts = append(parts, size(limit)+" to its limit")
	}
	if len(parts) == 0 {
		return nil
	}
	return []string{"its devices (DRA) add " + strings.Join(parts, " and ") + ". The advice assumes that its next pods get the same"}
}

// rolloutRisks are what to know before a patch replaces the workload's pods.
func (w *workload) rolloutRisks(nodes []*corev1.Node) (notes []string) {
	if w.held() {
		notes = append(notes, "its rollout is paused, partitioned or OnDelete, so pods keep their old values until they are replaced")
	}
	if slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return w.runsOn(n) && slices.ContainsFunc(n.Spec.Taints, pressure) }) && w.kind != "CronJob" {
		notes = append(notes, "it runs on a node with disk pressure, which accepts no new pod. Patch it when that has ended")
	}
	if w.surges() && slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return w.runsOn(n) && 2*bounded(w.usage.PeakBytes) > allocatable(n) }) {
		notes = append(notes, "its rollout may start a new pod beside the old one, on a node too small for two peaks. If it writes before it is ready, set maxSurge to 0 first")
	}
	return notes
}

func (w *workload) runsOn(n *corev1.Node) bool {
	return slices.ContainsFunc(w.pods, func(p *podusage.Object) bool { return p.Spec.NodeName == n.Name && Occupies(p) })
}

func (p *nextPod) resources() (r Resources) {
	if request := p.request(); request > 0 {
		r.RequestBytes = &request
	}
	if limit := p.Limit(); limit != nil {
		r.LimitBytes = new(amount(limit))
	}
	return r
}

func size(bytes int64) string { return termtext.Bytes(uint64(max(0, bytes))) }
