package install

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

const (
	// shimName is the prefix of a shim's program name (containerd, docs/shim "runtime binaries":
	// io.containerd.runc.v2 is containerd-shim-runc-v2).
	shimName = "containerd-shim-"
	// shimAddress is the flag with the socket of the containerd that started a shim, shimTTRPC the
	// variable with the socket to which it sends its containers' events (containerd 2.4,
	// core/runtime/v2/command.go).
	shimAddress = "-address"
	shimTTRPC   = "TTRPC_ADDRESS="
)

// strandedShims lists the shims of the containerd that listens on r.From which send events to
// another socket than r.TTRPC: these events would be lost. proc is the folder of processes,
// "/proc". A shim that can't be read is an error, since the answer is unknown then.
func strandedShims(proc string, r ctdconfig.Redirect) ([]string, error) {
	entries, err := os.ReadDir(proc)
	if err != nil {
		return nil, fmt.Errorf("look for shims: %w", err)
	}
	var out []string
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		args, err := words(filepath.Join(proc, e.Name(), "cmdline"))
		if err != nil {
			return nil, fmt.Errorf("look for shims: %w", err)
		}
		program := process.Identify(proc, pid, args)
		if !strings.HasPrefix(program.Name, shimName) && !strings.HasPrefix(program.Link, shimName) {
			continue
		}
		if endpoint.Socket(after(args, shimAddress)) != endpoint.Socket(r.From) {
			continue // of another containerd
		}
		variables, err := words(filepath.Join(proc, e.Name(), "environ"))
		if err != nil {
			return nil, fmt.Errorf("read the shim, process %s: %w", e.Name(), err)
		}
		if len(variables) == 0 {
			continue // it has ended meanwhile
		}
		var address string
		for _, v := range variables {
			if value, ok := strings.CutPrefix(v, shimTTRPC); ok {
				address = value
			}
		}
		if endpoint.Socket(address) != endpoint.Socket(r.TTRPC) {
			out = append(out, fmt.Sprintf("process %s, %s, container %s: %q instead of %s", e.Name(), program.Name, after(args, "-id"), address, r.TTRPC))
		}
	}
	return out, nil
}

// words reads a file of strings that each end with a zero byte. A process that has ended has none.
func words(path string) ([]string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var out []string
	for word := range bytes.SplitSeq(bytes.TrimRight(text, "\x00"), []byte{0}) {
		if len(word) > 0 {
			out = append(out, string(word))
		}
	}
	return out, nil
}

// after is the argument that follows a flag, empty if there is none.
func after(args []string, flag string) string {
	i := slices.Index(args, flag)
	if i < 0 || i+1 >= len(args) {
		return ""
	}
	return args[i+1]
}
