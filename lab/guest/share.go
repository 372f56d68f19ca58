package guest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/lab/wait"
)

// ShareServer returns the path of virtiofsd, which serves a folder to a guest.
func ShareServer() (string, error) {
	for _, path := range []string{"/usr/libexec/virtiofsd", "/usr/lib/qemu/virtiofsd"} {
		if _, err := os.Stat(path); err == nil {
			return path, nil
		}
	}
	return "", errors.New("find virtiofsd: there is none; `go run ./integration/toolchain deps guest` installs it")
}

// shareTag names a share for qemu and for the guest.
func shareTag(index int) string { return "share" + strconv.Itoa(index) }

// shareArgs are qemu's arguments for the shares. Their servers read and write the guest's memory.
func (m machine) shareArgs() []string {
	if len(m.Shares) == 0 {
		return nil
	}
	args := []string{"-object", "memory-backend-memfd,id=memory,share=on,size=" + m.memory(), "-machine", "memory-backend=memory"}
	for i := range m.Shares {
		tag := shareTag(i)
		args = append(args, "-chardev", "socket,id="+tag+",path="+escape(m.at(tag)))
		args = append(args, "-device", "vhost-user-fs-pci,chardev="+tag+",tag="+tag)
	}
	return args
}

// mountShares returns the lines for the guest's shell that mount the shares.
func (m machine) mountShares() string {
	var script strings.Builder
	for i, dir := range m.Shares {
		fmt.Fprintf(&script, "mount --mkdir -t virtiofs %s %s || exit\n", shareTag(i), shell.Quote(dir))
	}
	return script.String()
}

// serveShares starts a server for each share. stop ends them, and has to be called after an error too.
func (m machine) serveShares(ctx context.Context, env []string) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	var servers sync.WaitGroup
	stop = func() {
		cancel()
		servers.Wait()
	}
	for i, dir := range m.Shares {
		if err := serve(ctx, &servers, env, dir, m.at(shareTag(i))); err != nil {
			return stop, fmt.Errorf("share %s: %w", dir, err)
		}
	}
	return stop, nil
}

// serve starts a server for dir that runs until ctx ends, and waits for its socket.
func serve(ctx context.Context, servers *sync.WaitGroup, env []string, dir, socket string) error {
	program, err := ShareServer()
	if err != nil {
		return err
	}
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, program, "--socket-path="+socket, "-o", "source="+dir, "-o", "sandbox=chroot", "-o", "cache=always")
	cmd.Env, cmd.Stdout, cmd.Stderr = env, &said, &said
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	servers.Go(func() {
		_ = cmd.Wait() //nolint:errcheck // it ends with the guest, or is killed
		close(exited)
	})
	err = wait.Poll(ctx, 20*time.Millisecond, exited, func() bool {
		_, err := os.Stat(socket)
		return err == nil
	})
	if errors.Is(err, wait.ErrExited) {
		return fmt.Errorf("virtiofsd ended with %s: %s", cmd.ProcessState, &said)
	}
	return err
}
