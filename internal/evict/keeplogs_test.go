package evict

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/evict/lastlogs"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/reclaimtest"
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// standalonePods returns an evictor for a node without an API server, and a pod of its runtime.
func standalonePods(t *testing.T) (*PodEvictor, *reclaimtest.Runtime, engine.Eviction) {
	t.Helper()
	cfg := config.Config{StateDir: t.TempDir(), Reclaim: config.Reclaim{EvictBy: config.EvictStandalone, KeepLogs: true}}
	logs := t.TempDir()
	runtime := reclaimtest.NewRuntime()
	runtime.RunContainer("u1", "app", runtime.Pull("app:1"))
	p := NewPodEvictor(cfg, node.Live{}, &reclaim.Containers{Runtime: runtime.Containers}, silent{}, nil, zap.NewNop())
	p.Logs.logDir = func() string { return logs }
	sandboxes, err := runtime.Containers.ListPodSandbox(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	m := sandboxes.GetItems()[0].GetMetadata()
	t.Cleanup(func() {
		if err := p.Logs.Close(); err != nil {
			t.Error(err)
		}
	})
	return p, runtime, engine.Eviction{UID: m.GetUid(), Namespace: m.GetNamespace(), Name: m.GetName()}
}

// silent is a Messenger without a cluster.
type silent struct{ Messenger }

func (silent) Evicting(context.Context, engine.Eviction) string { return "" }
func (silent) Evicted(*kube.Pod, engine.Eviction, string)       {}

func keptLogs(t *testing.T, p *PodEvictor) (out map[string]string) {
	t.Helper()
	f, err := os.Open(filepath.Join(p.Logs.stateDir, lastlogs.FileName))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close() //nolint:errcheck // only read
	list, err := lastlogs.Read(f)
	if err != nil {
		t.Fatal(err)
	}
	out = map[string]string{}
	for _, l := range list {
		out[l.Container+" "+filepath.Base(l.File)] = string(l.Text)
	}
	return out
}

// A pod that is evicted through the runtime is gone, and the ends of its newest logs are kept; a
// log that is a link is not followed.
func TestStandaloneEvictionKeepsLogs(t *testing.T) {
	t.Parallel()
	p, runtime, e := standalonePods(t)
	folder := filepath.Join(p.Logs.logDir(), strings.Join([]string{e.Namespace, e.Name, e.UID}, "_"))
	long := strings.Repeat("0123456789abcde\n", 2*lastlogs.MaxBytes/16)
	writeFile(t, filepath.Join(folder, "app", "9.log"), "the newest but one")
	writeFile(t, filepath.Join(folder, "app", "10.log"), long)
	writeFile(t, filepath.Join(folder, "app", "11.log.20260101-000000"), "rotated")
	writeFile(t, filepath.Join(folder, "quiet", "0.log"), "")
	secret := filepath.Join(t.TempDir(), "shadow")
	writeFile(t, secret, "secret")
	if err := errors.Join(os.Mkdir(filepath.Join(folder, "sly"), 0o755), os.Symlink(secret, filepath.Join(folder, "sly", "0.log"))); err != nil {
		t.Fatal(err)
	}
	if _, err := p.Evict(t.Context(), e, true); err != nil {
		t.Fatal(err)
	}
	if calls := strings.Join(runtime.Calls(), "\n"); !strings.Contains(calls, "RemovePodSandbox") {
		t.Errorf("calls:\n%s", calls)
	}
	want := map[string]string{"app 10.log": long[len(long)-lastlogs.MaxBytes:], "quiet 0.log": ""}
	if diff := cmp.Diff(want, keptLogs(t, p)); diff != "" {
		t.Error(diff)
	}
}

// An eviction continues if no log can be kept.
func TestEvictionWithoutLogs(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(*PodEvictor){
		"no logs":              func(*PodEvictor) {},
		"no folder":            func(p *PodEvictor) { p.Logs.logDir = func() string { return "/does/not/exist" } },
		"no state folder":      func(p *PodEvictor) { p.Logs.stateDir = "/does/not/exist" },
		"another one is stuck": func(p *PodEvictor) { p.Logs.reading.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, runtime, e := standalonePods(t)
			spoil(p)
			if _, err := p.Evict(t.Context(), e, true); err != nil {
				t.Error(err)
			}
			if calls := strings.Join(runtime.Calls(), "\n"); !strings.Contains(calls, "RemovePodSandbox") {
				t.Errorf("calls:\n%s", calls)
			}
		})
	}
}
