package lease

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// namePrefix and a number make the name of a lease.
	namePrefix = "cleave-rollout-"
	// lostKey is the annotation that counts the nodes in a row that were deleted while they held a lease.
	lostKey = "cleave-cri.github.io/lost"
	// mostLost of them stop the roll-out: the release may be what kills them.
	mostLost = 3
)

// withinCount says that a lease is not one of an earlier, higher [Leases.Count].
func (l Leases) withinCount(one Lease) bool {
	number, err := strconv.Atoi(strings.TrimPrefix(one.Name, namePrefix))
	return l.Count == 0 || err != nil || number < l.Count
}

// create creates the leases that are missing, as under Argo CD, which applies none. They end with the chart's DaemonSet.
func (l Leases) create(ctx context.Context, all []Lease) error {
	var owner metav1.PartialObjectMetadata
	for i := range l.Count {
		name := namePrefix + strconv.Itoa(i)
		if slices.ContainsFunc(all, func(l Lease) bool { return l.Name == name }) {
			continue
		}
		if owner.UID == "" {
			if err := l.get(ctx, l.API.Get().AbsPath("/apis/apps/v1/namespaces", l.Namespace, "daemonsets/cleave"), &owner); err != nil {
				return fmt.Errorf("get the chart's DaemonSet, to create lease %s: %w", name, err)
			}
		}
		body, err := json.Marshal(coordinationv1.Lease{TypeMeta: leaseType, ObjectMeta: metav1.ObjectMeta{
			Name: name, Labels: map[string]string{Label: "true"},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "DaemonSet", Name: owner.Name, UID: owner.UID}},
		}})
		if err == nil {
			err = send(ctx, l.API.Post().AbsPath(l.path()), body)
		}
		if err != nil && !apierrors.IsAlreadyExists(err) {
			return fmt.Errorf("create lease %s: %w", name, err)
		}
	}
	return nil
}

// freeLost frees the leases of nodes that were deleted while they changed, and says whether there were any.
func (l Leases) freeLost(ctx context.Context, all []Lease, own string) (found bool, _ error) {
	for _, held := range all {
		if held.Node == "" || held.Node == own || held.object.Annotations[failedKey] != "" || time.Since(held.Since) < firstPause {
			continue
		}
		if err := l.get(ctx, l.API.Get().AbsPath("/api/v1/nodes", held.Node), &struct{}{}); !apierrors.IsNotFound(err) {
			continue
		}
		lost, _ := strconv.Atoi(held.object.Annotations[lostKey]) //nolint:errcheck // then it is the first
		err := l.update(ctx, held, func(o *coordinationv1.Lease) {
			if lost++; lost < mostLost {
				free(o)
				metav1.SetMetaDataAnnotation(&o.ObjectMeta, lostKey, strconv.Itoa(lost))
			} else {
				fail(o, fmt.Sprintf("it was deleted while it held a lease, as were the %d nodes before it", lost-1))
			}
		})
		if err != nil {
			return false, err
		}
		found = true
	}
	return found, nil
}
