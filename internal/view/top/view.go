// Package top is `cleave top`: a node's disks on one screen, with the largest users of space, what
// would be deleted first and which pods would be evicted. View is computed from the control
// socket's answers and is pure; Terminal keeps a screen up to date.
package top

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/assessment"
	garbageplan "github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/internal/view"
)

// View is the displayed data.
type View struct {
	At      time.Time          `json:"at"`
	Version string             `json:"version"`
	Mode    string             `json:"mode"`
	Layout  fsstats.LayoutKind `json:"layout"`
	// Outcome is the outcome of the last pass, empty if cleave does not reclaim or there was none
	// yet.
	Outcome string `json:"outcome,omitempty"`
	// Verdict are the first lines of `cleave status` while a disk is short.
	Verdict []string `json:"verdict,omitempty"`
	// Reclaims says whether this cleave reclaims: otherwise there are no candidates.
	Reclaims    bool         `json:"reclaims"`
	Filesystems []Filesystem `json:"filesystems"`
	// Holders are the owners of bytes, largest first, each once for each filesystem.
	Holders []Holder `json:"holders"`
	// Next is what would be deleted first, by signal, starting with those whose threshold is met or
	// will be soonest.
	Next []Candidate `json:"next"`
	// Leaving are the UIDs of pods that are being evicted.
	Leaving []string `json:"leaving,omitempty"`
	// Problems are the reasons why figures or decisions are incomplete.
	Problems []string `json:"problems,omitempty"`

	// headline is Outcome without the threshold's value, which is raised for an early eviction.
	headline string
	// planFailed says that Next may be incomplete.
	planFailed bool
}

// Filesystem is a filesystem with its thresholds.
type Filesystem struct {
	Device     string         `json:"device"`
	Type       string         `json:"type"`
	Mountpoint string         `json:"mountpoint"`
	Roles      []fsstats.Role `json:"roles"`
	// Stuck says that it does not answer, so that all of this is its last known state.
	Stuck             bool   `json:"stuck,omitempty"`
	CapacityBytes     uint64 `json:"capacityBytes"`
	UsedBytes         uint64 `json:"usedBytes"`
	AvailableBytes    uint64 `json:"availableBytes"`
	UnattributedBytes int64  `json:"unattributedBytes"`
	// InodesTotal and InodesFree are nil if inodes are not limited.
	InodesTotal *uint64           `json:"inodesTotal,omitempty"`
	InodesFree  *uint64           `json:"inodesFree,omitempty"`
	Marks       []assessment.Mark `json:"marks,omitempty"`
	// Next are the pods that would be evicted first if it were short and nothing could be
	// reclaimed; nil if unknown.
	Next *view.NextPods `json:"next,omitempty"`
}

// Holder is an owner of bytes on a filesystem.
type Holder struct {
	// Kind is "pod", another kind of owner as in `cleave status` and /v1/usage, or "not
	// attributed".
	Kind string `json:"kind"`
	// Name is namespace/name of a pod, otherwise the ID of the owner; empty if there is only one of
	// its kind.
	Name   string `json:"name,omitempty"`
	Device string `json:"device"`
	Bytes  uint64 `json:"bytes"`
	// AtLeast says that it is a lower bound: a part has no figure yet, or an incomplete one.
	AtLeast bool `json:"atLeast,omitempty"`
	// Unmeasured says that what is not attributed includes owners that have no figure yet.
	Unmeasured bool `json:"unmeasured,omitempty"`
}

// Candidate is something that would be deleted if a signal's threshold were met.
type Candidate struct {
	// Signals are the signals for which it would be deleted.
	Signals []engine.Signal `json:"signals"`
	Kind    engine.Reclaim  `json:"kind"`
	ID      string          `json:"id"`
	// Name is the image's or container's, empty if it is not known.
	Name string `json:"name,omitempty"`
	Rule string `json:"rule"`
	// ExpectedBytes is what comes free, nil while unknown.
	ExpectedBytes *int64 `json:"expectedBytes,omitempty"`
}

// notAttributed is the kind of usage without a known owner.
const notAttributed = "not attributed"

// Node is what a view needs of the node, all of the same moment.
type Node struct {
	Status  view.Status `json:"status"`
	Holders []Holder    `json:"holders"`
}

// NodeOf adds to a status the holders of the node state that it was made of.
func NodeOf(s view.Status, p *node.State) Node { return Node{Status: s, Holders: holders(p)} }

// New makes a view from the control socket's answers.
func New(n Node, plan view.Plan, now time.Time) View {
	s := n.Status
	v := View{At: now, Version: s.Version, Mode: s.Mode, Layout: s.Layout, Reclaims: s.Reclaim != nil, Problems: s.Problems(now)}
	if len(s.Short) > 0 || len(s.HeldBack()) > 0 || s.Direct != nil && len(s.Direct.Growing) > 0 {
		v.Verdict = s.WithPlan(plan, nil).Verdict(now)
	}
	if r := s.Reclaim; r != nil {
		v.Leaving = r.Leaving
		if r.LookedAt != nil {
			v.Outcome = strings.TrimSuffix(string(r.Outcome)+", "+r.Threshold, ", ")
			v.headline = strings.TrimSuffix(string(r.Outcome)+", "+string(r.Signal), ", ")
		}
	}
	for _, f := range s.Filesystems {
		v.Filesystems = append(v.Filesystems, Filesystem{
			Device: f.Device.String(), Type: f.Type, Mountpoint: f.Mountpoint, Roles: f.Roles,
			Stuck:         f.Stuck,
			CapacityBytes: f.CapacityBytes, UsedBytes: f.UsedBytes, AvailableBytes: f.AvailableBytes, UnattributedBytes: f.UnattributedBytes,
			InodesTotal: f.InodesTotal, InodesFree: f.InodesFree, Marks: s.Marks(f), Next: s.NextPods(f),
		})
	}
	v.Holders = n.Holders
	v.Next = candidates(plan, v.Filesystems)
	for _, p := range plan {
		if p.Problem != "" {
			v.planFailed = true
			v.Problems = append(v.Problems, fmt.Sprintf("no plan for %s: %s", p.Signal, p.Problem))
		}
	}
	return v
}

// holders lists the owners of bytes. A pod includes its containers' layers and the deleted files
// that they have open.
func holders(p *node.State) []Holder {
	running := map[string]bool{} // by UID
	for _, pod := range p.Pods {
		running[pod.UID] = true
	}
	totals := node.Group(p.Ledger, func(e *node.Entry) (Holder, bool) {
		h := Holder{Kind: string(e.Key.Kind), Name: e.Key.ID, Device: e.Device.String()}
		switch {
		case running[e.Owner.UID]:
			h.Kind, h.Name = "pod", e.Owner.Namespace+"/"+e.Owner.Name
		case e.Key.Kind == owners.Pod:
			h.Kind = "pod that is gone"
		}
		return h, true
	})
	out := []Holder{}
	for h, t := range totals {
		h.Bytes, h.AtLeast = t.Bytes, t.AtLeast()
		out = append(out, h)
	}
	for device, a := range p.Accounts {
		rest := a.UnattributedBytes
		for _, k := range a.Known { // these have lines of their own
			rest -= clamp.Int64(k.Bytes)
		}
		out = append(out, Holder{Kind: notAttributed, Device: device.String(), Bytes: clamp.Uint64(rest), Unmeasured: a.Unmeasured > 0})
	}
	out = slices.DeleteFunc(out, func(h Holder) bool { return h.Bytes == 0 })
	slices.SortFunc(out, func(a, b Holder) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Device, b.Device))
	})
	return out
}

// candidates merges a plan into one list: each item once, starting with those for the signal that
// is closest to its threshold.
func candidates(plan view.Plan, filesystems []Filesystem) []Candidate {
	out := []Candidate{}
	// urgency is 0 for a met threshold, otherwise the seconds until it will be met; thresholds that
	// won't be met come last.
	urgency := func(signal engine.Signal) float64 {
		least := math.Inf(1)
		for _, f := range filesystems {
			for _, m := range f.Marks {
				switch {
				case m.Signal != signal:
				case m.Met:
					least = 0
				case m.InSeconds != nil:
					least = min(least, *m.InSeconds)
				}
			}
		}
		return least
	}
	plan = slices.Clone(plan)
	slices.SortStableFunc(plan, func(a, b garbageplan.Planned) int { return cmp.Compare(urgency(a.Signal), urgency(b.Signal)) })
	type thing struct {
		kind engine.Reclaim
		id   string
	}
	at := map[thing]int{}
	for _, p := range plan {
		for _, step := range p.Steps {
			for _, item := range step.Items {
				key := thing{step.Kind, item.ID}
				if i, there := at[key]; there {
					if !slices.Contains(out[i].Signals, p.Signal) {
						out[i].Signals = append(out[i].Signals, p.Signal)
					}
					continue
				}
				at[key] = len(out)
				out = append(out, Candidate{Signals: []engine.Signal{p.Signal}, Kind: step.Kind, ID: item.ID, Name: p.Names[item.ID], Rule: item.Rule, ExpectedBytes: item.ExpectedBytes})
			}
		}
	}
	return out
}

// planEvery is how often the plan is requested: making it costs more than the figures.
const planEvery = 10 * time.Second

// Source asks for views.
type Source struct {
	Peer api.Peer

	plan                         view.Plan
	planAt, surveyAt, failuresAt time.Time
	// problem is the error of the last plan.
	problem error
}

// Fetch asks for a view.
func (s *Source) Fetch(ctx context.Context) (View, error) {
	if time.Since(s.failuresAt) >= planEvery {
		asking, cancel := context.WithTimeout(ctx, time.Second) // a later view has the result of a slow search
		ask.ReadFailures(asking, s.Peer)
		s.failuresAt = time.Now()
		cancel()
	}
	var n Node
	err := s.Peer.Ask(ctx, "ask for the status", http.MethodGet, api.TopPath, nil, &n)
	older := errors.Is(err, api.ErrNoRoute)
	if older {
		n.Status, err = ask.FetchStatus(ctx, s.Peer)
	}
	if err != nil {
		return View{}, err
	}
	if n.Status.Prunable == nil && len(n.Status.Short) > 0 && time.Since(s.surveyAt) >= planEvery {
		asking, cancel := context.WithTimeout(ctx, time.Second) // a later view has the result of a slow one
		n.Status, s.surveyAt = ask.Surveyed(asking, s.Peer, n.Status), time.Now()
		cancel()
	}
	if n.Status = ask.WithFixFor(s.Peer, n.Status); n.Status.Reclaim == nil {
		s.plan, s.problem = nil, nil
	} else if time.Since(s.planAt) >= planEvery {
		s.plan, s.problem = ask.FetchPlan(ctx, s.Peer)
		s.planAt = time.Now()
	}
	v := New(n, s.plan, time.Now())
	if older {
		v.Problems = append(v.Problems, "the running cleave is older than this program, so no pods are listed: `cleave handover` replaces it")
	}
	if s.problem != nil {
		v.planFailed = true
		v.Problems = append(v.Problems, s.problem.Error())
		if v.Verdict != nil {
			v.Verdict = n.Status.WithPlan(nil, s.problem).Verdict(v.At)
		}
	}
	return v, nil
}
