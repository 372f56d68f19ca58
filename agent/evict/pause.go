package evict

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/agent/control"
	"github.com/cleave-cri/cleave/agent/evict/memory"
	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/agent/statelock"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/kube"
)

// pathPause begins and ends a pause: a [PauseRequest], answered with a [Paused].
const pathPause = "/v1/pause"

// EventPause is the kind of event that begins or ends a pause.
const EventPause = "pause"

// markWait is how long after the start nothing is deleted because the node's pause marks are not
// known yet.
const markWait = 10 * time.Second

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

// pauses are the requests for a pause, by source.
type pauses struct {
	memory.Pause
	// lost is why it is not known whether there was a pause before the start; empty if it is.
	lost string
	// told says that an operator has paused or resumed this process.
	told bool
	// known says that the API server has reported the node's marks.
	known bool
	// waits says that the start waits for the node's marks.
	waits bool
}

// wanted says whether a pause was requested, other than by waiting for the marks.
func (d *Evictor) wanted() bool {
	d.pausing.Lock()
	defer d.pausing.Unlock()
	p := d.pauses
	p.waits = false
	return p.why() != ""
}

// why is the reason, as text.
func (p pauses) why() string {
	var reasons []string
	if p.Since != nil {
		reasons = append(reasons, fmt.Sprintf("by `cleave pause` since %s; `cleave resume` ends it", p.Since.UTC().Format(time.DateTime+"Z")))
	}
	if p.Node != "" {
		reasons = append(reasons, "by the "+p.Node)
	}
	if p.lost != "" {
		reasons = append(reasons, fmt.Sprintf("because it is not known whether it was before (%s); `cleave resume` ends it", p.lost))
	}
	if len(reasons) == 0 && p.waits && !p.known {
		reasons = append(reasons, "until the API server has said whether the node is marked for it")
	}
	return strings.Join(reasons, ", and ")
}

// changePauses changes the requests for a pause, and applies them before it returns.
func (d *Evictor) changePauses(change func(*pauses)) {
	d.pausing.Lock()
	defer d.pausing.Unlock()
	before := d.pauses.why()
	change(&d.pauses)
	if why := d.pauses.why(); why != before {
		d.pause.Set(why)
		d.log.Info("pause of reclaim and eviction changed", zap.String("paused", why))
	}
}

// notePause adds the present state to the timeline.
func (d *Evictor) notePause() {
	if d.onAction == nil {
		return
	}
	text := "ended: reclaim and evictions go on"
	if why := d.pause.Why(); why != "" {
		text = "nothing is deleted or evicted: paused " + why
	}
	d.onAction(explain.Event{At: time.Now(), What: EventPause, Text: text})
}

// keepPauses saves the requests for a pause.
func (d *Evictor) keepPauses() error {
	d.keeping.Lock() // the last write has to be the latest state
	defer d.keeping.Unlock()
	d.pausing.Lock()
	now := d.pauses.Pause
	d.pausing.Unlock()
	return memory.WritePause(d.cfg.StateDir, now)
}

// pauseAsked answers the control socket.
func (d *Evictor) pauseAsked(_ context.Context, r PauseRequest) (any, error) {
	if d == nil {
		return nil, errNoReclaim
	}
	before := d.pause.Why()
	d.changePauses(func(p *pauses) {
		p.told, p.lost = true, ""
		switch now := time.Now(); {
		case !r.Pause:
			p.Since = nil
		case p.Since == nil:
			p.Since = &now
		}
	})
	out := Paused{Asked: r.Pause, Why: d.pause.Why()}
	if out.Why != before {
		d.notePause()
	}
	if err := d.keepPauses(); err != nil {
		out.Problem = err.Error()
	}
	return out, nil
}

// endWait ends the wait for the node's marks, which may never arrive. connected says that it is
// known whether there is an API server.
func (d *Evictor) endWait(connected bool) {
	if s := d.kubelet.Load(); s == nil || !(connected && d.cluster.Load() == nil) && time.Since(d.began) < markWait {
		return
	}
	d.changePauses(func(p *pauses) { p.waits = false })
}

// followMarks pauses and resumes by the node's marks, until ctx ends.
func (d *Evictor) followMarks(ctx context.Context, client *kube.Client) {
	said := ""
	client.WatchPause(ctx, func(mark string, err error) {
		if err != nil { // the last known marks hold
			if err.Error() != said {
				said = err.Error()
				d.log.Warn("reading the node's pause marks failed", zap.Error(err))
			}
			return
		}
		said = ""
		changed := false
		d.changePauses(func(p *pauses) { changed, p.known, p.Node = p.Node != mark, true, mark })
		if !changed {
			return
		}
		d.notePause()
		if err := d.keepPauses(); err != nil {
			d.log.Warn("the node's pause mark is not saved and ends with the next restart", zap.Error(err))
		}
	})
}

// AskPause begins or ends a pause of reclaim and evictions on this node. If no cleave runs, the
// pause holds for the next one.
func AskPause(ctx context.Context, cfg config.Config, pause bool) (out Paused, _ error) {
	socket := cfg.Control.Endpoint.Path()
	err := control.Send(ctx, socket, http.MethodPost, pathPause, PauseRequest{Pause: pause}, &out)
	if !errors.Is(err, control.ErrNotRunning) {
		return out, control.Asked("pause or resume", socket, err)
	}
	lock, err := statelock.Take(cfg.StateDir)
	if err != nil {
		return out, fmt.Errorf("cleave does not answer on %s, and its state can't be changed: %w", socket, err)
	}
	defer lock.Close() //nolint:errcheck // it ends with the process at the latest
	p := pauses{}
	if p.Pause, _, err = memory.ReadPause(cfg.StateDir); err != nil {
		return out, err
	}
	if now := time.Now(); !pause {
		p.Since = nil
	} else if p.Since == nil {
		p.Since = &now
	}
	if err := memory.WritePause(cfg.StateDir, p.Pause); err != nil {
		return out, err
	}
	return Paused{Why: p.why(), Asked: pause, Stopped: true}, nil
}

// WriteText prints it for people.
func (p Paused) WriteText(w io.Writer, _ time.Time) error {
	out := page.NewWriter(w)
	if p.Stopped {
		out.Printf("No cleave runs; this holds for the next one.\n")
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
