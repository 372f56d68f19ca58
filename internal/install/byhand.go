package install

import (
	"fmt"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/evict/admission"
	"github.com/cleave-cri/cleave/internal/lib/shell"
)

// ByHand is a manual procedure for a node that is not run by systemd.
type ByHand func(config.Config) string

// UninstallByHand takes cleave off the node.
func UninstallByHand(cfg config.Config) string {
	return fmt.Sprintf(`To undo a manual setup:
  1. set the kubelet's containerRuntimeEndpoint (or --container-runtime-endpoint) to %s, and restart it
  2. stop "cleave serve", and remove it from your service manager
  3. delete %s unless you want to keep cleave's records
%s.`, cfg.Runtime.Endpoint, cfg.StateDir, admission.Caveat)
}

// BypassByHand passes calls through, or ends that.
func BypassByHand(cfg config.Config) string {
	return fmt.Sprintf(`By hand: stop "cleave serve" and run "cleave serve --passthrough --listen %s --runtime-endpoint %s" in its place.
To undo that, stop it and run "cleave serve" again.`, shell.Quote(cfg.Listen.Endpoint.String()), shell.Quote(cfg.Runtime.Endpoint.String()))
}

// InstallByHand puts cleave between the kubelet and the runtime.
func InstallByHand(cfg config.Config) string {
	return fmt.Sprintf(`By hand:
  1. run "cleave serve" as a service: as root, after containerd, before the kubelet, with automatic restarts
  2. set the kubelet's containerRuntimeEndpoint (or --container-runtime-endpoint) to %s, and restart it
  3. run "cleave doctor"
To go back, set the endpoint to %s again, restart the kubelet, then stop cleave.
%s.
Alternatively, %s.`, cfg.Listen.Endpoint, cfg.Runtime.Endpoint, admission.Caveat, AsPod)
}
