// Package crio tests mode crio as it is used: a real kubelet with pods of a real API server, on a
// real containerd with runc, through cleave, on filesystems of its own. It needs root; the programs
// are pinned in integration/toolchain.
//
// CRI-O's socket has a fixed path, so all of it runs in one mount namespace of its own (TH-6), one
// node at a time.
package crio

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/namespaces"
)

// cleaveEnv is the path of the program under test. Without it this checkout's is built.
const cleaveEnv = "CLEAVE_TEST_BINARY"

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	if os.Geteuid() != 0 {
		return m.Run() // every test checks its own requirements
	}
	inside, status, err := namespaces.Reexec(func(dir string) error {
		ctx := context.Background()
		if _, err := bin.Get(ctx, os.Stderr, "containerd", "shim", "kubelet", "apiserver", "etcd"); err != nil {
			return err
		}
		if os.Getenv(cleaveEnv) != "" {
			return nil
		}
		binary, err := program.Build(ctx, dir, program.Race)
		if err != nil {
			return err
		}
		return os.Setenv(cleaveEnv, binary)
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	if !inside {
		return status
	}
	return m.Run()
}

// patience limits how long a test waits: far longer than it should take on a busy machine.
const patience = 12 * time.Minute
