package daemon

import (
	"context"
	"testing"

	"go.uber.org/zap"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/proxy"
)

// TestWhereLimitsAreKept: only where the snapshotter supports them and cleave may act; existing
// interceptors of the answer still run.
func TestWhereLimitsAreKept(t *testing.T) {
	t.Parallel()
	const method = runtimeapi.RuntimeService_CreateContainer_FullMethodName
	for _, tc := range []struct {
		name   string
		change func(*config.Config)
		want   bool
	}{
		{"all is there", func(*config.Config) {}, true},
		{"in mode crio", func(c *config.Config) { c.Mode = config.ModeCRIO }, true},
		{"in mode observe", func(c *config.Config) { c.Mode = config.ModeObserve }, false},
		{"without project quota", func(c *config.Config) { c.Snapshotter.ProjectQuota = false }, false},
		{"without the snapshotter", func(c *config.Config) { c.Snapshotter.ImageRoot, c.Snapshotter.ContainerRoot = "", "" }, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			cfg := config.Default()
			cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot, cfg.Snapshotter.ProjectQuota = "/a", "/b", true
			tc.change(&cfg)
			p := &process{cfg: cfg, log: zap.NewNop()}
			none := proxy.Config{Interceptors: map[string]proxy.AnswerFunc{}}
			p.openLimits(&none)
			if (p.limits != nil) != tc.want || (none.Interceptors[method] != nil) != tc.want {
				t.Fatalf("kept: %t, told of new containers: %t", p.limits != nil, none.Interceptors[method] != nil)
			}
			if !tc.want {
				return
			}
			if answer, err := none.Interceptors[method](t.Context(), []byte("its own")); answer != nil || err != nil {
				t.Errorf("the runtime's answer became %q, %v", answer, err)
			}
			other := proxy.Config{Interceptors: map[string]proxy.AnswerFunc{
				method: func(_ context.Context, answer []byte) ([]byte, error) {
					return append([]byte("better than "), answer...), nil
				},
			}}
			p.openLimits(&other)
			if answer, err := other.Interceptors[method](t.Context(), []byte("its own")); string(answer) != "better than its own" || err != nil {
				t.Errorf("the answer became %q, %v", answer, err)
			}
		})
	}
}
