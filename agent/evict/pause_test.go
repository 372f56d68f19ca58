package evict

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/agent/evict/loop"
	"github.com/cleave-cri/cleave/agent/evict/memory"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
)

// An operator's request is saved before it is answered, and a pause by the node's mark stays when
// the operator resumes.
func TestPauseAndResume(t *testing.T) {
	t.Parallel()
	d, _, _ := deciding(oneDisk())
	d.cfg.StateDir = t.TempDir()
	d.loop = loop.New(loop.Parts{Pause: &d.pause})
	var events []string
	d.onAction = func(e explain.Event) { events = append(events, e.Text) }
	defer func() {
		if len(events) != 2 || !strings.Contains(events[0], "cleave pause") || !strings.HasSuffix(events[1], "paused by the label x") {
			t.Errorf("the timeline has %q, want the two requests that changed something", events)
		}
	}()
	for _, tc := range []struct {
		pause bool
		mark  string
		want  []string
	}{
		{true, "", []string{"cleave pause"}},
		{true, "label x", []string{"cleave pause", "label x"}},
		{false, "label x", []string{"label x"}},
		{false, "", nil},
	} {
		d.changePauses(func(p *pauses) { p.Node = tc.mark })
		answer, err := d.pauseAsked(t.Context(), PauseRequest{Pause: tc.pause})
		if err != nil {
			t.Fatal(err)
		}
		got, ok := answer.(Paused)
		if !ok || got.Problem != "" || (got.Why == "") != (tc.want == nil) || d.Status().Paused != got.Why {
			t.Errorf("%+v: %+v, status %q", tc, answer, d.Status().Paused)
		}
		for _, reason := range tc.want {
			if !strings.Contains(got.Why, reason) {
				t.Errorf("%+v: no %q in %q", tc, reason, got.Why)
			}
		}
		if kept, note, err := memory.ReadPause(d.cfg.StateDir); err != nil || note != "" || (kept.Since != nil) != tc.pause || kept.Node != tc.mark {
			t.Errorf("%+v: kept is %+v, %q, %v", tc, kept, note, err)
		}
	}
}

// If no cleave runs, the pause holds for the next one; if the state can't be written, that is
// reported.
func TestPauseWithoutCleave(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.StateDir = t.TempDir()
	cfg.Control.Endpoint = config.Endpoint(filepath.Join(cfg.StateDir, "none.sock"))
	for _, pause := range []bool{true, true, false} {
		got, err := AskPause(t.Context(), cfg, pause)
		if err != nil || !got.Stopped || (got.Why != "") != pause {
			t.Errorf("%+v, %v", got, err)
		}
		if kept, _, err := memory.ReadPause(cfg.StateDir); err != nil || (kept.Since != nil) != pause {
			t.Errorf("kept is %+v, %v", kept, err)
		}
	}
	d, _, _ := deciding(oneDisk())
	d.cfg.StateDir = filepath.Join(cfg.StateDir, "absent")
	answer, err := d.pauseAsked(t.Context(), PauseRequest{Pause: true})
	if got, ok := answer.(Paused); err != nil || !ok || got.Problem == "" || d.pause.Why() == "" {
		t.Errorf("%+v, %v", answer, err)
	}
}
