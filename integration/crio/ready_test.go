package crio

import (
	"context"
	"os"
	"testing"

	"golang.org/x/sync/errgroup"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
)

// TestARestartLeavesTheRuntimeReady: a call that has waited in systemd's socket comes before the NRI plugin has registered.
// One answer that the runtime is not ready would make the node NotReady.
func TestARestartLeavesTheRuntimeReady(t *testing.T) {
	c := start(t, options{})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	daemon := c.node.Cleave
	testnode.Must(t, daemon.Stop(ctx), daemon.Hold())
	defer func() { testnode.Must(t, daemon.Release()) }()
	firstAnswer := func() *runtimeapi.RuntimeCondition {
		client := testnode.Dial(t, daemon.Endpoint())
		var starting errgroup.Group
		starting.Go(func() error { return daemon.Start(ctx) })
		ready := testnode.RuntimeReady(ctx, t, client)
		testnode.Must(t, starting.Wait(), daemon.Stop(ctx))
		return ready
	}
	for round := range 5 {
		if ready := firstAnswer(); !ready.GetStatus() {
			t.Errorf("after restart %d the runtime is not ready: %v", round+1, ready)
		}
	}

	socket := c.node.Runtime.NRISocket()
	testnode.Must(t, os.Rename(socket, socket+".away"))
	if ready := firstAnswer(); ready.GetStatus() || ready.GetReason() != "NRIPluginNotRegistered" {
		t.Errorf("without NRI the runtime's condition is %v", ready)
	}
}
