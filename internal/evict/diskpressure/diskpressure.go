// Package diskpressure tells whether the kubelet is freeing space for an eviction threshold, and reports DiskPressure in its place.
package diskpressure

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// askEvery is how often the node's condition is read, and how long the kubelet is given to set it.
	askEvery = time.Minute
	// askTimeout is short because a call of the kubelet may be waiting.
	askTimeout = 500 * time.Millisecond
)

// Tracker follows the kubelet, which begins at a threshold and goes on until the minimum reclaim is available too.
// Between the two a disk's figures don't tell, so the node's condition does: a shortage may have been before this
// process, or too brief for one of the two to see. Without the condition the last answer stands.
//
// It is not safe for concurrent use.
type Tracker struct {
	// Condition says whether the node has DiskPressure.
	Condition func(context.Context) (has, known bool)

	acting  bool
	nextAsk time.Time
}

// Acting takes the present figures, and says whether the kubelet may be acting for a disk.
func (t *Tracker) Acting(ctx context.Context, thresholds []engine.Threshold, seen engine.Observations) bool {
	switch now := time.Now(); {
	case engine.DisksClear(thresholds, seen):
		t.acting = false
	case engine.DisksShort(thresholds, seen):
		t.acting, t.nextAsk = true, now.Add(askEvery)
	case !now.Before(t.nextAsk):
		t.nextAsk = now.Add(askEvery)
		if has, known := t.Condition(ctx); known {
			t.acting = has
		}
	}
	return t.acting
}

// FromAPIServer returns a [Tracker.Condition] that connects when it is first needed.
func FromAPIServer(connect func() (*kube.Client, error)) func(context.Context) (has, known bool) {
	var client *kube.Client
	return func(ctx context.Context) (has, known bool) {
		if client == nil {
			connected, err := connect()
			if err != nil {
				return false, false
			}
			client = connected
		}
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		since, err := Since(ctx, client)
		return since != nil, err == nil
	}
}

// ErrUnset says that the node does not have the condition yet, or that its kubelet has stopped reporting it.
var ErrUnset = errors.New("the node does not say whether it has DiskPressure")

// Since is since when a client's node has DiskPressure; nil if it has not.
func Since(ctx context.Context, client *kube.Client) (*time.Time, error) {
	object, err := client.NodeObject(ctx)
	if err != nil {
		return nil, err
	}
	return SinceOf(object)
}

// SinceOf is [Since] for a node that was read.
func SinceOf(object *corev1.Node) (*time.Time, error) {
	for _, c := range object.Status.Conditions {
		switch {
		case c.Type != corev1.NodeDiskPressure:
		case c.Status == corev1.ConditionTrue:
			return &c.LastTransitionTime.Time, nil
		case c.Status == corev1.ConditionFalse:
			return nil, nil
		}
	}
	return nil, ErrUnset
}
