package kube

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/kube/lease"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// adminConfig has no limit for its requests.
func (c *cluster) adminConfig() *rest.Config {
	return &rest.Config{Host: c.plane.Access().Server, BearerToken: c.plane.Access().Token, TLSClientConfig: rest.TLSClientConfig{Insecure: true}, QPS: -1}
}

// leases creates a namespace with a lease for each spec.
func (c *cluster) leases(t *testing.T, cfg *rest.Config, namespace string, specs ...coordinationv1.LeaseSpec) lease.Leases {
	t.Helper()
	_, err := c.admin.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}}, metav1.CreateOptions{})
	must(t, err)
	for i, spec := range specs {
		_, err := c.admin.CoordinationV1().Leases(namespace).Create(t.Context(), &coordinationv1.Lease{
			ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("lease-", i), Labels: map[string]string{lease.Label: "true"}}, Spec: spec,
		}, metav1.CreateOptions{})
		must(t, err)
	}
	api, err := lease.REST(cfg)
	must(t, err)
	return lease.Leases{API: api, Namespace: namespace}
}

// waitsFor is why a node does not get a lease at once; empty if it does.
func waitsFor(ctx context.Context, l lease.Leases, node string) (why string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	_ = l.Take(ctx, node, func(told error) { why = told.Error(); cancel() }) //nolint:errcheck // it is ctx's
	return why
}

func (c *cluster) testLeases(t *testing.T) {
	t.Parallel()
	l := c.leases(t, c.adminConfig(), "rollout", make([]coordinationv1.LeaseSpec, 3)...)
	var holders []string
	for round := 0; len(holders) < 3; round++ { // nodes that want the same lease try again later
		whys := make([]string, 40)
		var nodes sync.WaitGroup
		for i := range whys {
			nodes.Go(func() { whys[i] = waitsFor(t.Context(), l, fmt.Sprint("node-", i)) })
		}
		nodes.Wait()
		holders = nil
		for i, why := range whys {
			if why == "" {
				holders = append(holders, fmt.Sprint("node-", i))
			}
		}
		if len(holders) > 3 || round > 5 {
			t.Fatalf("%q hold three leases; the others wait for %q", holders, slices.Compact(whys))
		}
	}
	quiet := func(why error) { t.Error(why) }
	must(t, l.Finish(t.Context(), holders[0], "", quiet))
	must(t, l.Finish(t.Context(), holders[1], "no pod starts", quiet))
	for _, node := range []string{"new", holders[1], holders[2]} {
		if why := waitsFor(t.Context(), l, node); !strings.Contains(why, holders[1]+" failed: no pod starts") {
			t.Errorf("after a failure %s waits for %q", node, why)
		}
	}
	must(t, l.GiveBack(t.Context(), holders[1], quiet)) // a failure stays
	all, err := l.List(t.Context())
	must(t, err)
	if all = slices.DeleteFunc(all, func(l lease.Lease) bool { return l.Node == "" }); len(all) != 1 {
		t.Fatalf("held after the failure: %+v", all)
	}
	objects, err := c.admin.CoordinationV1().Leases("rollout").List(t.Context(), metav1.ListOptions{})
	must(t, err)
	for _, o := range objects.Items {
		if kept := o.Annotations["helm.sh/resource-policy"] == "keep"; kept != (o.Name == all[0].Name) {
			t.Errorf("Helm keeps %s: %t; the failure is on %s", o.Name, kept, all[0].Name)
		}
	}
	must(t, l.Free(t.Context(), all[0]))
	must(t, l.Finish(t.Context(), holders[1], "no pod starts", quiet)) // a pod that was restarted
	if why := waitsFor(t.Context(), l, "new"); why != "" {
		t.Errorf("after an operator has looked: %s", why)
	}

	lost := c.leases(t, c.adminConfig(), "lost", coordinationv1.LeaseSpec{}, coordinationv1.LeaseSpec{
		HolderIdentity: new("silent"), AcquireTime: &metav1.MicroTime{Time: time.Now().Add(-time.Hour)},
	})
	_, err = c.admin.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "silent"}}, metav1.CreateOptions{})
	must(t, err)
	if why := waitsFor(t.Context(), lost, "new"); !strings.Contains(why, "silent failed: it has not finished") {
		t.Errorf("beside a node that never came back: %q", why)
	}
	must(t, lost.GiveBack(t.Context(), "silent", quiet))
	if why := waitsFor(t.Context(), lost, "new"); why != "" {
		t.Errorf("after it has given back its lease: %q", why)
	}

	// A node that is deleted frees its lease, but not the third in a row.
	spot := c.leases(t, c.adminConfig(), "spot", coordinationv1.LeaseSpec{})
	for i, want := range []string{"", "", "", "spot-2 failed: it was deleted while it held a lease"} {
		if why := waitsFor(t.Context(), spot, fmt.Sprint("spot-", i)); (why == "") != (want == "") || !strings.Contains(why, want) {
			t.Fatalf("after %d deleted nodes: %q, want %q", i, why, want)
		}
		earlier := fmt.Appendf(nil, `{"spec":{"acquireTime":%q}}`, time.Now().Add(-time.Minute).UTC().Format(metav1.RFC3339Micro))
		_, err := c.admin.CoordinationV1().Leases("spot").Patch(t.Context(), "lease-0", types.MergePatchType, earlier, metav1.PatchOptions{})
		must(t, err)
	}
	away, err := lease.REST(&rest.Config{Host: "https://127.0.0.1:1"})
	must(t, err)
	for want, l := range map[string]lease.Leases{"has no lease": {API: l.API, Namespace: "default"}, "refused": {API: away, Namespace: "rollout"}} {
		if why := waitsFor(t.Context(), l, "new"); !strings.Contains(why, want) {
			t.Errorf("want to wait for %q, got %q", want, why)
		}
	}
}

// testControlPlaneLeases: however many leases there are, one member of etcd changes at a time.
func (c *cluster) testControlPlaneLeases(t *testing.T) {
	t.Parallel()
	l := c.leases(t, c.adminConfig(), "planes", make([]coordinationv1.LeaseSpec, 3)...)
	for name, role := range map[string]string{"plane-1": "control-plane", "plane-2": "control-plane", "plane-3": "etcd", "worker": "worker"} {
		meta := metav1.ObjectMeta{Name: name, Labels: map[string]string{"node-role.kubernetes.io/" + role: ""}}
		_, err := c.admin.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: meta}, metav1.CreateOptions{})
		must(t, err)
	}
	waits := func(node, want string) {
		t.Helper()
		if why := waitsFor(t.Context(), l, node); (why == "") != (want == "") || !strings.Contains(why, want) {
			t.Fatalf("%s waits for %q, want %q", node, why, want)
		}
	}
	for range 10 { // it picks a lease at random, and leaves the first one
		waits("worker", "")
		all, err := l.List(t.Context())
		if err != nil || all[0].Node != "" {
			t.Fatalf("the leases are %+v, %v", all, err)
		}
		must(t, l.Finish(t.Context(), "worker", "", func(why error) { t.Error(why) }))
	}
	waits("plane-1", "")
	waits("plane-2", "plane-1 holds")
	waits("plane-3", "plane-1 holds")
	waits("worker", "")
	must(t, l.Finish(t.Context(), "plane-1", "", func(why error) { t.Error(why) }))
	waits("plane-2", "")
}
