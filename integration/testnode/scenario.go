package testnode

import (
	"context"
	"errors"
	"testing"

	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/lab/scenarionode"
)

// StartScenario makes the node that the text of a scenario describes, and does not play it. TestMain
// must call [scenarionode.Main].
func StartScenario(t testing.TB, o scenarionode.Options, text string) *scenarionode.Node {
	t.Helper()
	s, err := scenario.Parse(t.Name(), []byte(text))
	Must(t, err)
	Must(t, scenarionode.Ready(s, &o))
	n, err := scenarionode.Start(t.Context(), need.Lab(t), s, o)
	Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(n.Cleave.LogTail(25))
		}
		ctx := context.WithoutCancel(t.Context())
		if err := errors.Join(n.Cleave.Stop(ctx), n.Close(ctx)); err != nil {
			t.Log("left to the cleanup process:", err)
		}
	})
	return n
}
