package status

import (
	"os"
	"testing"

	"github.com/cleave-cri/cleave/integration/testnode"
)

// TestHistory: without reclaim, growth and starts are known after a kill and a handover.
func TestHistory(t *testing.T) {
	t.Parallel()
	if os.Getenv(longEnv) == "" {
		t.Skip("takes a minute: `make test-status` runs it")
	}
	n, ctx := start(t, "node"), t.Context()
	n.prints(t, "GREW   /dev/", "status", "--since", "6h")
	n.prints(t, `(?s)cleave \(process`, "timeline")
	n.run(ctx, t, "db", "sleep 12; fallocate -l 100M /data/wal"+stay)
	const grew = `(?s)shop/db +\+100.0Mi, now 100.0Mi.*by kind: pods' volumes \+100.0Mi`
	n.prints(t, grew, "status", "--since", "6h")

	testnode.Must(t, n.Cleave.Kill(ctx), n.Runtime.Restart(ctx), n.Cleave.Start(ctx))
	n.prints(t, grew, "status", "--since", "6h")
	old, err := n.Cleave.HandOver(ctx)
	testnode.Must(t, err)
	testnode.Must(t, old(ctx))
	for _, starts := range []string{`(cleave \(process.*){3}`, `(the container runtime \(process.*){2}`, `the kubelet \(process`} {
		n.prints(t, "(?s)"+starts, "timeline", "--control", n.Cleave.Socket()+".absent") // from the file alone
	}
}
