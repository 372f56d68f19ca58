package rollout

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"

	"github.com/cleave-cri/cleave/config"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/systemd"
)

const (
	// roomUnit is the transient unit that runs [ReportRoom]. The pod waits roomWithin for it.
	roomUnit   = "cleave-rollout-room.service"
	roomWithin = time.Minute
	// configEnv passes it the configuration, in base64. rollbackEnv is "true" for [nodeinstall.Copies.Rollback].
	configEnv, rollbackEnv = "CLEAVE_ROLLOUT_CONFIG", "CLEAVE_ROLLOUT_ROLLBACK"
	// ownProgram is the file of this process.
	ownProgram = "/proc/self/exe"
	// The answers of [ReportRoom].
	hasRoom, noRoom = "the node has room", "the node has no room: "
)

// errUnchecked says that the node did not run [ReportRoom], as with an old systemd or a security policy against it.
var errUnchecked = errors.New("the node's free space is not checked before the first copy")

// ReportRoom prints whether this program may be copied to the node. It runs there.
func ReportRoom(ctx context.Context, out io.Writer, uninstall bool) error {
	text, errText := base64.StdEncoding.DecodeString(os.Getenv(configEnv))
	cfg, errConfig := config.Parse(configEnv, text)
	program, errProgram := os.Stat(ownProgram)
	if err := errors.Join(errText, errConfig, errProgram); err != nil {
		return err
	}
	in, err := nodeinstall.New(cfg, io.Discard, nodeinstall.InstallByHand)
	if err != nil {
		return err
	}
	copies := nodeinstall.Copies{Bytes: map[string]int64{Dir: program.Size()}, First: !uninstall && !hasVersion(Dir, current), Rollback: os.Getenv(rollbackEnv) == "true"}
	if !uninstall {
		copies.Bytes[systemd.Executable] = program.Size()
	}
	answer := hasRoom
	if short := in.CheckRoom(ctx, copies); short != nil {
		answer = noRoom + short.Error()
	}
	_, err = fmt.Fprintln(out, answer)
	return err
}

// askForRoom has the node run [ReportRoom], since the pod sees neither its disks nor the kubelet's thresholds. systemd gets
// the program as a file descriptor, so asking takes no space.
func askForRoom(ctx context.Context, socket string, configuration []byte, uninstall, rollback bool, within time.Duration) error {
	answer, output, err := os.Pipe()
	if err != nil {
		return err
	}
	defer answer.Close() //nolint:errcheck // it is only read
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	err = errors.Join(startRoomUnit(ctx, socket, configuration, uninstall, rollback, output), output.Close())
	switch refused, _ := errors.AsType[godbus.Error](err); {
	case ctx.Err() != nil:
		return fmt.Errorf("ask systemd to check the node's free space: %w; see `systemctl status` on the node", ctx.Err())
	case refused.Name == "org.freedesktop.systemd1.UnitExists":
		return errors.New(roomUnit + " is still checking the node's free space")
	case err != nil:
		return fmt.Errorf("%w: %w", errUnchecked, err)
	}
	if err := answer.SetReadDeadline(time.Now().Add(within)); err != nil {
		return err
	}
	return readRoom(answer)
}

// readRoom reads all that roomUnit prints, which includes errors and warnings.
func readRoom(output io.Reader) error {
	all, err := io.ReadAll(output)
	text := strings.TrimSpace(string(all))
	switch _, why, refused := strings.Cut(text, noRoom); {
	case refused:
		return errors.New(why)
	case strings.Contains(text, hasRoom):
		return nil
	case err != nil:
		return fmt.Errorf("check the node's free space: %w; a disk or containerd may hang", err)
	}
	return fmt.Errorf("%w: %s printed %q", errUnchecked, roomUnit, text)
}

func startRoomUnit(ctx context.Context, socket string, configuration []byte, uninstall, rollback bool, output *os.File) error {
	program, err := os.Open(ownProgram)
	if err != nil {
		return err
	}
	defer program.Close() //nolint:errcheck // it is only read
	_, err = withSystemd(ctx, socket, func(c *dbus.Conn) (bool, error) {
		_, err := c.StartTransientUnitContext(ctx, roomUnit, "fail", []dbus.Property{
			dbus.PropDescription("Check that the node has room for cleave"),
			dbus.PropExecStart([]string{"/usr/bin/env", "/proc/self/fd/0", "rollout", "--check-room", "--uninstall=" + strconv.FormatBool(uninstall)}, false),
			property("StandardInputFileDescriptor", godbus.UnixFD(program.Fd())),
			property("StandardOutputFileDescriptor", godbus.UnixFD(output.Fd())),
			property("StandardErrorFileDescriptor", godbus.UnixFD(output.Fd())),
			property("Environment", []string{configEnv + "=" + base64.StdEncoding.EncodeToString(configuration), rollbackEnv + "=" + strconv.FormatBool(rollback)}),
			// The pod times out first, so that a hang blocks the node.
			property("RuntimeMaxUSec", uint64((2 * roomWithin).Microseconds())),
			property("CollectMode", "inactive-or-failed"),
		}, nil)
		return true, err
	})
	return err
}
