// Package lease limits how many nodes change at once. The Helm chart creates N leases, and a node
// holds one while it installs, upgrades or uninstalls cleave.
//
// A lease never expires. A node that fails keeps its lease and writes the reason on it; one that
// does not come back just keeps it. Either stops the roll-out until an operator frees the lease.
//
// agent/rollout and kubectl may import it.
package lease

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
)

const (
	// Label marks the leases of the roll-out.
	Label = "cleave-cri.github.io/rollout"
	// failedKey is the annotation with the reason of a failure.
	failedKey = "cleave-cri.github.io/failed"
	// overdue is how long a node may hold a lease before that counts as a failure. An attempt with
	// all its checks and their undoing takes less.
	overdue = 30 * time.Minute
	// firstPause and lastPause bound the pause between two requests. Each is shortened by up to a
	// half at random, so that nodes that start together spread out.
	firstPause, lastPause = 10 * time.Second, 2 * time.Minute
	callLimit             = 10 * time.Second
	// reasonBytes bounds the reason on a lease, which all waiting nodes read.
	reasonBytes = 1000
)

// Lease is the state of one lease.
type Lease struct {
	Name string `json:"name"`
	// Node holds it since Since; empty if it is free.
	Node  string    `json:"node,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// Failed says why it stops the roll-out; empty if it does not.
	Failed string `json:"failed,omitempty"`

	object coordinationv1.Lease
}

// Leases are the leases in a namespace.
type Leases struct {
	// API is a client for any group of the API server.
	API       rest.Interface
	Namespace string
}

func (l Leases) path() string {
	return "/apis/coordination.k8s.io/v1/namespaces/" + l.Namespace + "/leases"
}

// List reads all leases.
func (l Leases) List(ctx context.Context) ([]Lease, error) {
	answer := l.API.Get().AbsPath(l.path()).Param("labelSelector", Label).Timeout(callLimit).MaxRetries(0).Do(ctx)
	var list coordinationv1.LeaseList
	body, _ := answer.Raw() //nolint:errcheck // Error has it, with the server's own words
	if err := answer.Error(); err != nil {
		return nil, fmt.Errorf("list the leases in namespace %s: %w", l.Namespace, err)
	}
	if err := json.Unmarshal(body, &list); err != nil {
		return nil, fmt.Errorf("read the leases in namespace %s: %w", l.Namespace, err)
	}
	out := make([]Lease, len(list.Items))
	for i, o := range list.Items {
		out[i] = Lease{Name: o.Name, object: o}
		if o.Spec.HolderIdentity == nil || *o.Spec.HolderIdentity == "" {
			continue
		}
		out[i].Node, out[i].Failed = *o.Spec.HolderIdentity, o.Annotations[failedKey]
		if o.Spec.AcquireTime != nil {
			out[i].Since = o.Spec.AcquireTime.Time
		}
		if out[i].Failed == "" && time.Since(out[i].Since) > overdue {
			out[i].Failed = fmt.Sprintf("it has not finished within %s", overdue)
		}
	}
	return out, nil
}

// set writes a lease, unless it has changed since it was read. An empty node frees it.
func (l Leases) set(ctx context.Context, old Lease, node, failed string) error {
	o := old.object.DeepCopy()
	o.APIVersion, o.Kind = "coordination.k8s.io/v1", "Lease"
	delete(o.Annotations, failedKey)
	switch {
	case node == "":
		o.Spec.HolderIdentity, o.Spec.AcquireTime = nil, nil
	case failed != "":
		metav1.SetMetaDataAnnotation(&o.ObjectMeta, failedKey, failed[:min(len(failed), reasonBytes)])
	default:
		o.Spec.HolderIdentity, o.Spec.AcquireTime = &node, &metav1.MicroTime{Time: time.Now()}
	}
	body, err := json.Marshal(o)
	if err == nil {
		err = l.API.Put().AbsPath(l.path(), old.Name).SetHeader("Content-Type", "application/json").Body(body).Timeout(callLimit).MaxRetries(0).Do(ctx).Error()
	}
	if err != nil {
		return fmt.Errorf("update lease %s: %w", old.Name, err)
	}
	return nil
}

// Free frees a lease, unless it has changed since it was read.
func (l Leases) Free(ctx context.Context, held Lease) error { return l.set(ctx, held, "", "") }

// Holds reports whether a node has a lease.
func (l Leases) Holds(ctx context.Context, node string) (bool, error) {
	all, err := l.List(ctx)
	return slices.ContainsFunc(all, func(l Lease) bool { return l.Node == node }), err
}

var errAllHeld = errors.New("all leases are held by other nodes")

// Take returns when a node holds a lease and no other has failed, or when ctx ends. It tells each
// new reason for waiting.
func (l Leases) Take(ctx context.Context, node string, tell func(why string)) error {
	return retry(ctx, tell, func() error { return l.try(ctx, node) })
}

func (l Leases) try(ctx context.Context, node string) error {
	// After a lease is taken all are read again: a node may have failed in between.
	for {
		all, err := l.List(ctx)
		if err != nil {
			return err
		}
		own := slices.IndexFunc(all, func(l Lease) bool { return l.Node == node })
		if i := slices.IndexFunc(all, func(l Lease) bool { return l.Failed != "" }); i >= 0 {
			if own >= 0 && all[own].Failed == "" {
				err = l.Free(ctx, all[own])
			}
			return errors.Join(fmt.Errorf("the roll-out is stopped, see `kubectl cleave rollout`: node %s failed: %s", all[i].Node, all[i].Failed), err)
		}
		if own >= 0 {
			return nil
		}
		if len(all) == 0 {
			return fmt.Errorf("namespace %s has no lease with the label %s", l.Namespace, Label)
		}
		free := slices.DeleteFunc(all, func(l Lease) bool { return l.Node != "" })
		if len(free) == 0 {
			return errAllHeld
		}
		if err := l.set(ctx, free[rand.N(len(free))], node, ""); apierrors.IsConflict(err) { //nolint:gosec // so that nodes don't all want the same
			return errAllHeld
		} else if err != nil {
			return err
		}
	}
}

// Finish frees a node's lease, or with failed stops the roll-out. It retries until ctx ends. A lease
// that an operator has freed meanwhile stays free.
func (l Leases) Finish(ctx context.Context, node, failed string, tell func(why string)) error {
	return retry(ctx, tell, func() error {
		all, err := l.List(ctx)
		i := slices.IndexFunc(all, func(l Lease) bool { return l.Node == node })
		switch {
		case i < 0:
			return err
		case failed == "":
			return l.Free(ctx, all[i])
		}
		return l.set(ctx, all[i], node, failed)
	})
}

func retry(ctx context.Context, tell func(why string), try func() error) error {
	said := ""
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		err := try()
		if err == nil {
			return nil
		}
		if why := err.Error(); why != said && ctx.Err() == nil {
			said = why
			tell(why)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause - rand.N(pause/2)): //nolint:gosec // no secret
		}
	}
}
