package kube

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
)

// failures are [Pod.Failures]. A pod that has ended or is being deleted waits for nothing, whatever its status has kept.
func (p *wirePod) failures() (out []enospc.Failure) {
	if p.Metadata.DeletionTimestamp != nil || p.Status.Phase == "Succeeded" || p.Status.Reason == reasonEvicted {
		return nil
	}
	all := slices.Concat(p.Status.InitContainers, p.Status.Containers)
	hasSandbox := slices.ContainsFunc(all, func(c wireContainerStatus) bool { return c.State.Running != nil })
	for _, c := range all {
		switch f, ok := enospc.Of(p.Metadata.Namespace, p.Metadata.Name, c.status()); {
		case !ok, f.EndedAt.IsZero() && p.Status.Phase == "Failed", f.Stage == enospc.Sandbox && hasSandbox:
		default:
			out = append(out, f)
		}
	}
	return out
}

// wait is [Pod.Wait].
func (p *wirePod) wait() *podstart.Wait {
	if p.Metadata.DeletionTimestamp != nil || p.Status.Phase == "Succeeded" || p.Status.Phase == "Failed" {
		return nil
	}
	var containers []corev1.ContainerStatus
	for _, c := range slices.Concat(p.Status.InitContainers, p.Status.Containers) {
		containers = append(containers, c.status())
	}
	if len(containers) == 0 && p.Status.Phase != "Pending" { // a manifest has no status
		return nil
	}
	wait := podstart.Of(p.Metadata.Namespace+"/"+p.Metadata.Name, p.scheduled(), containers)
	if wait != nil {
		wait.LocalVolumes = !slices.ContainsFunc(p.Spec.Volumes, wireVolume.isRemote)
	}
	return wait
}

// schedulingTakes is more than a pod waits for the scheduler if a node takes it. The times have whole seconds.
const schedulingTakes = 3 * time.Second

// waitedForNodeSince is [Pod.WaitedForNodeSince].
func (p *wirePod) waitedForNodeSince() time.Time {
	created := p.Metadata.CreationTimestamp
	if p.scheduled().Sub(created) < schedulingTakes {
		return time.Time{}
	}
	return created
}

// scheduled is when the pod got its node.
func (p *wirePod) scheduled() time.Time {
	at := p.Metadata.CreationTimestamp
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.LastTransitionTime.After(at) {
			at = c.LastTransitionTime
		}
	}
	return at
}

// isRemote is true for all but the volumes that the kubelet makes by itself.
func (v wireVolume) isRemote() bool {
	return v.EmptyDir == nil && v.HostPath == nil && v.ConfigMap == nil && v.Secret == nil && v.Projected == nil && v.DownwardAPI == nil
}

func (c wireContainerStatus) status() corev1.ContainerStatus {
	return corev1.ContainerStatus{Name: c.Name, Image: c.Image, State: c.State, LastTerminationState: c.LastState, RestartCount: c.RestartCount}
}

// Pods lists the pods of this node once, from the API server's cache.
func (c *Client) Pods(ctx context.Context) (pods []*Pod, _ error) {
	list, err := c.listPods(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return nil, err
	}
	for i := range list.Items {
		if p, err := list.Items[i].pod(SourceAPIServer); err == nil {
			pods = append(pods, p)
		}
	}
	return pods, nil
}
