package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// Undone lists what `cleave install` has set up and is no longer in effect. k is the running kubelet and images the runtime's
// folder of images; they are nil and empty while unknown.
func Undone(cfg config.Config, k *kubelet.Settings, images string) (out []string) {
	bypassed := ""
	if k != nil && !Diverted() {
		bypassed = bypasses(*k, cfg.Listen.Endpoint.String())
	}
	elsewhere := cfg.Snapshotter.Enabled() && images != "" && !cfg.Snapshotter.HasRoot(images)
	if bypassed == "" && !elsewhere {
		return nil // each scrape asks, so a node that works does not read the record
	}
	r, err := (&Installer{cfg: cfg, out: io.Discard}).record()
	if err != nil {
		return nil
	}
	if bypassed != "" && r.Note["kubelet"] != "" {
		out = append(out, bypassed)
	}
	if elsewhere && edited(r.Steps, ctdconfig.DefaultDropIn) != "" {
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
	return Undone(i.cfg, k, i.node.imageFolder(ctx))
}

// The two ways in which an install is suspended.
const (
	unfinishedText = "an install or uninstall is unfinished"
	// BypassedText says that calls go to containerd unchanged.
	BypassedText = "the pass-through serves in place of cleave"
)

// suspendedWithin is how long [Suspended] waits for the state directory and for systemd, either of which may hang.
const suspendedWithin = 2 * time.Second

// Suspended lists what keeps an install from working and is unknown to the daemon: an interrupted change, and a bypass. It takes
// the journal's lock for a moment, so it is for commands, and not for each scrape.
func Suspended(ctx context.Context, cfg config.Config) []string {
	ctx, cancel := context.WithTimeout(ctx, suspendedWithin)
	defer cancel()
	all, _ := wait.Call(ctx, func() (found []string, _ error) { //nolint:errcheck // then nothing is known
		i := &Installer{cfg: cfg, out: io.Discard}
		if errors.Is(i.installer().Ready(), transaction.ErrUnfinished) {
			found = append(found, unfinishedText)
		}
		if Bypassed(ctx, cfg) {
			found = append(found, BypassedText)
		}
		return found, nil
	})
	return all
}

// Bypassed reports whether cleave is installed, and the pass-through runs in its place.
func Bypassed(ctx context.Context, cfg config.Config) bool {
	if _, err := (&Installer{cfg: cfg, out: io.Discard}).record(); err != nil {
		return false
	}
	unit, err := properties(ctx, systemd.Passthrough, "ActiveState")
	return err == nil && unit["ActiveState"] == "active"
}

// bypasses says which calls of a kubelet don't go to an endpoint; empty if all do.
func bypasses(k kubelet.Settings, wanted string) string {
	if !sameSocket(k.RuntimeEndpoint.Value, wanted) {
		return fmt.Sprintf("the kubelet runs with %s (%s) instead of %s", k.RuntimeEndpoint.Value, k.RuntimeEndpoint.From, wanted)
	}
	return ImagesBypass(k)
}

// ImagesBypass says that a kubelet has a separate endpoint for images, and what to do about it; empty if it has none.
func ImagesBypass(k kubelet.Settings) string {
	images := k.EffectiveImageEndpoint()
	if sameSocket(images, k.RuntimeEndpoint.Value) {
		return ""
	}
	return fmt.Sprintf("the kubelet's calls for images go to %s (%s), past cleave: %s", images, k.ImageEndpoint.From, endpoint.ImageRemedy(images))
}
