package install

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// Undone lists what `cleave install` has set up and is no longer in effect. k is the running kubelet and images the runtime's
// folder of images; they are nil and empty while unknown.
func Undone(cfg config.Config, k *kubelet.Settings, images string) (out []string) {
	r, err := (&Installer{cfg: cfg, out: io.Discard}).record()
	if err != nil {
		return nil
	}
	if k != nil && r.Note["kubelet"] != "" {
		if why := bypasses(*k, cfg.Listen.Endpoint.String()); why != "" {
			out = append(out, why)
		}
	}
	if images != "" && edited(r.Steps, ctdconfig.DefaultDropIn) != "" && filepath.Clean(images) != filepath.Clean(cfg.Snapshotter.ImageRoot) {
		out = append(out, "containerd unpacks images to "+images+", and does not use the split snapshotter")
	}
	return out
}

// Undone is [Undone] for this node as it is now.
func (i *Installer) Undone(ctx context.Context) []string {
	var k *kubelet.Settings
	if s, err := i.Kubelet(ctx); err == nil {
		k = &s
	}
	images := ""
	_ = i.node.withStore(func(s *store) error { //nolint:errcheck // then it is unknown
		answer, err := s.images.ImageFsInfo(ctx, &runtimeapi.ImageFsInfoRequest{})
		for _, fs := range answer.GetImageFilesystems() {
			images = fs.GetFsId().GetMountpoint()
		}
		return err
	})
	return Undone(i.cfg, k, images)
}

// bypasses says which calls of a kubelet don't go to an endpoint; empty if all do.
func bypasses(k kubelet.Settings, wanted string) string {
	switch images := k.EffectiveImageEndpoint(); {
	case !sameSocket(k.RuntimeEndpoint.Value, wanted):
		return fmt.Sprintf("the kubelet runs with %s (%s) instead of %s", k.RuntimeEndpoint.Value, k.RuntimeEndpoint.From, wanted)
	case !sameSocket(images, wanted):
		return fmt.Sprintf("the kubelet's calls for images go to %s (%s), past cleave: %s", images, k.ImageEndpoint.From, endpoint.ImageRemedy(images))
	}
	return ""
}
