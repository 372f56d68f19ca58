package pullroom

import (
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// shownFor is how long a refusal is shown: the kubelet's retries are at most 5 min apart.
	shownFor = 10 * time.Minute
	// maxKept bounds the refusals, and the cancelled pulls.
	maxKept = 256
)

// Refusal is a pull that was refused or cancelled.
type Refusal struct {
	At    time.Time `json:"at"`
	Image string    `json:"image"`
	// Pod is namespace/name; it and UID are empty for a pull without a pod.
	Pod string `json:"pod,omitempty"`
	UID string `json:"uid,omitempty"`
	// Cancelled says that the pull had begun.
	Cancelled  bool   `json:"cancelled,omitempty"`
	Mountpoint string `json:"mountpoint"`
	// Need is the least that the pull takes there, and Room what it may take: bytes, unless Inodes is set.
	Need   int64 `json:"need"`
	Room   int64 `json:"room"`
	Inodes bool  `json:"inodes,omitempty"`
}

// String is safe to print.
func (r Refusal) String() string {
	amount := func(n int64) string {
		if r.Inodes {
			return termtext.Count(int(n), "inode")
		}
		return termtext.Bytes(uint64(max(n, 0)))
	}
	what, fate := termtext.Name(r.Image), "refused"
	if r.Pod != "" {
		what += " for " + termtext.Name(r.Pod)
	}
	if r.Cancelled {
		fate = "cancelled"
	}
	if r.Need <= r.Room {
		return fmt.Sprintf("pull of %s %s: other pulls leave it room for only %s on %s", what, fate, amount(r.Room), termtext.Name(r.Mountpoint))
	}
	return fmt.Sprintf("pull of %s %s: it needs at least %s and has room for %s on %s", what, fate, amount(r.Need), amount(r.Room), termtext.Name(r.Mountpoint))
}

// attempt is what a cancelled pull has shown of its image.
type attempt struct {
	at     time.Time
	layers []inventory.PullLayer
	// needed says that an exempt pod has asked for the image since.
	needed bool
	control.PullRefusal
}

// Refusals returns the recent refusals of images that were not let through since, the newest last.
func (g *Guard) Refusals() []Refusal {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(g.refusals), func(r Refusal) bool { return time.Since(r.At) >= shownFor })
}

// refuse notes and reports that a pull does not fit, and returns the caller's answer. Repeated refusals of
// a pod's retries are logged once.
func (g *Guard) refuse(p *pull, why control.PullRefusal, cancelled bool) error {
	r := Refusal{At: time.Now(), Image: p.image, Cancelled: cancelled, Mountpoint: why.On.Mountpoint, Need: why.Need, Room: why.Room, Inodes: why.On.Inodes()}
	if m := p.pod.GetMetadata(); m.GetName() != "" {
		r.Pod, r.UID = m.GetNamespace()+"/"+m.GetName(), m.GetUid()
	}
	news := true
	g.mu.Lock()
	g.refusals = slices.DeleteFunc(g.refusals, func(old Refusal) bool {
		same := old.Image == r.Image && old.UID == r.UID
		news = news && (!same || r.Cancelled || r.At.Sub(old.At) >= shownFor)
		return same
	})
	g.refusals = append(g.refusals[max(0, len(g.refusals)+1-maxKept):], r)
	g.mu.Unlock()
	if news {
		g.parts.Log.Warn("pull does not fit", zap.String("image", r.Image), zap.Stringer("reason", r))
	}
	g.parts.Refused(r, news)
	return status.Error(codes.ResourceExhausted, "cleave: "+r.String())
}

// EventKind is the kind of the event for a pull that was refused or cancelled.
const EventKind = "refused"

// Event is the refusal for the timeline.
func (r Refusal) Event() explain.Event {
	return explain.Event{At: r.At, What: EventKind, Pod: r.Pod, UID: r.UID, Text: r.String()}
}
