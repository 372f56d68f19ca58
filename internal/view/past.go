package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/episode/account"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/kubeletwait"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Who did something about a full disk.
const (
	ByCleave  = history.ByCleave
	ByKubelet = history.ByKubelet
)

// Past is what happened on the node apart from cleave's own decisions, which the flight recorder
// has.
type Past struct {
	// Events are evictions by the kubelet, and the last starts of cleave, the kubelet and the
	// container runtime.
	Events []explain.Event `json:"events"`
	// Problem says why some are missing; empty if none is.
	Problem string `json:"problem,omitempty"`
}

// LastAction is the last thing that was done about a full disk.
type LastAction struct {
	At time.Time `json:"at"`
	// By is "cleave" or "the kubelet".
	By   string `json:"by"`
	Text string `json:"text"`
	// Pod is namespace/name of the pod that was evicted or rejected, if one was.
	Pod string `json:"pod,omitempty"`
}

// Later picks between a known action and an episode that was just found; either may be nil. Of one eviction the episode tells
// more. One that has cost no pod may be only the aftermath of the action.
func Later(known, found *LastAction) *LastAction {
	switch {
	case known == nil || found == nil:
		return cmp.Or(known, found)
	case found.Pod == "" && found.At.Sub(known.At) < podsMatterFor && (known.Pod != "" || known.By == ByCleave):
		return known
	case known.By == ByKubelet && (known.Pod == "" && known.At.Sub(found.At) < podsMatterFor || known.Pod == found.Pod && known.At.Sub(found.At) < episode.Pause):
		return found
	case known.At.After(found.At):
		return known
	}
	return found
}

// KubeletEviction is the event for a pod that the kubelet evicted with a message.
func KubeletEviction(at time.Time, pod, uid, message string) explain.Event {
	return explain.Event{At: at, What: "evicted", Pod: pod, UID: uid, Text: kubeletSaid + strings.TrimSpace(message)}
}

// HeldEvent is the event for what an evicted pod had; usage is the result of [PodUsage].
func HeldEvent(at time.Time, pod, uid, usage string) explain.Event {
	return explain.Event{At: at, What: explain.Held, Pod: pod, UID: uid, Text: usage}
}

// TurnedAway is the kind of the event for a pod that cleave has evicted before its start.
const TurnedAway = "turned away"

const kubeletSaid = "by " + ByKubelet + ": "

// ActionOf is an eviction or a deletion as a last action; nil for other events.
func ActionOf(e explain.Event) *LastAction {
	switch {
	case e.Deleted > 0:
		return &LastAction{At: e.At, By: ByCleave, Text: "reclaimed " + e.Text}
	case e.What == TurnedAway:
		return &LastAction{At: e.At, By: ByCleave, Pod: e.Pod, Text: "sent " + e.Pod + " back to the scheduler"}
	case e.What != "evicted":
		return nil
	case !strings.HasPrefix(e.Text, kubeletSaid):
		return &LastAction{At: e.At, By: ByCleave, Pod: e.Pod, Text: "evicted " + e.Pod + " " + e.Text}
	}
	why := account.Brief(EvictionOf(e, "", "").Rule)
	return &LastAction{At: e.At, By: ByKubelet, Pod: e.Pod, Text: fmt.Sprintf("evicted %s (%s)", e.Pod, why)}
}

// addLast adds the last action, with the command that explains it.
func (s Status) addLast(out *Lines, now time.Time) {
	if s.Last == nil {
		return
	}
	if out.add("LAST", s.Last.text(now)); s.Last.Pod != "" {
		*out = append(*out, gateway.Line{Commands: []string{"cleave explain " + shell.Quote(s.Last.Pod)}, Text: "# why, and what to change"})
	}
}

func (l LastAction) text(now time.Time) string {
	return fmt.Sprintf("%s %s %s", termtext.Clock(l.At, now), l.By, l.Text)
}

// InHistory says whether the history keeps an event: a deletion, an eviction and what its pod had,
// a hold, a refused pull, a pod that was turned away, a wait of the kubelet, or a change of the pause.
func InHistory(e explain.Event) bool {
	return e.Marked() || slices.Contains([]string{explain.Held, TurnedAway, evict.HoldKind, pullroom.EventKind, evict.PauseKind, kubeletwait.EventKind}, e.What)
}
