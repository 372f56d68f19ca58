package rollout

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/systemd"
)

// resumeUnit exists during a change, and takes it up again after a reboot. The pod can't: a node that is half changed may
// start no pods.
const resumeUnit = "cleave-rollout-resume.service"

const resumeText = `# Written for one change of cleave's Helm chart, and deleted at its end.
[Unit]
Description=Resume the change of cleave that a reboot has interrupted
After=containerd.service kubelet.service

[Service]
Type=oneshot
# It fails if the chart's pod was faster.
ExecStart=-/usr/bin/env systemd-run --unit=` + unit + ` --property=Restart=` + restartWhen + ` --property=KillMode=mixed /usr/bin/env sh -c "` + applyScript + `"
`

func (c change) resumeFiles() (file, link string) {
	dir := filepath.Join(c.root, systemd.AdminDir)
	return filepath.Join(dir, resumeUnit), filepath.Join(dir, "multi-user.target.wants", resumeUnit)
}

// armResume has the next boot resume the change.
func (c change) armResume() error {
	file, link := c.resumeFiles()
	err := errors.Join(
		writeFile(file, []byte(resumeText), 0o644),
		os.MkdirAll(filepath.Dir(link), 0o755),
	)
	if err == nil {
		err = os.Symlink(filepath.Join(systemd.AdminDir, resumeUnit), link)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return block(fmt.Errorf("the node is unchanged, because %s could not be written: %w", resumeUnit, err))
	}
	return nil
}

func (c change) disarmResume() {
	file, link := c.resumeFiles()
	_, _ = os.Remove(link), os.Remove(file) //nolint:errcheck // without a change that is running the unit does nothing
}

func shuttingDown(ctx context.Context) bool {
	state, _ := exec.CommandContext(ctx, "systemctl", "is-system-running").Output() //nolint:errcheck // it fails for that state
	return strings.TrimSpace(string(state)) == "stopping"
}

// errSuperseded is why a change stops replacing pods.
var errSuperseded = errors.New("the chart's values have changed meanwhile")

// unlessSuperseded runs something that replaces pods, and cancels it when a pod with other values waits for its turn.
func (c change) unlessSuperseded(ctx context.Context, do func(context.Context)) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	look := func() {
		if _, err := os.Stat(filepath.Join(c.dir, supersededFile)); err == nil {
			cancel(errSuperseded)
		}
	}
	look()
	go func() { // ends with ctx
		for wait.For(ctx, lookEvery/4, nil) {
			look()
		}
	}()
	do(ctx)
}
