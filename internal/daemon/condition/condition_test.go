package condition_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/zap"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/daemon/condition"
)

// node keeps the conditions that are written to it.
type node struct {
	corev1.Node
	down    bool
	written []corev1.NodeCondition
}

var errDown = errors.New("the API server is down")

func (n *node) NodeObject(context.Context) (*corev1.Node, error) {
	if n.down {
		return nil, errDown
	}
	return &n.Node, nil
}

func (n *node) PatchCondition(_ context.Context, c corev1.NodeCondition) error {
	if n.down {
		return errDown
	}
	n.written = append(n.written, c)
	return nil
}

// play gives a keeper a check every 5 s. Each letter is one: fine, short, broken, or broken while the API server is down.
func play(t *testing.T, n *node, checks string) (written []string) {
	t.Helper()
	broken := finding.Findings{{Kind: "read-only", Severity: finding.Critical, Broken: true}}
	findings := map[rune]finding.Findings{'s': {{Kind: "short", Severity: finding.Critical}}, 'b': broken, 'd': broken}
	keeper := condition.Keeper{Connect: func() (condition.NodeAPI, error) { return n, nil }, Log: zap.NewNop()}
	for i, check := range checks {
		n.down = check == 'd'
		before := len(n.written)
		keeper.Update(t.Context(), findings[check])
		for _, c := range n.written[before:] {
			written = append(written, fmt.Sprint(i, " ", c.Status, " ", c.Reason))
		}
		<-time.After(5 * time.Second)
	}
	return written
}

func TestKeeper(t *testing.T) {
	t.Parallel()
	for checks, want := range map[string][]string{
		"fssssssf":     {"0 False NoFault"},
		"fbbbfbbbf":    {"0 False NoFault"},
		"fbbbbbfbffff": {"0 False NoFault", "4 True ReadOnly", "11 False NoFault"},
		"fdddddb":      {"0 False NoFault", "6 True ReadOnly"},
	} {
		synctest.Test(t, func(t *testing.T) {
			if diff := cmp.Diff(want, play(t, &node{}, checks)); diff != "" {
				t.Errorf("%s (-want +got):\n%s", checks, diff)
			}
		})
	}
}

// A health check counts from the transition, so a restart of cleave must neither clear the condition nor date it anew.
func TestRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		since := metav1.NewTime(time.Now().Add(-time.Hour))
		n := &node{}
		n.Status.Conditions = []corev1.NodeCondition{{Type: condition.Type, Status: corev1.ConditionTrue, Reason: "ReadOnly", LastTransitionTime: since}}
		written := play(t, n, "fbb")
		if len(written) != 1 || written[0] != "1 True ReadOnly" || !n.written[0].LastTransitionTime.Equal(&since) {
			t.Errorf("it has written %+v", n.written)
		}
	})
}
