// Package condition keeps the node's condition CleaveStorageBroken. A node may be replaced for it, so it follows only findings
// that prove broken storage, and only when they last.
package condition

import (
	"context"
	"fmt"
	"strings"
	"time"

	"go.uber.org/zap"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/kube"
)

// Type is the condition's.
const Type = detect.BrokenCondition

const (
	// settle is for how long the findings have to agree before the condition changes.
	settle = 15 * time.Second
	// heartbeat is how often an unchanged condition is written.
	heartbeat = 5 * time.Minute
	// callLimit is how long the API server may take.
	callLimit = 10 * time.Second
)

// NodeAPI reads and writes this node at the API server.
type NodeAPI interface {
	NodeObject(ctx context.Context) (*corev1.Node, error)
	PatchCondition(ctx context.Context, condition corev1.NodeCondition) error
}

// Keeper writes the condition. One goroutine uses it.
type Keeper struct {
	// Connect is called until it succeeds, and again after a refusal. The client is kept: its credentials may be on the disk that breaks.
	Connect func() (NodeAPI, error)
	Log     *zap.Logger

	api NodeAPI
	// isBroken is what the findings have said since agreeSince, which is zero before the first.
	isBroken   bool
	agreeSince time.Time
	// written is the condition at the API server; nil until that was read.
	written *corev1.NodeCondition
	// problem is the last error that was logged.
	problem string
}

// Update takes the findings of one check.
func (k *Keeper) Update(ctx context.Context, findings finding.Findings) {
	now := time.Now()
	proofs := findings.Broken()
	if isBroken := len(proofs) > 0; isBroken != k.isBroken || k.agreeSince.IsZero() {
		k.isBroken = isBroken
		k.agreeSince = now
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	err := k.write(ctx, proofs, now)
	if kube.Denied(err) {
		k.api = nil
	}
	switch {
	case err == nil:
		k.problem = ""
	case err.Error() != k.problem:
		k.problem = err.Error()
		k.Log.Warn("the node's condition is not up to date", zap.String("condition", string(Type)), zap.Error(err))
	}
}

func (k *Keeper) write(ctx context.Context, proofs finding.Findings, now time.Time) error {
	if err := k.read(ctx); err != nil {
		return err
	}
	wanted := conditionOf(proofs, now)
	wasTrue := k.written.Status == corev1.ConditionTrue
	changes := wasTrue != k.isBroken
	if changes && now.Sub(k.agreeSince) < settle {
		return nil
	}
	if wanted.Status == k.written.Status {
		if wanted.Reason == k.written.Reason && now.Sub(k.written.LastHeartbeatTime.Time) < heartbeat {
			return nil
		}
		wanted.LastTransitionTime = k.written.LastTransitionTime // a health check counts from there
	}
	if err := k.api.PatchCondition(ctx, wanted); err != nil {
		return fmt.Errorf("write the condition: %w", err)
	}
	if changes {
		k.Log.Warn("the node's condition has changed", zap.String("condition", string(Type)), zap.Bool("broken", k.isBroken), zap.String("message", wanted.Message))
	}
	k.written = &wanted
	return nil
}

// read connects, and gets the condition that an earlier process may have left.
func (k *Keeper) read(ctx context.Context) error {
	if k.api == nil {
		api, err := k.Connect()
		if err != nil {
			return fmt.Errorf("connect to the API server: %w", err)
		}
		k.api = api
	}
	if k.written != nil {
		return nil
	}
	node, err := k.api.NodeObject(ctx)
	if err != nil {
		return fmt.Errorf("read the node: %w", err)
	}
	k.written = &corev1.NodeCondition{}
	for _, c := range node.Status.Conditions {
		if c.Type == Type {
			k.written = &c
		}
	}
	return nil
}

func conditionOf(proofs finding.Findings, now time.Time) corev1.NodeCondition {
	c := corev1.NodeCondition{
		Type: Type, Status: corev1.ConditionFalse, Reason: "NoFault", Message: "no disk or database of the node is known to be broken",
		LastHeartbeatTime: metav1.NewTime(now), LastTransitionTime: metav1.NewTime(now),
	}
	if len(proofs) > 0 {
		c.Status = corev1.ConditionTrue
		c.Reason = reasonOf(proofs[0].Kind)
		c.Message = proofs[0].Summary
	}
	return c
}

// reasonOf writes a kind as Kubernetes writes reasons: read-only becomes ReadOnly.
func reasonOf(kind finding.Kind) string {
	var reason strings.Builder
	for word := range strings.SplitSeq(string(kind), "-") {
		reason.WriteString(strings.ToUpper(word[:1]) + word[1:])
	}
	return reason.String()
}
