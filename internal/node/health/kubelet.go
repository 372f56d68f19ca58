package health

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

const kubeletUnit = "kubelet"

// checkKubelet finds a kubelet that is stopped by a signal, and one that has had pods and whose unit is not active.
func (k *check) checkKubelet(ctx context.Context) {
	found := &k.found.Kubelet
	if k.kubelet != nil {
		if stat, err := process.Read(k.kubelet.PID, procfs.Proc.Stat); err == nil && stat.State == "T" {
			found.Down = "is stopped by a signal"
			found.Unit = kubeletUnit
		}
		return
	}
	pods := filepath.Join(k.cfg.Filesystems.NodeFS, "pods")
	isDown, _ := probe(ctx, &k.probes, kubeletUnit, func() (bool, error) { return unitIsDown(ctx, pods), nil }) //nolint:errcheck // then that is unknown
	if isDown {
		found.Down = "is not running"
		found.Unit = kubeletUnit
		found.Error = k.fatalError(ctx, kubeletUnit)
	}
}

// unitIsDown is false on a node that has not joined a cluster yet, where the kubelet fails until it gets its configuration.
func unitIsDown(ctx context.Context, pods string) bool {
	for _, needed := range []string{"/run/systemd/system", pods} {
		if _, err := os.Stat(needed); err != nil {
			return false
		}
	}
	cmd := exec.CommandContext(ctx, "systemctl", "show", "--property=LoadState,ActiveState", kubeletUnit+".service")
	cmd.Env = []string{"SYSTEMD_IGNORE_CHROOT=1"} // cleave's pods reach the node by chroot(2)
	out, err := cmd.Output()
	properties := strings.Fields(string(out))
	return err == nil && slices.Contains(properties, "LoadState=loaded") && !slices.Contains(properties, "ActiveState=active")
}
