package reclaiming

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/evict/statedir"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/internal/view"
)

// reclaimingIn is reclaim with a state folder, on a node of which nothing is known. Its files are not open yet.
func reclaimingIn(t *testing.T, stateDir string) *Service {
	t.Helper()
	cfg, log := config.Default(), zap.NewNop()
	cfg.StateDir, cfg.Runtime.Endpoint = stateDir, config.Endpoint(filepath.Join(t.TempDir(), "runtime.sock"))
	return newService(Options{Config: cfg, Node: node.Live{Kubernetes: cluster.New(cfg, nil, log)}, StateLocked: true, Note: func(explain.Event) {}, Log: log})
}

// Only a daemon in mode observe plans as if the kubelet used cleave; `cleave prune` with its configuration does not.
func TestOnlyAnObserverPlansPastCleave(t *testing.T) {
	t.Parallel()
	for mode, want := range map[config.Mode]bool{config.ModeObserve: true, config.ModeCRI: false, config.ModeCRIO: false} {
		o := reclaimingIn(t, t.TempDir()).opt
		o.Config.Mode = mode
		if r := newService(o); r.reclaimer.PlanOnly != want || r.loop.Settings.DryRun != want {
			t.Errorf("mode %s: only plans: %t, dry run: %t, want %t", mode, r.reclaimer.PlanOnly, r.loop.Settings.DryRun, want)
		}
		if prune.New(o.Config, o.Node, nil, nil, nil, nil).Reclaimer.PlanOnly {
			t.Errorf("mode %s: prune only plans", mode)
		}
	}
}

// In a handover the new process acts only once the old one has stopped.
func TestOneProcessActsAtATime(t *testing.T) {
	t.Parallel()
	r := reclaimingIn(t, t.TempDir())
	r.files.Open()
	old, err := flight.Open(filepath.Join(r.opt.Config.StateDir, flight.FileName), flight.SizeBytes)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*statedir.TakeOverEvery)
	defer cancel()
	if r.files.TakeOver(ctx) {
		t.Error("it acts beside the process before it")
	}
	if _, err := r.Collect(t.Context(), plan.CollectRequest{}); !errors.Is(err, evict.ErrNotActing) {
		t.Errorf("asked to collect: %v", err)
	}
	took := make(chan bool)
	go func() { took <- r.files.TakeOver(t.Context()) }()
	if err := old.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !<-took || r.files.Recorder() == nil {
		t.Error("it does not act when the process before it has ended")
	}
	if err := r.files.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

// An operator's request is saved before it is answered, and a pause by the node's mark stays when
// the operator resumes.
func TestPauseAndResume(t *testing.T) {
	t.Parallel()
	r := reclaimingIn(t, t.TempDir())
	r.files.Open()
	var noted, events []explain.Event
	r.opt.Note = func(e explain.Event) {
		if view.InHistory(e) {
			noted = append(noted, e)
		}
	}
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
		noted = nil // those of the mark
		answer, err := r.Pause(t.Context(), evict.PauseRequest{Pause: tc.pause})
		got, ok := answer.(evict.Paused)
		if err != nil || !ok || got.Problem != "" || (got.Why == "") != (tc.want == nil) || r.Status().Paused != got.Why {
			t.Errorf("%+v: %+v, %v, status %q", tc, answer, err, r.Status().Paused)
		}
		for _, reason := range tc.want {
			if !strings.Contains(got.Why, reason) {
				t.Errorf("%+v: no %q in %q", tc, reason, got.Why)
			}
		}
		if kept, note, err := memory.ReadPause(r.opt.Config.StateDir); err != nil || note != "" || (kept.Since != nil) != tc.pause || kept.Node != tc.mark {
			t.Errorf("%+v: kept is %+v, %q, %v", tc, kept, note, err)
		}
		events = append(events, noted...)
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
	r.files.Open()
	if kept, _, err := memory.ReadPause(cfg.StateDir); err != nil || kept.Since == nil || kept.Node != "label x" || r.loop.Pause.State().Since == nil {
		t.Errorf("after an early mark, kept is %+v, %v", kept, err)
	}
	r = reclaimingIn(t, filepath.Join(cfg.StateDir, "absent"))
	answer, err := r.Pause(t.Context(), evict.PauseRequest{Pause: true})
	if got, ok := answer.(evict.Paused); err != nil || !ok || got.Problem == "" || r.Status().Paused == "" {
		t.Errorf("%+v, %v", answer, err)
	}
}

// A daemon in the chart's pod answers, and does not use the host's state directory. One on the host has locked it.
func TestResumeEndsAStoredPause(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ isLocked, refuses, stays bool }{
		"in a pod":              {},
		"in a pod that refuses": {refuses: true, stays: true},
		"on the host":           {isLocked: true, stays: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := config.Default()
			cfg.StateDir = t.TempDir()
			cfg.Control.Endpoint = config.Endpoint(filepath.Join(cfg.StateDir, "s"))
			if err := memory.WritePause(cfg.StateDir, memory.Pause{Since: new(time.Now())}); err != nil {
				t.Fatal(err)
			}
			if tc.isLocked {
				lock, err := statefile.LockFolder(cfg.StateDir)
				if err != nil {
					t.Fatal(err)
				}
				defer lock.Close() //nolint:errcheck // the test is over
			}
			listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", cfg.Control.Endpoint.Path())
			if err != nil {
				t.Fatal(err)
			}
			daemon := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if tc.refuses {
					http.Error(w, errNoReclaim.Error(), http.StatusInternalServerError)
					return
				}
				fmt.Fprint(w, "{}")
			})}}
			daemon.Start()
			defer daemon.Close()

			if _, err := AskPause(t.Context(), cfg, false); (err != nil) != tc.refuses {
				t.Fatalf("the error is %v", err)
			}
			if kept, _, err := memory.ReadPause(cfg.StateDir); err != nil || (kept.Since != nil) != tc.stays {
				t.Errorf("kept is %+v, %v", kept, err)
			}
		})
	}
}

func TestResumeReportsAnUnreadableStateDirectory(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.StateDir = filepath.Join(t.TempDir(), "state")
	if err := endStoredPause(cfg); err != nil {
		t.Errorf("without a state directory: %v", err)
	}
	// A link to itself can't be read by root either.
	if err := os.Symlink(cfg.StateDir, cfg.StateDir); err != nil {
		t.Fatal(err)
	}
	if err := endStoredPause(cfg); err == nil || !strings.Contains(err.Error(), "may hold") {
		t.Errorf("the error is %v, want one about a pause that may hold", err)
	}
}
