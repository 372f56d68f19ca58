package evict

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// PauseRequest asks for a pause, or for its end.
type PauseRequest struct {
	Pause bool `json:"pause"`
}

// Paused is the state afterwards.
type Paused struct {
	// Why says why nothing is deleted and no pod evicted; empty if cleave is not paused.
	Why string `json:"why,omitempty"`
	// Asked says that the request was to begin a pause, not to end one.
	Asked bool `json:"asked"`
	// Problem says why the pause will not outlast a restart; empty if it will.
	Problem string `json:"problem,omitempty"`
	// Stopped says that no cleave runs: the pause holds for the next one.
	Stopped bool `json:"stopped,omitempty"`
}

// WriteText prints it for people.
func (p Paused) WriteText(w io.Writer, _ time.Time) error {
	out := termtext.NewWriter(w)
	if p.Stopped {
		out.Printf("No cleave runs; this holds for the next one on the host, but not for the chart's pod with proxy=false.\n")
	}
	switch {
	case p.Why == "":
		out.Printf("Reclaim and evictions go on.\n")
	case p.Asked:
		out.Printf("Nothing is deleted, no pod is evicted: paused %s.\n", p.Why)
	default:
		out.Printf("Still paused %s.\n", p.Why)
	}
	if p.Problem != "" {
		out.Printf("! This ends with the next restart: %s\n", p.Problem)
	}
	return out.Err()
}

// Reason says why deletions and evictions are paused; empty if they are not.
func (s PauseState) Reason() string {
	var reasons []string
	if s.Since != nil {
		reasons = append(reasons, fmt.Sprintf("by `cleave pause` since %s; `cleave resume` ends it", s.Since.UTC().Format(time.DateTime+"Z")))
	}
	if s.Node != "" {
		reasons = append(reasons, "by the "+s.Node)
	}
	if s.Lost != "" {
		reasons = append(reasons, fmt.Sprintf("because it is not known whether it was before (%s); `cleave resume` ends it", s.Lost))
	}
	if len(reasons) == 0 && s.Starting {
		reasons = append(reasons, "until the API server has said whether the node is marked for it")
	}
	return strings.Join(reasons, ", and ")
}

// PauseKind is the kind of event that begins or ends a pause.
const PauseKind = "pause"

// Event is a change of the pause, for the timeline.
func (s PauseState) Event(now time.Time) explain.Event {
	text := "ended: reclaim and evictions go on"
	if s.On() {
		text = "nothing is deleted or evicted: paused " + s.Reason()
	}
	return explain.Event{At: now, What: PauseKind, Text: text}
}
