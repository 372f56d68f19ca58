package need

import (
	"context"
	"fmt"
	"os"
	"syscall"

	"github.com/cleave-cri/cleave/lab/cleanup"
)

// overlayMagic is the type of overlayfs in statfs(2).
const overlayMagic = 0x794c7630

// Machine checks what all tests with pods need of the machine, so that a suite can stop with one line
// before it builds or starts anything. Unless RequireEnv is set it accepts any machine.
func Machine(ctx context.Context) error {
	if os.Getenv(RequireEnv) != "1" || os.Geteuid() != 0 {
		return nil
	}
	var temp syscall.Statfs_t
	if err := syscall.Statfs(os.TempDir(), &temp); err != nil {
		return fmt.Errorf("look at the temporary folder %s: %w; set TMPDIR to another one", os.TempDir(), err)
	}
	if temp.Type == overlayMagic {
		return fmt.Errorf("%s is on overlayfs, which can't hold containers' layers: start the container with --volume /tmp, or set TMPDIR to a folder on a disk", os.TempDir())
	}
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		return fmt.Errorf("find loop devices: %w; run `modprobe loop`, and start a container with --privileged --volume /dev:/dev", err)
	}
	run, err := cleanup.StartRun(ctx, cleanup.Options{})
	if err != nil {
		return err
	}
	return run.Close(ctx)
}
