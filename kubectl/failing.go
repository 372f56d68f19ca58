package kubectl

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/enospc"
	"github.com/cleave-cri/cleave/internal/page"
)

// failingNodes are those on which a pending pod waits for lack of space; none for a user who may not list all pods.
func (c *Cluster) failingNodes(ctx context.Context) map[string]bool {
	ctx, cancel := context.WithTimeout(ctx, nodeLimit/2)
	defer cancel()
	nodes := map[string]bool{}
	var list corev1.PodList
	r := c.api.Get().AbsPath("/api/v1/pods").Param("fieldSelector", "status.phase=Pending,spec.nodeName!=").Param("resourceVersion", "0")
	if get(ctx, r, &list) != nil {
		return nil
	}
	for i := range list.Items {
		if slices.ContainsFunc(failuresOf(&list.Items[i]), enospc.Failure.Proven) {
			nodes[list.Items[i].Spec.NodeName] = true
		}
	}
	return nodes
}

// writeFailure writes what a pod's status says about a lack of space, and reports whether it says anything.
func (c *Cluster) writeFailure(ctx context.Context, w io.Writer, p Pod) bool {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	var pod corev1.Pod
	if get(ctx, c.api.Get().Prefix("api", "v1").Namespace(p.Namespace).Resource("pods").Name(p.Name), &pod) != nil {
		return false
	}
	failures := failuresOf(&pod)
	if len(failures) > 0 {
		fmt.Fprintf(w, "%s.\n`cleave` on its node %s says what has run out there, and what to do.\n", failures[0].Text(time.Now()), page.Name(pod.Spec.NodeName))
	}
	return len(failures) > 0
}

func failuresOf(p *corev1.Pod) (out []enospc.Failure) {
	for _, status := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if f, ok := enospc.Of(p.Namespace, p.Name, status); ok && f.Lacks != "" && f.Current(time.Now()) && p.DeletionTimestamp == nil {
			out = append(out, f)
		}
	}
	return out
}
