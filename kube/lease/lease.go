// Package lease limits how many nodes change at once. There are N leases, and a node
// holds one while it installs, upgrades or uninstalls cleave.
//
// A lease never expires. A node that fails keeps its lease and writes the reason on it; one that
// does not come back just keeps it. Either stops the roll-out until an operator frees the lease. The
// lease of a node that is deleted before it has failed comes free by itself.
//
// internal/rollout and kubectl may import it.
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
	// policyKey is the annotation that keeps Helm from deleting a held lease, and a failure with it, when the chart gets fewer.
	// An upgrade or a rollback reads it from the live object, and an uninstall does not.
	policyKey = "helm.sh/resource-policy"
	// overdue is how long a node may hold a lease before that counts as a failure. An attempt takes
	// minutes, unless several evictions and checks run into their limits.
	overdue = 30 * time.Minute
	// firstPause and lastPause bound the pause between two requests, which is a quarter of the wait so far.
	// Each is shortened by up to a half at random, so that nodes that start together spread out.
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
	// Count is how many there should be; with 0 those that exist are used.
	Count int
}

var leaseType = metav1.TypeMeta{APIVersion: "coordination.k8s.io/v1", Kind: "Lease"}

func (l Leases) path() string {
	return "/apis/coordination.k8s.io/v1/namespaces/" + l.Namespace + "/leases"
}

func (Leases) get(ctx context.Context, r *rest.Request, into any) error {
	answer := r.Timeout(callLimit).MaxRetries(0).Do(ctx)
	body, _ := answer.Raw() //nolint:errcheck // Error has it, with the server's own words
	if err := answer.Error(); err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}

func send(ctx context.Context, r *rest.Request, body []byte) error {
	return r.SetHeader("Content-Type", "application/json").Body(body).Timeout(callLimit).MaxRetries(0).Do(ctx).Error()
}

// List reads all leases.
func (l Leases) List(ctx context.Context) ([]Lease, error) {
	var list coordinationv1.LeaseList
	if err := l.get(ctx, l.API.Get().AbsPath(l.path()).Param("labelSelector", Label), &list); err != nil {
		return nil, fmt.Errorf("list the leases in namespace %s: %w", l.Namespace, err)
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

// update writes a change of a lease, unless the lease has changed since it was read.
func (l Leases) update(ctx context.Context, old Lease, change func(*coordinationv1.Lease)) error {
	o := old.object.DeepCopy()
	o.TypeMeta = leaseType
	change(o)
	body, err := json.Marshal(o)
	if err == nil {
		err = send(ctx, l.API.Put().AbsPath(l.path(), old.Name), body)
	}
	if err != nil {
		return fmt.Errorf("update lease %s: %w", old.Name, err)
	}
	return nil
}

func free(o *coordinationv1.Lease) {
	o.Spec.HolderIdentity, o.Spec.AcquireTime = nil, nil
	delete(o.Annotations, failedKey)
	delete(o.Annotations, lostKey)
	delete(o.Annotations, policyKey)
}

func fail(o *coordinationv1.Lease, why string) {
	metav1.SetMetaDataAnnotation(&o.ObjectMeta, failedKey, why[:min(len(why), reasonBytes)])
}

// Free frees a lease, unless it has changed since it was read.
func (l Leases) Free(ctx context.Context, held Lease) error { return l.update(ctx, held, free) }

// Holds reports whether a node has a lease.
func (l Leases) Holds(ctx context.Context, node string) (bool, error) {
	all, err := l.List(ctx)
	return slices.ContainsFunc(all, func(l Lease) bool { return l.Node == node }), err
}

var errAllHeld = errors.New("all leases are held by other nodes")

// ErrStopped says that a node has failed.
var ErrStopped = errors.New("the roll-out is stopped")

// Take returns when a node holds a lease and no other has failed, or when ctx ends. It tells each
// new reason for waiting.
func (l Leases) Take(ctx context.Context, node string, tell func(why error)) error {
	tries := 0 // Helm creates its leases after the DaemonSet, and fails if they exist
	return retry(ctx, tell, func() error { tries++; return l.try(ctx, node, tries > 1) })
}

func (l Leases) try(ctx context.Context, node string, create bool) error {
	// After a lease is written all are read again: a node may have failed in between.
	for {
		all, err := l.List(ctx)
		if err != nil {
			return err
		}
		if create && len(all) < l.Count {
			if err := l.create(ctx, all); err != nil {
				return err
			}
			create = false
			continue
		}
		if found, err := l.freeLost(ctx, all, node); err != nil {
			return err
		} else if found {
			continue
		}
		own := slices.IndexFunc(all, func(l Lease) bool { return l.Node == node })
		if i := slices.IndexFunc(all, func(l Lease) bool { return l.Failed != "" }); i >= 0 {
			if own >= 0 && all[own].Failed == "" {
				err = l.Free(ctx, all[own])
			}
			return errors.Join(fmt.Errorf("%w, see `kubectl cleave rollout`: node %s failed: %s", ErrStopped, all[i].Node, all[i].Failed), err)
		}
		if own >= 0 {
			return nil
		}
		if len(all) == 0 {
			return fmt.Errorf("namespace %s has no lease with the label %s", l.Namespace, Label)
		}
		open, err := l.openTo(ctx, all, node)
		if err != nil {
			return err
		}
		take := func(o *coordinationv1.Lease) {
			o.Spec.HolderIdentity, o.Spec.AcquireTime = &node, &metav1.MicroTime{Time: time.Now()}
			delete(o.Annotations, failedKey)
			metav1.SetMetaDataAnnotation(&o.ObjectMeta, policyKey, "keep")
		}
		if err := l.update(ctx, open[rand.N(len(open))], take); apierrors.IsConflict(err) { // so that nodes don't all want the same
			return errAllHeld
		} else if err != nil {
			return err
		}
	}
}

// openTo returns the leases that a node may take, or why there are none. All nodes of the control
// plane share the first one, so that no two members of etcd are restarted at once. Other nodes take it last.
func (l Leases) openTo(ctx context.Context, all []Lease, node string) ([]Lease, error) {
	open := slices.DeleteFunc(slices.Clone(all), func(one Lease) bool { return one.Node != "" || !l.withinCount(one) })
	if len(open) == 0 {
		return nil, errAllHeld
	}
	var n metav1.PartialObjectMetadata
	if err := l.get(ctx, l.API.Get().AbsPath("/api/v1/nodes", node), &n); err != nil && !apierrors.IsNotFound(err) {
		return nil, fmt.Errorf("get the role of node %s: %w", node, err)
	}
	hasRole := func(role string) bool { return metav1.HasLabel(n.ObjectMeta, "node-role.kubernetes.io/"+role) }
	first := all[0] // the API server lists by name
	if !hasRole("control-plane") && !hasRole("etcd") {
		if len(open) > 1 && open[0].Name == first.Name {
			return open[1:], nil
		}
		return open, nil
	}
	if open[0].Name != first.Name {
		return nil, fmt.Errorf("nodes of the control plane take only lease %s, which node %s holds", first.Name, first.Node)
	}
	return open[:1], nil
}

// Finish frees a node's lease, or with failed stops the roll-out. It retries until ctx ends. A lease
// that an operator has freed meanwhile stays free.
func (l Leases) Finish(ctx context.Context, node, failed string, tell func(why error)) error {
	return retry(ctx, tell, func() error {
		all, err := l.List(ctx)
		i := slices.IndexFunc(all, func(l Lease) bool { return l.Node == node })
		switch {
		case i < 0:
			return err
		case failed == "":
			return l.Free(ctx, all[i])
		}
		return l.update(ctx, all[i], func(o *coordinationv1.Lease) { fail(o, failed) })
	})
}

// GiveBack frees a lease that a node has taken and not used. One with a recorded failure stays. It retries until ctx ends.
func (l Leases) GiveBack(ctx context.Context, node string, tell func(why error)) error {
	return retry(ctx, tell, func() error {
		all, err := l.List(ctx)
		i := slices.IndexFunc(all, func(l Lease) bool { return l.Node == node && l.object.Annotations[failedKey] == "" })
		if i < 0 {
			return err
		}
		return l.Free(ctx, all[i])
	})
}

func retry(ctx context.Context, tell func(why error), try func() error) error {
	for began, said := time.Now(), ""; ; {
		err := try()
		if err == nil {
			return nil
		}
		if why := err.Error(); why != said && ctx.Err() == nil {
			said = why
			tell(err)
		}
		pause := min(max(time.Since(began)/4, firstPause), lastPause)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pause - rand.N(pause/2)):
		}
	}
}
