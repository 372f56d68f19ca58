package kube

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// Source is a source of pods. Pods returns the last value and never blocks.
type Source interface {
	Pods() Snapshot
}

// Snapshot is the content of a source at one time.
type Snapshot struct {
	// Source is the source's readable name: "API server", "kubelet", "static pods".
	Source string
	// AsOf is the last time for which this is certain, by this machine's clock; zero before the
	// first answer.
	AsOf time.Time
	Pods []*Pod
	// Static lists namespace/name of pods that come from files, if their UIDs are unknown.
	Static []string
	// Problem says why there is nothing newer, or what was left out; empty if all is well.
	Problem string
}

// View is the combined content of all sources.
type View struct {
	// Sources are the combined sources, in the order of [Merge].
	Sources []SourceState
	byUID   map[string]Known
	static  map[string]bool // namespace/name
}

// SourceState is the state of a source.
type SourceState struct {
	Name string `json:"name"`
	// AsOf is nil before the first answer.
	AsOf *time.Time `json:"asOf,omitempty"`
	// Pods is how many pods it has.
	Pods    int    `json:"pods"`
	Problem string `json:"problem,omitempty"`
}

// Known is a pod with the age of that knowledge.
type Known struct {
	Pod *Pod
	// AsOf is when a source last confirmed it, by this machine's clock.
	AsOf time.Time
	// Source is the source that reported it.
	Source string
}

// Age is the age at a time, never less than 0. Decisions have to bound it.
func (k Known) Age(now time.Time) time.Duration { return max(0, now.Sub(k.AsOf)) }

// Merge combines snapshots into one view. If several have a pod, the newest counts, and of equally
// old ones the first; but protection from eviction counts from any source. An API object represents
// a static pod if the folder of static pods or the kubelet has one of that name.
func Merge(snapshots ...Snapshot) View {
	v := View{byUID: map[string]Known{}, static: map[string]bool{}}
	static := map[string]string{} // names of the pods that a source knows to be static, by UID
	for _, s := range snapshots {
		state := SourceState{Name: s.Source, Pods: len(s.Pods) + len(s.Static), Problem: s.Problem}
		if s.AsOf.IsZero() {
			state.Problem = cmp.Or(state.Problem, "no answer yet")
		} else {
			state.AsOf = &s.AsOf
		}
		v.Sources = append(v.Sources, state)
		if s.AsOf.IsZero() {
			continue
		}
		for _, name := range s.Static {
			v.static[name] = true
		}
		for _, p := range s.Pods {
			if p.Static {
				static[p.UID] = p.String()
			}
		}
	}
	for _, s := range snapshots {
		if s.AsOf.IsZero() {
			continue
		}
		for _, p := range s.Pods {
			if p.StandsFor != "" && (v.static[p.String()] || static[p.StandsFor] == p.String()) {
				// The runtime has the static pod's UID, which the kubelet computes from the file;
				// the mirror pod has it as its hash.
				mirror := *p
				mirror.UID, mirror.Static, mirror.Mirror = p.StandsFor, true, true
				p = &mirror
			}
			v.add(Known{Pod: p, AsOf: s.AsOf, Source: s.Source})
		}
	}
	return v
}

func (v View) add(news Known) {
	uid := news.Pod.UID
	old, ok := v.byUID[uid]
	switch {
	case !ok:
		v.byUID[uid] = news
	case old.Pod.String() != news.Pod.String():
		// A mirror for a pod of another name does not count.
		if old.Pod.Mirror || !news.Pod.Mirror && news.AsOf.After(old.AsOf) {
			v.byUID[uid] = news
		}
	case news.AsOf.After(old.AsOf):
		v.byUID[uid] = news.protectedAs(old.Pod)
	default:
		v.byUID[uid] = old.protectedAs(news.Pod)
	}
}

// protectedAs is k with the protection that another source reports for the same pod.
func (k Known) protectedAs(other *Pod) Known {
	p := *k.Pod
	p.Static, p.Mirror = p.Static || other.Static, p.Mirror || other.Mirror
	if other.Priority != nil && *other.Priority >= engine.SystemCritical {
		p.Priority = other.Priority
	}
	p.APIUID = cmp.Or(p.APIUID, other.APIUID)
	k.Pod = &p
	return k
}

// Pod returns the pod with a UID; namespace and name are those of the runtime. It is unknown if no
// source has that UID, or if a source has another name for it.
func (v View) Pod(uid, namespace, name string) (Known, bool) {
	k, ok := v.byUID[uid]
	if !ok || k.Pod.Namespace != namespace || k.Pod.Name != name {
		return Known{}, false
	}
	if v.static[k.Pod.String()] && !k.Pod.Static {
		p := *k.Pod
		p.Static = true
		k.Pod = &p
	}
	return k, true
}

// APIServerProblem says why the API server's list is missing, old or incomplete; empty if all is well.
func (v View) APIServerProblem() string {
	if at := slices.IndexFunc(v.Sources, func(s SourceState) bool { return s.Name == SourceAPIServer }); at >= 0 {
		return v.Sources[at].Problem
	}
	return "no answer yet"
}

// StaticName says whether a file creates a pod of that name on this node: then no pod of that name
// may be evicted, whatever its UID.
func (v View) StaticName(namespace, name string) bool { return v.static[namespace+"/"+name] }

// All returns the known pods, ordered by name, then UID.
func (v View) All() []Known {
	out := make([]Known, 0, len(v.byUID))
	for _, k := range v.byUID {
		if known, ok := v.Pod(k.Pod.UID, k.Pod.Namespace, k.Pod.Name); ok {
			out = append(out, known)
		}
	}
	slices.SortFunc(out, func(a, b Known) int {
		return cmp.Or(cmp.Compare(a.Pod.String(), b.Pod.String()), cmp.Compare(a.Pod.UID, b.Pod.UID))
	})
	return out
}

// problems joins the first few of many texts.
func problems(list []string) string {
	const most = 3
	if len(list) <= most {
		return strings.Join(list, "; ")
	}
	return fmt.Sprintf("%s; and %d more", strings.Join(list[:most], "; "), len(list)-most)
}
