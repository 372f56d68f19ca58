package view

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/episode/account"
	"github.com/cleave-cri/cleave/internal/evict/decisions"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

// NextPods are the pods that would be evicted first if a filesystem were short and nothing could be
// reclaimed.
type NextPods struct {
	// Signal is the signal of the filesystem's most urgent threshold, Threshold that threshold as
	// text.
	Signal    engine.Signal `json:"signal"`
	Threshold string        `json:"threshold"`
	// Met says that the threshold is already met.
	Met bool `json:"met,omitempty"`
	// Pods are the pods that may be evicted, in order; at most shownPods of them, and Count all.
	Pods  []NextPod `json:"pods,omitempty"`
	Count int       `json:"count,omitempty"`
	// RequestBytes are the requests of all pods that are within theirs, by UID. These rank last, so
	// Pods may not have them.
	RequestBytes map[string]uint64 `json:"requestBytes,omitempty"`
	// Tied says that the first two rank the same, and that the kubelet picks at random (RANK-12).
	Tied bool `json:"tied,omitempty"`
	// NoVictim is the reason why no pod would be evicted. It is empty if the first of Pods would be.
	NoVictim string `json:"nobody,omitempty"`
	// OnlyIfCause says that Pods are only an order: cleave evicts none of them unless it causes the shortage.
	OnlyIfCause bool `json:"onlyIfCause,omitempty"`
	// Spared names the pod that fills the filesystem, and stays because of reclaim.spareHostPathWriters; empty if
	// there is none.
	Spared string `json:"spared,omitempty"`
}

// NextPod is one of them.
type NextPod struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	UID       string `json:"uid"`
	// Used is its usage there, in bytes or inodes as the signal counts; nil while unknown.
	Used *int64 `json:"used,omitempty"`
	// WithinRequest says that it uses no more space there than it requests.
	WithinRequest bool `json:"withinRequest,omitempty"`
	// Why is the reason for its rank.
	Why string `json:"why"`
}

// String is namespace/name, safe to print.
func (p NextPod) String() string { return termtext.Name(p.Namespace + "/" + p.Name) }

// nextPods lists them for each filesystem, in the engine's ranking.
func nextPods(records []record.Record) (out []NextPods) {
	for _, r := range records {
		d := r.Decision
		n := NextPods{Signal: d.Threshold.Signal, Threshold: d.Threshold.String(), NoVictim: explain.WhyNoVictim(r), RequestBytes: map[string]uint64{}}
		n.Met = decisions.Met(r)
		var causes []engine.Grower
		if a := r.Config.Assessed(r.Next, d, n.Signal); a != nil {
			if causes = a.Causes; !n.Met && len(causes) == 0 && len(d.Ranking) > 0 {
				n.OnlyIfCause, n.NoVictim = true, ""
			}
		}
		if i := slices.IndexFunc(causes, func(g engine.Grower) bool { return g.Protection == engine.SparedData }); i >= 0 {
			n.Spared = explain.Cause(r, causes[i])
		}
		pods := map[string]*engine.Pod{}
		for i := range r.Input.Pods {
			pods[r.Input.Pods[i].UID] = &r.Input.Pods[i]
		}
		// The victim is not always the first in rank: a pod that fills the disk goes before the others.
		ranking := d.Ranking
		if i := slices.IndexFunc(ranking, func(r engine.Ranked) bool { return d.Victim != nil && r.UID == d.Victim.UID }); i > 0 {
			ranking = slices.Concat(ranking[i:i+1], ranking[:i], ranking[i+1:])
		}
		n.Tied = !r.Config.Options.OnlyWhoHelps && len(ranking) > 1 &&
			slices.ContainsFunc(ranking[1:], func(o engine.Ranked) bool { return !o.Critical && o.Group == ranking[0].Group })
		for _, ranked := range ranking {
			pod := pods[ranked.UID]
			within := ranked.Measured && !ranked.Exceeds && ranked.Usage.Sign() > 0 && n.Signal.Resource() != engine.Inodes
			if within {
				n.RequestBytes[ranked.UID] = clamp.Uint64(ranked.Usage.Value() - ranked.Over.Value())
			}
			mayGo := slices.ContainsFunc(causes, func(g engine.Grower) bool { return g.UID == ranked.UID && g.Protection == "" })
			if ranked.Critical || d.Disks != nil && !mayGo && (!n.OnlyIfCause || ranked.Usage.Sign() <= 0) || pod == nil {
				continue
			}
			if n.Count++; n.Count > shownPods {
				continue
			}
			p := NextPod{Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID, Why: explain.Standing(r, pod.UID)}
			if ranked.Measured {
				p.Used = new(ranked.Usage.Value())
				p.WithinRequest = within
			}
			n.Pods = append(n.Pods, p)
		}
		out = append(out, n)
	}
	return out
}

// shownNext is how many pods a line names.
const shownNext = 3

// writeText prints one line.
func (n NextPods) writeText(out *termtext.Writer) {
	state := "if " + explain.Rounded(n.Threshold)
	if n.Met {
		state = "now that " + explain.Rounded(n.Threshold)
	}
	if n.NoVictim != "" {
		out.Printf("  %s, no pod would be evicted: %s\n", state, n.NoVictim)
		return
	}
	if len(n.Pods) == 0 {
		return
	}
	names := make([]string, 0, shownNext)
	for _, p := range n.Pods[1:min(len(n.Pods), shownNext)] {
		names = append(names, p.String())
	}
	if more := n.Count - 1 - len(names); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	if n.OnlyIfCause {
		names = slices.Insert(names, 0, n.Pods[0].String())
		out.Printf("  %s, cleave would evict only a pod that has caused that. The order among such pods: %s.\n", state, strings.Join(names, ", "))
		return
	}
	then := ""
	if len(names) > 0 {
		then = " Then " + strings.Join(names, ", ") + "."
	}
	out.Printf("  %s, %s would be evicted first. %s%s\n", state, n.Pods[0], n.Pods[0].Why, then)
}

// reportsOnly is the message where no pod is evicted.
const reportsOnly = "cleave only reports: no pod is evicted while reclaim.evict is off, or in mode observe."

// ExplainRequest asks which pod would be evicted.
type ExplainRequest struct {
	// Pod asks about one pod, by name or namespace/name; empty for those that would be evicted
	// first.
	Pod string `json:"pod,omitempty"`
}

// Explained says for each filesystem which pods would be evicted if it were short, and why.
type Explained struct {
	// At is the time of the figures that the answer is based on.
	At time.Time `json:"at"`
	// ReportsOnly says that cleave evicts no pod, whatever is short.
	ReportsOnly bool `json:"reportsOnly,omitempty"`
	// ByKubelet says that the ranking is the kubelet's, because cleave does not reclaim.
	ByKubelet   bool          `json:"byKubelet,omitempty"`
	Filesystems []ExplainedOn `json:"filesystems"`
	// Failing says that the pod waits or has ended for lack of space. The control socket does not send it.
	Failing []enospc.Failure `json:"failing,omitempty"`
	// HeldBack is the hold of the pod that was asked about, if cleave keeps it from starting.
	HeldBack []assessment.Hold `json:"heldBack,omitempty"`
	// Evictions are those of the pods with the name that was asked about. The command adds them.
	Evictions account.Accounts `json:"evictions,omitempty"`
}

// ExplainedOn is one filesystem.
type ExplainedOn struct {
	Signal    engine.Signal `json:"signal"`
	Threshold string        `json:"threshold"`
	Sentences []string      `json:"sentences"`
}

// explained explains hypothetical decisions. left are the pods that are not ranked, and why.
func explained(records []record.Record, left []node.Unranked, pod string) (out Explained, _ error) {
	if len(records) == 0 {
		return out, errors.New("disks and thresholds are not observed yet")
	}
	out.At = records[0].Input.Now
	for _, short := range records {
		if s := explain.IfShort(short, pod); len(s) > 0 {
			out.Filesystems = append(out.Filesystems, ExplainedOn{Signal: short.Decision.Threshold.Signal, Threshold: short.Decision.Threshold.String(), Sentences: s})
		}
	}
	if len(out.Filesystems) > 0 {
		return out, nil
	}
	for _, u := range left {
		if pod == u.Name || pod == u.Namespace+"/"+u.Name {
			return out, fmt.Errorf("cleave neither ranks nor evicts %s", u)
		}
	}
	return out, fmt.Errorf("pod %q is not on this node, or has ended; write name or namespace/name", pod)
}

// WriteText prints it for people.
func (e Explained) WriteText(w io.Writer, now time.Time) error {
	out := termtext.NewWriter(w)
	down := len(e.Failing) > 0 && !e.Failing[0].Restarted // the verdict says why, and its rank is beside the point
	var held Lines
	addHolds(&held, e.HeldBack)
	if held.write(out); len(e.HeldBack)+len(e.Failing) > 0 && len(e.Filesystems) == 0 || down {
		return out.Err()
	}
	by := "cleave's"
	if e.ByKubelet {
		by = "The kubelet's"
	}
	out.Printf("%s eviction order if a disk is short and reclaim frees too little, as of %s ago.\n", by, now.Sub(e.At).Round(time.Second))
	if e.ByKubelet {
		out.Printf("Its own figures are up to a minute older, so it can pick another pod.\n")
	} else if e.ReportsOnly {
		out.Printf("%s\n", reportsOnly)
	} else {
		out.Printf("cleave evicts only a pod that has filled the disk, and leaves all others to the kubelet.\n")
	}
	for _, f := range e.Filesystems {
		out.Printf("\n%s\n", strings.Join(f.Sentences, "\n  "))
	}
	return out.Err()
}
