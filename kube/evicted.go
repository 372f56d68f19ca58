package kube

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Evicted is a pod that the kubelet has evicted because a disk was short, or for a limit of
// ephemeral storage.
type Evicted struct {
	Namespace, Name, UID string
	At                   time.Time
	// Message is the kubelet's own.
	Message string
}

// Evicted lists the pods of this node that the kubelet has evicted for disk space or inodes, as
// long as the API server has them.
func (c *Client) Evicted(ctx context.Context) (out []Evicted, _ error) {
	var list struct {
		Items []struct {
			Metadata wireMeta `json:"metadata"`
			Status   struct {
				wireStatus
				StartTime time.Time `json:"startTime"`
			} `json:"status"`
		} `json:"items"`
	}
	o := c.ofThisNode(metav1.ListOptions{})
	if err := call(ctx, c.core.Get().Resource("pods").VersionedParams(&o, metav1.ParameterCodec), nil, &list); err != nil {
		return nil, err
	}
	for _, p := range list.Items {
		if !p.Status.evicted() && !p.Status.overLimit() {
			continue
		}
		e := Evicted{Namespace: p.Metadata.Namespace, Name: p.Metadata.Name, UID: p.Metadata.UID, Message: p.Status.evictionMessage()}
		if c := p.Status.disruption(); c.Reason == corev1.PodReasonTerminationByKubelet {
			e.At = c.LastTransitionTime
		}
		for _, c := range p.Status.Conditions { // an eviction for a limit sets no condition of its own
			if p.Status.overLimit() && c.LastTransitionTime.After(e.At) {
				e.At = c.LastTransitionTime
			}
		}
		if e.At.IsZero() { // it was not running yet, or the condition is missing
			e.At = cmp.Or(p.Status.StartTime, p.Metadata.CreationTimestamp)
		}
		out = append(out, e)
	}
	return out, nil
}
