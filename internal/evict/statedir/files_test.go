package statedir

import (
	"context"
	"errors"
	"path/filepath"
	"testing"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/reclaim"
)

// As a pod and a service of the host, they have different state folders.
func TestOneCleaveActsOnANode(t *testing.T) {
	t.Parallel()
	cfg := config.Default()
	cfg.Runtime.Endpoint = config.Endpoint(filepath.Join(t.TempDir(), "runtime.sock"))
	open := func(mode config.Mode) *Files {
		cfg.StateDir, cfg.Mode = t.TempDir(), mode
		f := New(Options{Config: cfg, Locked: true, Locks: imagelock.New(), Images: &reclaim.Images{}, OpenMore: func() error { return nil }, Log: zap.NewNop()})
		f.Open()
		return f
	}
	first, second, observer := open(config.ModeCRI), open(config.ModeCRI), open(config.ModeObserve)
	ended, end := context.WithCancel(t.Context())
	end()
	if !observer.TakeOver(ended) || !first.TakeOver(ended) {
		t.Error("a cleave that only observes keeps another from acting")
	}
	if second.TakeOver(ended) || !errors.Is(second.Unavailable(), errSecond) {
		t.Errorf("the second one acts too, or does not say why not: %v", second.Unavailable())
	}
	if err := first.Close(t.Context()); err != nil || !second.lockNode(t.Context()) || second.Unavailable() != nil {
		t.Errorf("the second one does not take over: %v, %v", err, second.Unavailable())
	}
	if err := errors.Join(second.Close(t.Context()), observer.Close(t.Context())); err != nil {
		t.Error(err)
	}
}
