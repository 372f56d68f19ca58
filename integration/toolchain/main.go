// Command toolchain builds the real peers for tests and the demo, and installs the packages that
// they need from the distribution.
//
//	go run ./integration/toolchain get containerd ctr shim   build what the cache lacks, print the paths
//	go run ./integration/toolchain get all                   all but the older versions that only the compatibility matrix runs
//	go run ./integration/toolchain list                      what it can build
//	go run ./integration/toolchain releases                  list the releases of cleave that upgrades are tested from, oldest first
//	go run ./integration/toolchain check                     say in one line why tests can't run here, if they can't
//	go run ./integration/toolchain deps                      install missing distribution packages
//	go run ./integration/toolchain deps guest                install those that booting a guest needs
//	go run ./integration/toolchain deps nspawn               install those that booting a machine under systemd-nspawn needs
//	go run ./integration/toolchain deps browser              install those that tests of the page need
//	go run ./integration/toolchain deps gdu                  install gdu, for a benchmark
//
// # Moving a pin
//
// Each folder here is a module with tool directives for one set of peers. In it, run `go get -tool PACKAGE@VERSION` for each of
// its tools. critest is a test binary, so its module also needs `go get -t sigs.k8s.io/cri-tools/cmd/critest@VERSION`, and no
// `go mod tidy`. After a change of a kubelet or containerd, run `make matrix`. A test then checks that config/kubelet/proved.go
// has the kubelets that passed.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/integration/toolchain/distro"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/need"
)

func main() {
	cleanup.Main()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "toolchain:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out, progress io.Writer) error {
	const usage = "usage: toolchain get NAME... | get all | list | releases | check | deps [guest|nspawn|browser|gdu]"
	if len(args) == 0 {
		return fmt.Errorf("%s", usage)
	}
	switch {
	case args[0] == "get" && len(args) > 1:
		names := args[1:]
		if len(names) == 1 && names[0] == "all" {
			names = bin.Usual()
		}
		paths, err := bin.Get(ctx, progress, names...)
		if err != nil {
			return err
		}
		fmt.Fprintln(out, strings.Join(paths, "\n"))
		return nil
	case args[0] == "list" && len(args) == 1:
		fmt.Fprintln(out, strings.Join(bin.Names(), "\n"))
		return nil
	case args[0] == "releases" && len(args) == 1:
		fmt.Fprintln(out, strings.Join(bin.Releases(), "\n"))
		return nil
	case args[0] == "check" && len(args) == 1:
		return need.Machine(ctx)
	case args[0] == "deps" && len(args) == 1:
		return distro.Tests.Ensure(ctx, progress)
	case args[0] == "deps" && len(args) == 2 && slices.Contains([]distro.Set{distro.Guest, distro.Nspawn, distro.Browser, distro.Gdu}, distro.Set(args[1])):
		return distro.Set(args[1]).Ensure(ctx, progress)
	}
	return fmt.Errorf("%s; names are %s", usage, strings.Join(bin.Names(), ", "))
}
