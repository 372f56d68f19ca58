package testnode

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/lab/fakekubelet"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/podapi"
)

// FakeKubelet runs a fake kubelet on a node's cleave until the test ends, and returns a client of its
// API server. It is meant for [node.Options.Before]. TestMain must call [fakekubelet.Main].
func FakeKubelet(ctx context.Context, t testing.TB, n *node.Node, root, logs string, settings map[string]any) (*podapi.Client, error) {
	k, err := fakekubelet.Start(ctx, fakekubelet.Options{
		Dir: filepath.Join(n.Run.Dir(), "kubelet"), Endpoint: n.Cleave.Endpoint(), CgroupParent: n.Runtime.CgroupParent(), Env: n.Run.Env(),
		RootDir: root, PodLogsDir: logs, Settings: settings,
	})
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() {
		if err := k.Stop(context.WithoutCancel(ctx)); err != nil {
			t.Error(err)
		}
	})
	access, err := podapi.ReadKubeconfig(k.Kubeconfig())
	if err != nil {
		return nil, err
	}
	api := podapi.NewClient(access)
	t.Cleanup(api.Close)
	return api, nil
}
