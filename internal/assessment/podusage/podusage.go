// Package podusage compares the disk usage of pods with their requests and limits. Metrics, `cleave status` and
// `kubectl cleave pods` print its values. It is pure and builds on every system: of this module it imports only engine and
// internal/lib/termtext.
package podusage

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// NearRatio is the share of a limit above which a pod is near it. deploy/alerts.yaml has the same.
const NearRatio = 0.8

// Pod is the disk usage of a pod. A figure that is nil is unknown, or is not set in the pod's spec.
type Pod struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	UID       string `json:"uid"`
	// Usage is its ephemeral storage as the kubelet counts it.
	Usage
	// HeldBytes is what deleting the pod would free, including what the kubelet does not count.
	HeldBytes *uint64 `json:"heldBytes,omitempty"`
	// SpecKnown says that a missing request or limit is really not set.
	SpecKnown    bool    `json:"specKnown"`
	RequestBytes *uint64 `json:"requestBytes,omitempty"`
	LimitBytes   *uint64 `json:"limitBytes,omitempty"`
	// Limits are those for which the kubelet would evict it and whose usage is known, the nearest first.
	Limits []Limit `json:"limits,omitempty"`
	// EmptyDirs are those on disk.
	EmptyDirs []Volume `json:"emptyDirs,omitempty"`
	Claims    []Volume `json:"claims,omitempty"`
}

// Usage is allocated space and inodes.
type Usage struct {
	UsedBytes  *uint64 `json:"usedBytes,omitempty"`
	UsedInodes *uint64 `json:"usedInodes,omitempty"`
}

// Volume is an emptyDir or a claim.
type Volume struct {
	Name string `json:"name"`
	Usage
	// SizeBytes is an emptyDir's sizeLimit, or a claim's capacity.
	SizeBytes *uint64 `json:"sizeBytes,omitempty"`
}

// The kinds of limits.
const (
	PodLimit       = "pod"
	ContainerLimit = "container"
	EmptyDirLimit  = "emptyDir"
)

// Limit is one of a pod's limits, with what the kubelet counts towards it.
type Limit struct {
	Kind string `json:"kind"`
	// Name is the container's or the emptyDir's.
	Name       string `json:"name,omitempty"`
	UsedBytes  uint64 `json:"usedBytes"`
	LimitBytes uint64 `json:"limitBytes"`
}

// Ratio is the share of the limit that is used. The kubelet evicts the pod above 1.
func (l Limit) Ratio() float64 { return float64(l.UsedBytes) / float64(max(l.LimitBytes, 1)) }

// Kubelet is what a kubelet's enforcement of limits depends on.
type Kubelet struct {
	// Isolation is its setting localStorageCapacityIsolation.
	Isolation bool
	// ImagesApart says that images are not on its own filesystem.
	ImagesApart bool
}

// Of compares a pod's figures with its spec.
func Of(spec engine.Pod, stats engine.PodStats, k Kubelet) Pod {
	p := Pod{Namespace: spec.Namespace, Name: spec.Name, UID: spec.UID, Usage: usageOf(stats.EphemeralStorage), SpecKnown: true}
	spec.PodLevel = false // it hides the request only from the kubelet's ranking (RANK-19)
	p.RequestBytes = ifSet(new(spec.Request(engine.EphemeralStorage)))
	if limit := spec.Limit(); limit != nil { // here 0 is a limit (LSE-8)
		p.LimitBytes = new(bytesOf(*limit))
	}
	for _, v := range spec.Volumes {
		if v.Kind != engine.EmptyDirDisk {
			continue
		}
		dir := Volume{Name: v.Name, SizeBytes: ifSet(v.SizeLimit)}
		if i := slices.IndexFunc(stats.Volumes, func(s engine.VolumeStats) bool { return s.Name == v.Name }); i >= 0 {
			dir.Usage = usageOf(&stats.Volumes[i].FSStats)
		}
		p.EmptyDirs = append(p.EmptyDirs, dir)
	}
	if k.Isolation {
		p.Limits = limitsOf(engine.Config{MemoryVolumesByKernel: true}.LimitUses(engine.Detected{ImageApart: k.ImagesApart}, &spec, &stats))
	}
	return p
}

func limitsOf(uses []engine.LimitUse) (out []Limit) {
	kinds := map[engine.Cause]string{engine.PodLimit: PodLimit, engine.ContainerLimit: ContainerLimit, engine.EmptyDirLimit: EmptyDirLimit}
	for _, use := range uses {
		l := Limit{Kind: kinds[use.Cause], Name: use.Subject, UsedBytes: bytesOf(use.Used), LimitBytes: bytesOf(use.Limit)}
		// A container's limit that is also the pod's says nothing new: the pod reaches it first.
		if l.Kind != ContainerLimit || !slices.ContainsFunc(out, func(o Limit) bool { return o.Kind == PodLimit && o.LimitBytes == l.LimitBytes }) {
			out = append(out, l)
		}
	}
	slices.SortStableFunc(out, func(a, b Limit) int { return cmp.Compare(b.Ratio(), a.Ratio()) })
	return out
}

func usageOf(s *engine.FSStats) Usage {
	if s == nil {
		return Usage{}
	}
	return Usage{UsedBytes: s.UsedBytes, UsedInodes: s.InodesUsed}
}

func bytesOf(q resource.Quantity) uint64 {
	if q.CmpInt64(math.MaxInt64) > 0 { // Value would wrap
		return math.MaxInt64
	}
	return uint64(max(q.Value(), 0))
}

// ifSet converts an amount for which 0 means none.
func ifSet(q *resource.Quantity) *uint64 {
	if q == nil || q.Sign() <= 0 {
		return nil
	}
	return new(bytesOf(*q))
}

// AddClaims adds the named claims that the pod does not have yet, without figures, and sorts all by name.
func (p *Pod) AddClaims(names ...string) {
	for _, name := range names {
		if !slices.ContainsFunc(p.Claims, func(v Volume) bool { return v.Name == name }) {
			p.Claims = append(p.Claims, Volume{Name: name})
		}
	}
	slices.SortFunc(p.Claims, func(a, b Volume) int { return cmp.Compare(a.Name, b.Name) })
}

// NearLimit is a pod with the limit that it is about to reach.
type NearLimit struct {
	// Pod is namespace/name.
	Pod string `json:"pod"`
	Limit
}

// NearLimits are the pods that are near one of their limits, the nearest first.
func NearLimits(pods []Pod) (out []NearLimit) {
	for _, p := range pods {
		if len(p.Limits) > 0 && p.Limits[0].Ratio() > NearRatio {
			out = append(out, NearLimit{Pod: p.Namespace + "/" + p.Name, Limit: p.Limits[0]})
		}
	}
	slices.SortFunc(out, func(a, b NearLimit) int { return cmp.Or(cmp.Compare(b.Ratio(), a.Ratio()), cmp.Compare(a.Pod, b.Pod)) })
	return out
}

// String is the warning for people.
func (n NearLimit) String() string {
	what, fate := "its ephemeral-storage limit", "above that the kubelet evicts it"
	switch n.Kind {
	case ContainerLimit:
		what = "the ephemeral-storage limit of its container " + termtext.Name(n.Name)
	case EmptyDirLimit:
		what = "the sizeLimit of its emptyDir " + termtext.Name(n.Name)
	}
	if n.UsedBytes > n.LimitBytes {
		fate = "the kubelet will evict it"
	}
	if n.Kind == ContainerLimit { // 1.34 overlooks sidecars
		fate = "the kubelet may evict it for exceeding that"
	}
	return fmt.Sprintf("%s uses %s of %s, %s; %s", termtext.Name(n.Pod), termtext.Bytes(n.UsedBytes), termtext.Bytes(n.LimitBytes), what, fate)
}
