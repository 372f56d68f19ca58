package nri_test

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/nri/pkg/adaptation"
	"github.com/containerd/nri/pkg/api"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/lib/nri"
	"github.com/cleave-cri/cleave/lab/wait"
)

// The runtime's side is NRI's own code, and starts after the gate.
func TestGateRefusesOnlyWhatItIsToldTo(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	gate := nri.Gate{Socket: filepath.Join(dir, "s"), Log: zap.NewNop(), Refuses: func(_ context.Context, uid, namespace, name string) string {
		if name == "fault" {
			panic("a fault")
		}
		return map[string]string{"u shop held": "it has to wait"}[uid+" "+namespace+" "+name]
	}}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	running.Go(func() { gate.Run(ctx) })

	adaptation.SetPluginRequestTimeout(time.Minute)
	runtime, err := adaptation.New("containerd", "v2.4.2",
		func(ctx context.Context, tell adaptation.SyncCB) error { _, err := tell(ctx, nil, nil); return err },
		func(context.Context, []*api.ContainerUpdate) ([]*api.ContainerUpdate, error) { return nil, nil },
		adaptation.WithSocketPath(gate.Socket), adaptation.WithPluginPath(dir+"/plugins"), adaptation.WithPluginConfigPath(dir+"/conf"))
	if err == nil {
		err = runtime.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer runtime.Stop()
	wait.Eventually(ctx, t, "the gate is connected", func() error {
		if !gate.Connected() {
			return errors.New("it is not")
		}
		return nil
	})
	defer runtime.BlockPluginSync().Unblock()
	for _, name := range []string{"held", "web", "fault", "held"} {
		pod := &api.PodSandbox{Uid: "u", Namespace: "shop", Name: name}
		_, err := runtime.CreateContainer(ctx, &api.CreateContainerRequest{Pod: pod, Container: &api.Container{Id: name}})
		if (err != nil) != (name == "held") || err != nil && !strings.Contains(err.Error(), "cleave: it has to wait") {
			t.Errorf("a container of %s: %v", name, err)
		}
	}
}
