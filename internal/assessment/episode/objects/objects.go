// Package objects reads what the API server has of past evictions: pods, also those deleted a moment ago, events, and a
// node's condition. It only reads, with its caller's rights, and builds for every system.
package objects

import (
	"context"
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
)

// Reader reads the objects of a namespace, of a node, or of both. An empty name stands for all.
type Reader struct {
	API             rest.Interface
	Namespace, Node string
}

func (r Reader) request(resource string, selector fields.Set) *rest.Request {
	return r.API.Get().AbsPath("/api/v1").NamespaceIfScoped(r.Namespace, r.Namespace != "").Resource(resource).
		Param("fieldSelector", selector.AsSelector().String()).MaxRetries(0)
}

func (r Reader) pods() *rest.Request {
	if r.Node == "" {
		return r.request("pods", nil)
	}
	return r.request("pods", fields.Set{"spec.nodeName": r.Node})
}

func get(ctx context.Context, r *rest.Request, into any) error {
	answer := r.Do(ctx)
	if err := answer.Error(); err != nil { // unlike Raw it has the server's words
		return err
	}
	body, err := answer.Raw()
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}

// list visits the items of a list, page by page.
func list[T any](ctx context.Context, request func() *rest.Request, visit func(T)) error {
	for next := ""; ; {
		var page struct {
			metav1.ListMeta `json:"metadata"`
			Items           []T `json:"items"`
		}
		if err := get(ctx, request().Param("limit", "500").Param("continue", next), &page); err != nil {
			return err
		}
		for _, item := range page.Items {
			visit(item)
		}
		if next = page.Continue; next == "" {
			return nil
		}
	}
}

// Pods reads the pods, and the evictions in their status.
func (r Reader) Pods(ctx context.Context) (f episode.Facts, _ error) {
	// From the API server's cache, which has an index by node: etcd would return all pods of the cluster.
	request := r.pods
	if r.Node != "" {
		request = func() *rest.Request { return r.pods().Param("resourceVersion", "0") }
	}
	if err := list(ctx, request, func(p pod) { p.addTo(&f) }); err != nil {
		return f, fmt.Errorf("list pods: %w", err)
	}
	return f, nil
}

// Pod is [Reader.Pods] for a user who may get a pod, but list none.
func (r Reader) Pod(ctx context.Context, name string) (f episode.Facts, _ error) {
	var p pod
	if err := get(ctx, r.request("pods", nil).Name(name), &p); err != nil {
		return f, fmt.Errorf("get pod %s: %w", name, err)
	}
	p.addTo(&f)
	return f, nil
}

// Condition reads what the node's object says of DiskPressure.
func (r Reader) Condition(ctx context.Context) (episode.Node, error) {
	var object corev1.Node
	n := episode.Node{Name: r.Node}
	if err := get(ctx, r.API.Get().AbsPath("/api/v1").Resource("nodes").Name(r.Node).MaxRetries(0), &object); err != nil {
		return n, fmt.Errorf("get node %s: %w", r.Node, err)
	}
	conditions := map[corev1.NodeConditionType]corev1.NodeCondition{}
	for _, c := range object.Status.Conditions {
		conditions[c.Type] = c
	}
	// All conditions change together when a node joins, or comes back.
	disk, joined := conditions[corev1.NodeDiskPressure], conditions[corev1.NodePIDPressure].LastTransitionTime
	switch changed := disk.LastTransitionTime.Time; {
	case disk.Status == corev1.ConditionTrue:
		n.PressureSince = changed
	case disk.Status == corev1.ConditionFalse && !joined.IsZero() && changed.After(joined.Time):
		n.PressureUntil = changed
	}
	return n, nil
}
