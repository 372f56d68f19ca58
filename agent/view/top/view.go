// Package top is `cleave top`: a node's disks on one screen, with the largest users of space, what
// would be deleted first and which pods would be evicted. View is computed from the control
// socket's answers and is pure; Terminal keeps a screen up to date. Only cmd may import it.
package top

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/agent/evict"
	"github.com/cleave-cri/cleave/agent/observe"
	"github.com/cleave-cri/cleave/agent/observe/owners"
	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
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
	// Reclaims says whether this cleave reclaims: otherwise the marks are the kubelet's, and there
	// are no candidates.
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
	InodesTotal *uint64 `json:"inodesTotal,omitempty"`
	InodesFree  *uint64 `json:"inodesFree,omitempty"`
	Marks       []Mark  `json:"marks,omitempty"`
	// Next are the pods that would be evicted first if it were short and nothing could be
	// reclaimed; nil if unknown.
	Next *evict.NextPods `json:"next,omitempty"`
}

// Mark is a threshold on a filesystem.
type Mark = view.Mark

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

// New makes a view from the control socket's answers.
func New(s view.Status, u observe.Usage, plan evict.Plan, now time.Time) View {
	v := View{At: now, Version: s.Version, Mode: s.Mode, Layout: s.Layout, Reclaims: s.Reclaim != nil, Problems: s.Problems(now)}
	var coming []engine.Coming
	var thresholds []string
	if k := s.Kubelet; k != nil && k.PID != 0 {
		thresholds = k.Thresholds
	}
	if len(s.Short) > 0 {
		v.Verdict = s.WithPlan(plan, nil).Verdict(now)
	}
	if r := s.Reclaim; r != nil {
		coming, thresholds, v.Leaving = r.Coming, r.Thresholds, r.Leaving
		if r.LookedAt != nil {
			v.Outcome = strings.TrimSuffix(string(r.Outcome)+", "+r.Threshold, ", ")
		}
	}
	for _, f := range s.Filesystems {
		shown := filesystem(f, s.Stuck, thresholds, coming)
		shown.Next = s.NextPods(f)
		v.Filesystems = append(v.Filesystems, shown)
	}
	v.Holders = holders(s, u)
	v.Next = candidates(plan, v.Filesystems)
	for _, p := range plan {
		if p.Problem != "" {
			v.Problems = append(v.Problems, fmt.Sprintf("no plan for %s: %s", p.Signal, p.Problem))
		}
	}
	return v
}

func filesystem(f view.FilesystemStatus, stuck []view.StuckRole, thresholds []string, coming []engine.Coming) Filesystem {
	out := Filesystem{
		Device: f.Device.String(), Type: f.Type, Mountpoint: f.Mountpoint, Roles: f.Roles,
		CapacityBytes: f.CapacityBytes, UsedBytes: f.UsedBytes, AvailableBytes: f.AvailableBytes, UnattributedBytes: f.UnattributedBytes,
		InodesTotal: f.InodesTotal, InodesFree: f.InodesFree,
	}
	out.Stuck = slices.ContainsFunc(stuck, func(s view.StuckRole) bool { return slices.Contains(f.Roles, s.Role) })
	out.Marks = view.Marks(f, thresholds, coming)
	return out
}

// holders lists the owners of bytes. A pod includes its containers' layers and the deleted files
// that they have open.
func holders(s view.Status, u observe.Usage) []Holder {
	out := []Holder{}
	known := map[string]bool{} // UIDs
	for _, p := range s.Pods {
		known[p.UID] = true
		for _, on := range p.HeldOn {
			out = append(out, Holder{Kind: "pod", Name: p.Namespace + "/" + p.Name, Device: on.Device, Bytes: on.Bytes, AtLeast: p.Unknown > 0})
		}
	}
	for _, o := range u.Owners {
		kind := o.Kind
		switch kind {
		case string(owners.Container), string(owners.Sandbox):
			continue // counted with their pod
		case string(owners.Pod):
			if known[o.ID] {
				continue
			}
			kind = "pod that is gone"
		}
		on := map[string]*Holder{}
		var devices []string
		whole := true
		for _, p := range o.Parts {
			if p.Figure == nil {
				whole = whole && p.Gone
				continue
			}
			if on[p.Device] == nil {
				on[p.Device] = &Holder{Kind: kind, Name: o.ID, Device: p.Device}
				devices = append(devices, p.Device)
			}
			on[p.Device].Bytes += positive(p.Figure.Bytes)
			on[p.Device].AtLeast = on[p.Device].AtLeast || p.Figure.Partial
		}
		for _, device := range devices {
			h := *on[device]
			h.AtLeast = h.AtLeast || !whole
			out = append(out, h)
		}
	}
	for _, f := range s.Filesystems {
		rest := f.UnattributedBytes
		for _, k := range f.Known { // these have lines of their own
			rest -= clamped(k.Bytes)
		}
		out = append(out, Holder{Kind: notAttributed, Device: f.Device.String(), Bytes: positive(rest)})
	}
	out = slices.DeleteFunc(out, func(h Holder) bool { return h.Bytes == 0 })
	slices.SortFunc(out, func(a, b Holder) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Device, b.Device))
	})
	return out
}

// candidates merges a plan into one list: each item once, starting with those for the signal that
// is closest to its threshold.
func candidates(plan evict.Plan, filesystems []Filesystem) []Candidate {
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
	slices.SortStableFunc(plan, func(a, b evict.Planned) int { return cmp.Compare(urgency(a.Signal), urgency(b.Signal)) })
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

// positive is n, or 0 if it is negative.
func positive(n int64) uint64 { return uint64(max(n, 0)) }

// clamped is n, limited to the range of int64.
func clamped(n uint64) int64 { return int64(min(n, math.MaxInt64)) }

// planEvery is how often the plan is requested: making it costs more than the figures.
const planEvery = 10 * time.Second

// Source asks a running cleave for views.
type Source struct {
	// Socket is its control socket.
	Socket string

	plan   evict.Plan
	planAt time.Time
	// problem is the error of the last plan.
	problem error
}

// Fetch asks for a view.
func (s *Source) Fetch(ctx context.Context) (View, error) {
	status, err := view.FetchStatus(ctx, s.Socket)
	if err != nil {
		return View{}, err
	}
	usage, err := observe.FetchUsage(ctx, s.Socket)
	if err != nil {
		return View{}, err
	}
	if status.Reclaim == nil {
		s.plan, s.problem = nil, nil
	} else if time.Since(s.planAt) >= planEvery {
		s.plan, s.problem = evict.FetchPlan(ctx, s.Socket)
		s.planAt = time.Now()
	}
	v := New(status, usage, s.plan, time.Now())
	if s.problem != nil {
		v.Problems = append(v.Problems, s.problem.Error())
		if v.Verdict != nil {
			v.Verdict = status.WithPlan(nil, s.problem).Verdict(v.At)
		}
	}
	return v, nil
}
