package cell

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/version"
)

// Machine describes this machine for the page: kernel, version of cgroups, runc, and the version of cleave.
func Machine(ctx context.Context) (string, error) {
	kernel, err := os.ReadFile("/proc/sys/kernel/osrelease")
	if err != nil {
		return "", fmt.Errorf("ask for the kernel's version: %w", err)
	}
	cgroups := "v1"
	if _, err := os.Stat("/sys/fs/cgroup/cgroup.controllers"); err == nil {
		cgroups = "v2"
	}
	runc, err := exec.CommandContext(ctx, "runc", "--version").Output()
	if err != nil {
		return "", fmt.Errorf("ask for runc's version: %w", err)
	}
	first, _, _ := strings.Cut(strings.TrimSpace(string(runc)), "\n")
	return fmt.Sprintf("Linux %s, cgroups %s, %s, with cleave %s", strings.TrimSpace(string(kernel)), cgroups, strings.Replace(first, "runc version", "runc", 1), version.Release), nil
}
