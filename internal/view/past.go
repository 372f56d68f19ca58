package view

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/history"
	"github.com/cleave-cri/cleave/internal/history/archive"
	"github.com/cleave-cri/cleave/internal/kubeletwait"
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

// ReadPast returns what the running cleave knows and the events of the history. known is false if
// there is neither.
func ReadPast(ctx context.Context, peer api.Peer, stateDir string) (p Past, known bool) {
	unanswered := peer.Ask(ctx, "ask what happened", http.MethodGet, api.PastPath, nil, &p)
	h, unread := archive.Read(stateDir, time.Time{}, time.Now())
	p.Events = append(p.Events, h.Events...)
	switch {
	case unanswered != nil && unread != nil:
		p.Problem = "evictions by the kubelet and restarts are not known: " + unanswered.Error()
		return p, false
	case unanswered != nil:
		p.Problem = "the newest evictions by the kubelet and restarts may be missing: " + unanswered.Error()
	case unread != nil:
		p.Problem = strings.TrimPrefix(p.Problem+"; earlier restarts are not known: "+unread.Error(), "; ")
	}
	return p, true
}

// LastAction is the last thing that was done about a full disk.
type LastAction struct {
	At time.Time `json:"at"`
	// By is "cleave" or "the kubelet".
	By   string `json:"by"`
	Text string `json:"text"`
}

// KubeletEviction is the event for a pod that the kubelet evicted with a message.
func KubeletEviction(at time.Time, pod, uid, message string) explain.Event {
	return explain.Event{At: at, What: "evicted", Pod: pod, UID: uid, Text: kubeletSaid + strings.TrimSpace(message)}
}

// HeldEvent is the event for what an evicted pod had; usage is the result of [PodUsage].
func HeldEvent(at time.Time, pod, uid, usage string) explain.Event {
	return explain.Event{At: at, What: explain.Held, Pod: pod, UID: uid, Text: usage}
}

const kubeletSaid = "by " + ByKubelet + ": "

// ActionOf is an eviction or a deletion as a last action; nil for other events.
func ActionOf(e explain.Event) *LastAction {
	switch {
	case e.Deleted > 0:
		return &LastAction{At: e.At, By: ByCleave, Text: "reclaimed " + e.Text}
	case e.What != "evicted":
		return nil
	case !strings.HasPrefix(e.Text, kubeletSaid):
		return &LastAction{At: e.At, By: ByCleave, Text: "evicted " + e.Pod + " " + e.Text}
	}
	why := "short of space" // the kubelet's message names the resource, not the signal
	switch {
	case strings.Contains(e.Text, "resource: inodes"):
		why = "short of inodes"
	case strings.Contains(e.Text, " exceed"):
		why = "over its limit"
	}
	return &LastAction{At: e.At, By: ByKubelet, Text: fmt.Sprintf("evicted %s (%s)", e.Pod, why)}
}

func (l LastAction) text(now time.Time) string {
	return fmt.Sprintf("%s %s %s", clock(l.At, now), l.By, l.Text)
}

// InHistory says whether the history keeps an event: a deletion, an eviction and what its pod had,
// a hold, a refused pull, a wait of the kubelet, or a change of the pause.
func InHistory(e explain.Event) bool {
	return e.Marked() || slices.Contains([]string{explain.Held, evict.HoldKind, pullroom.EventKind, evict.PauseKind, kubeletwait.EventKind}, e.What)
}
