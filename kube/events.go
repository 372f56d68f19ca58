package kube

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// eventsPath is where a service account writes events. A node writes them to the core API, the only
// one that its role has on every supported version. Both APIs show the same objects.
const eventsPath = "/apis/events.k8s.io/v1/namespaces"

// CreateEvent writes a new event.
func (c *Client) CreateEvent(ctx context.Context, e *eventsv1.Event) error {
	if c.serviceAccount {
		return call(ctx, c.core.Post().AbsPath(eventsPath, e.Namespace, "events"), e, nil)
	}
	return call(ctx, c.core.Post().Namespace(e.Namespace).Resource("events"), c.coreEvent(e), nil)
}

// PatchEvent updates how often an event has happened; no other part of an event can be changed.
func (c *Client) PatchEvent(ctx context.Context, e *eventsv1.Event) error {
	patch := c.core.Patch(types.StrategicMergePatchType)
	if c.serviceAccount {
		return call(ctx, patch.AbsPath(eventsPath, e.Namespace, "events", e.Name), map[string]any{"series": e.Series}, nil)
	}
	core := c.coreEvent(e)
	return call(ctx, patch.Namespace(e.Namespace).Resource("events").Name(e.Name), map[string]any{"count": core.Count, "lastTimestamp": core.LastTimestamp}, nil)
}

// coreEvent is an event in the form of the kubelet's own.
func (c *Client) coreEvent(e *eventsv1.Event) *corev1.Event {
	first := metav1.NewTime(e.EventTime.Time)
	out := &corev1.Event{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Event"}, ObjectMeta: e.ObjectMeta,
		InvolvedObject: e.Regarding, Type: e.Type, Reason: e.Reason, Action: e.Action, Message: e.Note,
		Source:              corev1.EventSource{Component: "cleave", Host: c.node},
		ReportingController: e.ReportingController, ReportingInstance: e.ReportingInstance,
		FirstTimestamp: first, LastTimestamp: first, Count: 1,
	}
	if s := e.Series; s != nil {
		out.Count, out.LastTimestamp = s.Count, metav1.NewTime(s.LastObservedTime.Time)
	}
	return out
}
