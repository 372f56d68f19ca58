// Package kube tests cleave's use of Kubernetes against a real API server and etcd: what its role
// allows and what fails without each part of it, evictions and budgets, and what stays known when
// the server is away. It needs root.
//
// No kubelet runs here: a test acts as the kubelet where a pod has to end. Evictions with a real
// one are in integration/crio.
package kube

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/namespaces"
	"github.com/cleave-cri/cleave/lab/wait"
)

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(run(m))
}

func run(m *testing.M) int {
	if os.Geteuid() != 0 {
		return m.Run() // every test checks its own requirements
	}
	inside, status, err := namespaces.Reexec(func(string) error {
		_, err := bin.Get(context.Background(), os.Stderr, "apiserver", "etcd")
		return err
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

// longEnv makes the server's absence last a minute.
const longEnv = "CLEAVE_KUBE"

// patience limits how long a test waits: far longer than it should take on a busy machine.
const patience = 4 * time.Minute

// eventually waits until try succeeds.
func eventually(t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	wait.Eventually(ctx, t, what, func() error { return try(ctx) })
}
