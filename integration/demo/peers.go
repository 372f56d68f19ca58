package main

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/runtime"
)

// runtimePrograms returns containerd and its shim: the machine's if they serve, else the toolchain's.
func runtimePrograms(ctx context.Context, out io.Writer) ([]string, error) {
	if programs := installedRuntime(ctx); programs != nil {
		fmt.Fprintln(out, "using", programs[0])
		return programs, nil
	}
	return bin.Get(ctx, out, "containerd", "shim")
}

// installedRuntime is the containerd in PATH and the shim beside it; nil if one is missing or too old.
func installedRuntime(ctx context.Context) []string {
	containerd, err := exec.LookPath("containerd")
	if err != nil {
		return nil
	}
	programs := []string{containerd, filepath.Join(filepath.Dir(containerd), "containerd-shim-runc-v2")}
	if _, err := exec.LookPath(programs[1]); err != nil {
		return nil
	}
	if runtime.CheckVersion(ctx, containerd) != nil {
		return nil
	}
	return programs
}

// crictlProgram is the machine's crictl, or else the toolchain's.
func crictlProgram(ctx context.Context) (string, error) {
	if path, err := exec.LookPath("crictl"); err == nil {
		return path, nil
	}
	return bin.Path(ctx, "crictl")
}
