package kubectl

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// writeState writes what the pod's owner can find out about one that was not evicted, and reports whether it has. It says
// that there is nothing only if the user may not ask the node.
func (c *Cluster) writeState(ctx context.Context, w io.Writer, p Pod, mayNot bool) bool {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	request := func() *rest.Request {
		return c.api.Get().Prefix("api", "v1").Namespace(p.Namespace).Resource("pods").Name(p.Name)
	}
	var pod corev1.Pod
	if get(ctx, request(), &pod) != nil {
		return false
	}
	name, state := p.Namespace+"/"+p.Name, string(pod.Status.Phase)
	for _, condition := range pod.Status.Conditions {
		if condition.Type == corev1.PodScheduled && condition.Status == corev1.ConditionFalse && condition.Message != "" {
			fmt.Fprintf(w, "%s was not evicted: it is on no node yet. The scheduler says: %s\n", name, termtext.Name(condition.Message))
			if strings.Contains(condition.Message, "Insufficient ephemeral-storage") {
				fmt.Fprintln(w, "Lower its request of ephemeral-storage, or keep its data in a PersistentVolumeClaim.")
			}
			return true
		}
	}
	for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if waits := status.State.Waiting; waits != nil && waits.Reason != "" {
			state = "in " + termtext.Name(waits.Reason)
		}
		f, ok := enospc.Of(p.Namespace, p.Name, status)
		if !ok || !f.Current(time.Now()) || pod.DeletionTimestamp != nil {
			continue
		}
		if f.Lacks == "" && f.Stage == enospc.Run {
			r := request().SubResource("log").Param("container", f.Container).Param("previous", fmt.Sprint(f.Restarted))
			log, _ := r.Param("tailLines", "1000").Param("limitBytes", "1000000").DoRaw(ctx) //nolint:errcheck // then it says nothing
			f.Lacks = enospc.InOutput(string(log))
		}
		if f.Lacks != "" {
			fmt.Fprintf(w, "%s.\n`cleave` on its node %s says what has run out there, and what to do.\n", f.Text(time.Now()), termtext.Name(pod.Spec.NodeName))
			return true
		}
	}
	if mayNot {
		fmt.Fprintf(w, "%s is %s, and no eviction of it is recorded. Only its node knows its rank for one, and you may not ask there.\n", name, state)
	}
	return mayNot
}

func failuresOf(p *corev1.Pod) (out []enospc.Failure) {
	for _, status := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if f, ok := enospc.Of(p.Namespace, p.Name, status); ok && f.Lacks != "" && f.Current(time.Now()) && p.DeletionTimestamp == nil {
			out = append(out, f)
		}
	}
	return out
}
