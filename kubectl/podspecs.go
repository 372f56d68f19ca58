package kubectl

import (
	"cmp"
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
)

// podSpec is what a pod's spec says about disks.
type podSpec struct {
	engine.Pod
	claims []string
	ended  bool
}

// podSpecs lists the scheduled pods by node.
func (c *Cluster) podSpecs(ctx context.Context, namespace, selector string) (map[string][]podSpec, error) {
	out := map[string][]podSpec{}
	return out, forEach(ctx, c, listing{api: coreAPI, resource: "pods", namespace: namespace, labels: selector}, func(p *podusage.Object) {
		if node := p.Spec.NodeName; node != "" {
			out[node] = append(out[node], podSpecOf(p))
		}
	})
}

func podSpecOf(p *podusage.Object) podSpec {
	static := p.Annotations[corev1.MirrorPodAnnotationKey] // the UID that the node knows
	out := podSpec{ended: p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed, Pod: p.Storage()}
	out.Namespace, out.Name, out.UID, out.Mirror = p.Namespace, p.Name, cmp.Or(static, string(p.UID)), static != ""
	for _, v := range p.Spec.Volumes {
		switch {
		case v.PersistentVolumeClaim != nil:
			out.claims = append(out.claims, v.PersistentVolumeClaim.ClaimName)
		case v.Ephemeral != nil:
			out.claims = append(out.claims, p.Name+"-"+v.Name)
		}
	}
	return out
}
