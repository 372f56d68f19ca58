package rollout

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"

	"github.com/cleave-cri/cleave/config"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
)

const (
	// roomUnit is the transient unit that runs [CheckRoom]. The pod waits roomWithin for it.
	roomUnit   = "cleave-rollout-room.service"
	roomWithin = time.Minute
	// configEnv passes it the configuration, in base64.
	configEnv = "CLEAVE_ROLLOUT_CONFIG"
	// ownProgram is the file of this process.
	ownProgram = "/proc/self/exe"
)

// CheckRoom prints why this program must not be copied to the node, or nothing if it may. It runs on the node.
func CheckRoom(ctx context.Context, out io.Writer) error {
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
	if short := in.CheckRoom(ctx, Dir, program.Size(), !hasVersion(Dir, current)); short != nil {
		_, err = fmt.Fprintln(out, short)
	}
	return err
}

// askForRoom has the node run [CheckRoom], since the pod sees neither its disks nor the kubelet's thresholds. systemd gets
// the program as a file descriptor, so the question itself takes no space.
//
// A node that can't run a program in this way is not refused: no retry would change that, and [Apply] checks again before it
// restarts the kubelet.
func askForRoom(ctx context.Context, socket string, configuration []byte, log io.Writer) error {
	answer, output, err := os.Pipe()
	if err != nil {
		return err
	}
	defer answer.Close() //nolint:errcheck // it is only read
	if err := errors.Join(startRoomUnit(ctx, socket, configuration, output), output.Close()); err != nil {
		if refused, _ := errors.AsType[godbus.Error](err); refused.Name == "org.freedesktop.systemd1.UnitExists" || ctx.Err() != nil {
			return fmt.Errorf("check the node's free space: %w", err) // an earlier pod's question is still open
		}
		fmt.Fprintln(log, "the node's free space is not checked:", err)
		return nil
	}
	if err := answer.SetReadDeadline(time.Now().Add(roomWithin)); err != nil {
		return err
	}
	switch why, err := io.ReadAll(answer); {
	case err != nil:
		return fmt.Errorf("check the node's free space: %w; see `journalctl -u %s` there", err, roomUnit)
	case len(why) > 0:
		return errors.New(strings.TrimSpace(string(why)))
	}
	return nil
}

func startRoomUnit(ctx context.Context, socket string, configuration []byte, output *os.File) error {
	program, err := os.Open(ownProgram)
	if err != nil {
		return err
	}
	defer program.Close() //nolint:errcheck // it is only read
	_, err = withSystemd(ctx, socket, func(c *dbus.Conn) (bool, error) {
		_, err := c.StartTransientUnitContext(ctx, roomUnit, "fail", []dbus.Property{
			dbus.PropDescription("Check that the node has room for cleave"),
			dbus.PropExecStart([]string{"/usr/bin/env", "/proc/self/fd/0", "rollout", "--check-room"}, false),
			property("StandardInputFileDescriptor", godbus.UnixFD(program.Fd())),
			property("StandardOutputFileDescriptor", godbus.UnixFD(output.Fd())),
			property("StandardError", "journal"),
			property("Environment", []string{configEnv + "=" + base64.StdEncoding.EncodeToString(configuration)}),
			// Later than the pod gives up, which must not take a kill for consent.
			property("RuntimeMaxUSec", uint64((2 * roomWithin).Microseconds())),
			property("CollectMode", "inactive-or-failed"),
		}, nil)
		return true, err
	})
	return err
}
