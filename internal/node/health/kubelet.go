package health

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/lib/process"
)

const kubeletUnit = "kubelet"

// startingFor is for how long a kubelet may be one that ends right after each start.
const startingFor = 10 * time.Second

// checkKubelet finds a kubelet that is stopped by a signal, and one that has had pods and is not running or keeps ending.
func (k *check) checkKubelet(ctx context.Context) {
	if k.kubelet != nil {
		if process.IsStopped(k.kubelet.PID) {
			k.found.Kubelet = detect.Service{Unit: kubeletUnit, Down: "is stopped by a signal", StoppedPID: k.kubelet.PID}
			return
		}
		if time.Since(k.kubelet.Started) > startingFor {
			return
		}
	}
	pods := filepath.Join(k.cfg.Filesystems.NodeFS, "pods")
	state, _ := probe(ctx, &k.probes, kubeletUnit, func() (string, error) { return unitState(ctx, pods), nil }) //nolint:errcheck // then that is unknown
	if state == "" {
		return
	}
	lastError := k.fatalError(ctx, kubeletUnit)
	if state != "active" {
		k.found.Kubelet = detect.Service{Unit: kubeletUnit, Down: "is not running", Error: lastError}
	} else if lastError != "" {
		k.found.Kubelet = detect.Service{Unit: kubeletUnit, Down: "has failed, and is starting again", Error: lastError}
	}
}

// unitState is the ActiveState of the kubelet's unit. It is empty if there is no such unit, and on a node that has not joined
// a cluster yet, where the kubelet fails until it gets its configuration.
func unitState(ctx context.Context, pods string) string {
	for _, needed := range []string{"/run/systemd/system", pods} {
		if _, err := os.Stat(needed); err != nil {
			return ""
		}
	}
	cmd := exec.CommandContext(ctx, "systemctl", "show", "--property=LoadState,ActiveState", kubeletUnit+".service")
	cmd.Env = []string{"SYSTEMD_IGNORE_CHROOT=1"} // cleave's pods reach the node by chroot(2)
	out, err := cmd.Output()
	properties := strings.Fields(string(out))
	if err != nil || !slices.Contains(properties, "LoadState=loaded") {
		return ""
	}
	for _, property := range properties {
		if state, found := strings.CutPrefix(property, "ActiveState="); found {
			return state
		}
	}
	return ""
}
