package reclaim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// containerGarbage lists the containers and sandboxes that a reclaim would delete from a short disk, except those
// that may be running.
func (r *Reclaimer) containerGarbage(ctx context.Context) (out []Garbage, _ error) {
	choice, err := r.Containers.Choice(ctx, garbage.ContainerPolicy{Total: -1, NoneUnderPressure: true}, nil, true)
	if err != nil {
		return nil, err
	}
	step, older := record.Step{Containers: &choice}, superseded(choice)
	for _, item := range choice.Items() {
		g := Garbage{Kind: OldContainers, ID: item.ID, Object: inventory.Ref{Namespace: r.Namespace, Container: item.ID}}
		var labels map[string]string
		switch i := slices.IndexFunc(choice.Containers, func(c garbage.Container) bool { return c.ID == item.ID }); {
		case i < 0:
			labels, err = r.describeSandbox(ctx, &g, choice.Containers, out)
		case choice.Containers[i].State == garbage.Unknown:
			continue
		default:
			labels, err = r.describeContainer(ctx, &g)
		}
		if status.Code(err) == codes.NotFound {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("get the status of %s: %w", item.ID, err)
		}
		pod := labels[namespaceLabel] + "/" + labels[inventory.LabelPodName]
		if g.Name += " of " + pod; choice.Pods.Fate[labels[inventory.LabelPodUID]] == garbage.Ended && !older[item.ID] {
			g.Kind, g.Name = FinishedPods, pod
		}
		for _, f := range r.UsageOf(ctx, item.ID) {
			g.Files[item.ID+" on "+f.Filesystem] = f
		}
		g.remove = func(ctx context.Context) error {
			checked, err := r.Containers.examine(ctx, step, item)
			if err != nil {
				return kept(err)
			}
			if err = checked.delete(ctx); errors.Is(err, ErrStalePlan) || removedByOthers(err) {
				return kept(err)
			}
			return err
		}
		out = append(out, g)
	}
	return out, nil
}

// superseded are the containers and sandboxes that have a newer instance. They are old ones whatever is known of their
// pod: otherwise a prune would delete more while the API server is away.
func superseded(c record.ContainerChoice) map[string]bool {
	c.Pods, c.Containers = garbage.Pods{}, slices.Clone(c.Containers)
	garbage.KeepLast(c.Containers, c.Pods)
	ids := map[string]bool{}
	for _, item := range c.Items() {
		ids[item.ID] = true
	}
	return ids
}

// describeContainer fills in a container's name, time and logs, and returns its labels.
func (r *Reclaimer) describeContainer(ctx context.Context, g *Garbage) (map[string]string, error) {
	answer, err := r.Containers.Runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: g.ID})
	if err != nil {
		return nil, err
	}
	s := answer.GetStatus()
	g.Name = fmt.Sprintf("container %s (%.12s)", s.GetMetadata().GetName(), g.ID)
	g.Since, g.Files = time.Unix(0, max(s.GetCreatedAt(), s.GetFinishedAt())), map[string]inventory.Figure{}
	return s.GetLabels(), r.Containers.eachLog(s.GetLogPath(), func(root *logRoot, name string) error {
		if f, err := root.file(name); err == nil && root.unused(name) == nil { // an open one frees nothing yet
			path, figure := r.logFigure(f)
			g.Files[path] = figure
		}
		return nil
	})
}

// describeSandbox does the same for a sandbox, which is as young as the youngest of its containers.
func (r *Reclaimer) describeSandbox(ctx context.Context, g *Garbage, containers []garbage.Container, dead []Garbage) (map[string]string, error) {
	answer, err := r.Containers.Runtime.PodSandboxStatus(ctx, &runtimeapi.PodSandboxStatusRequest{PodSandboxId: g.ID})
	g.Name, g.Since, g.Files = fmt.Sprintf("sandbox %.12s", g.ID), time.Unix(0, answer.GetStatus().GetCreatedAt()), map[string]inventory.Figure{}
	for _, c := range containers {
		if c.SandboxID == g.ID {
			g.After = append(g.After, c.ID)
		}
	}
	for _, c := range dead {
		if slices.Contains(g.After, c.ID) && c.Since.After(g.Since) {
			g.Since = c.Since
		}
	}
	return answer.GetStatus().GetLabels(), err
}
