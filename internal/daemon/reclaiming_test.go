package daemon

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/flight"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// reclaimingIn is reclaim with a state folder, on a node of which nothing is known.
func reclaimingIn(t *testing.T, stateDir string) *reclaiming {
	t.Helper()
	a := &agent{cfg: config.Default(), log: zap.NewNop()}
	a.cfg.StateDir, a.cfg.Runtime.Endpoint = stateDir, config.Endpoint(filepath.Join(t.TempDir(), "runtime.sock"))
	a.inspector = &inspector{node: node.Live{Kubernetes: node.NewKubernetes(a.cfg, nil, a.log)}, history: newHistoryKeeper()}
	a.openReclaim(nil)
	a.reclaim.files.locked = true
	return a.reclaim
}

// In a handover the new process acts only once the old one has stopped.
func TestOneProcessActsAtATime(t *testing.T) {
	t.Parallel()
	r := reclaimingIn(t, t.TempDir())
	r.files.open(r.loop.Pause)
	old, err := flight.Open(filepath.Join(r.cfg.StateDir, flight.FileName), flight.SizeBytes)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*takeOverEvery)
	defer cancel()
	if r.files.takeOver(ctx) {
		t.Error("it acts beside the process before it")
	}
	if _, err := r.collect(t.Context(), view.CollectRequest{}); !errors.Is(err, evict.ErrNotActing) {
		t.Errorf("asked to collect: %v", err)
	}
	took := make(chan bool)
	go func() { took <- r.files.takeOver(t.Context()) }()
	if err := old.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !<-took || r.files.recorder.Load() == nil {
		t.Error("it does not act when the process before it has ended")
	}
	if err := r.files.close(t.Context()); err != nil {
		t.Error(err)
	}
}

// As a pod and a service of the host, they have different state folders.
func TestOneCleaveActsOnANode(t *testing.T) {
	t.Parallel()
	first, second, observer := reclaimingIn(t, t.TempDir()), reclaimingIn(t, t.TempDir()), reclaimingIn(t, t.TempDir())
	observer.files.cfg.Mode = config.ModeObserve
	for _, r := range []*reclaiming{first, second, observer} {
		r.files.cfg.Runtime = first.cfg.Runtime
		r.files.open(r.loop.Pause)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if !observer.files.takeOver(ended) || !first.files.takeOver(ended) {
		t.Error("a cleave that only observes keeps another from acting")
	}
	if second.files.takeOver(ended) || !errors.Is(second.unavailable(), errSecond) {
		t.Errorf("the second one acts too, or does not say why not: %v", second.unavailable())
	}
	if err := first.files.close(t.Context()); err != nil || !second.files.lockNode(t.Context()) || second.unavailable() != nil {
		t.Errorf("the second one does not take over: %v, %v", err, second.unavailable())
	}
	if err := errors.Join(second.files.close(t.Context()), observer.files.close(t.Context())); err != nil {
		t.Error(err)
	}
}

// An operator's request is saved before it is answered, and a pause by the node's mark stays when
// the operator resumes.
func TestPauseAndResume(t *testing.T) {
	t.Parallel()
	r := reclaimingIn(t, t.TempDir())
	r.files.open(r.loop.Pause)
	var events []explain.Event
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
		r.loop.Pause.Mark(tc.mark)
		for len(r.history.events) > 0 { // those of the mark
			<-r.history.events
		}
		answer, err := r.pause(t.Context(), view.PauseRequest{Pause: tc.pause})
		got, ok := answer.(view.Paused)
		if err != nil || !ok || got.Problem != "" || (got.Why == "") != (tc.want == nil) || r.status().Paused != got.Why {
			t.Errorf("%+v: %+v, %v, status %q", tc, answer, err, r.status().Paused)
		}
		for _, reason := range tc.want {
			if !strings.Contains(got.Why, reason) {
				t.Errorf("%+v: no %q in %q", tc, reason, got.Why)
			}
		}
		if kept, note, err := memory.ReadPause(r.cfg.StateDir); err != nil || note != "" || (kept.Since != nil) != tc.pause || kept.Node != tc.mark {
			t.Errorf("%+v: kept is %+v, %q, %v", tc, kept, note, err)
		}
		for len(r.history.events) > 0 {
			events = append(events, <-r.history.events)
		}
	}
	if len(events) != 2 || !strings.Contains(events[0].Text, "cleave pause") || !strings.HasSuffix(events[1].Text, "paused by the label x") {
		t.Errorf("the timeline has %+v, want the two requests that changed something", events)
	}
}

// If no cleave runs, the pause holds for the next one, even if that one learns the node's marks before
// it can open its files. If the state can't be written, that is reported.
func TestPauseWithoutCleave(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.StateDir = t.TempDir()
	cfg.Control.Endpoint = config.Endpoint(filepath.Join(cfg.StateDir, "none.sock"))
	for _, pause := range []bool{true, true, false, true} {
		got, err := AskPause(t.Context(), cfg, pause)
		if err != nil || !got.Stopped || (got.Why != "") != pause {
			t.Errorf("%+v, %v", got, err)
		}
		if kept, _, err := memory.ReadPause(cfg.StateDir); err != nil || (kept.Since != nil) != pause {
			t.Errorf("kept is %+v, %v", kept, err)
		}
	}
	r := reclaimingIn(t, cfg.StateDir)
	r.loop.Pause.Mark("label x")
	r.files.open(r.loop.Pause)
	if kept, _, err := memory.ReadPause(cfg.StateDir); err != nil || kept.Since == nil || kept.Node != "label x" || r.loop.Pause.State().Since == nil {
		t.Errorf("after an early mark, kept is %+v, %v", kept, err)
	}
	r = reclaimingIn(t, filepath.Join(cfg.StateDir, "absent"))
	answer, err := r.pause(t.Context(), view.PauseRequest{Pause: true})
	if got, ok := answer.(view.Paused); err != nil || !ok || got.Problem == "" || r.status().Paused == "" {
		t.Errorf("%+v, %v", answer, err)
	}
}
