package install

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"time"

	containersapi "github.com/containerd/containerd/api/services/containers/v1"
	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/install/etcd"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// What the kubelet writes on sandboxes and containers (k8s.io/kubelet/pkg/types; pkg/kubelet/kuberuntime/labels.go).
const (
	uidLabel         = "io.kubernetes.pod.uid"
	namespaceLabel   = "io.kubernetes.pod.namespace"
	nameLabel        = "io.kubernetes.pod.name"
	sourceAnnotation = "kubernetes.io/config.source"
	graceAnnotation  = "io.kubernetes.pod.terminationGracePeriod"
)

// longestGrace bounds how long a container may take to stop: the kubelet may be down meanwhile.
const longestGrace = 2 * time.Minute

// ErrInUse says that pods or other containers use the split snapshotter, and may not be stopped.
var ErrInUse = install.ErrInUse

// Pod is a pod that containerd has.
type Pod struct {
	Namespace, Name, UID string
	Labels               map[string]string
	// Running says that it has a sandbox that is ready, Started that a container runs in it.
	Running, Started bool
	// Static says that the kubelet has it from a file or a URL.
	Static bool
	// OnSplit says that one of its containers uses the split snapshotter, Elsewhere that its ready sandbox uses another one.
	OnSplit, Elsewhere bool

	sandboxes []string
	// etcd is the ID of a static pod's running container of that name.
	etcd string
	// leftovers are containers that only containerd's store has: the CRI has forgotten them, and they have no process.
	leftovers []container
}

// String is namespace/name.
func (p Pod) String() string { return p.Namespace + "/" + p.Name }

// Pods lists containerd's pods by name, and the containers on the split snapshotter that belong to none.
func (i *Installer) Pods(ctx context.Context) (pods []Pod, others []string, err error) {
	err = i.node.withStore(func(s *store) (err error) { pods, others, err = s.pods(ctx); return err })
	return pods, others, err
}

func (s *store) pods(ctx context.Context) (_ []Pod, others []string, _ error) {
	all, err := s.all(ctx)
	if err != nil {
		return nil, nil, err
	}
	sandboxes, err := s.runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
	if err != nil {
		return nil, nil, fmt.Errorf("list containerd's pods: %w", err)
	}
	pods, ready := map[string]Pod{}, map[string]bool{}
	for _, sandbox := range sandboxes.GetItems() {
		m := sandbox.GetMetadata()
		p, source := pods[m.GetUid()], sandbox.GetAnnotations()[sourceAnnotation]
		ready[sandbox.GetId()] = sandbox.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY
		pods[m.GetUid()] = Pod{
			Namespace: m.GetNamespace(), Name: m.GetName(), UID: m.GetUid(), Labels: sandbox.GetLabels(),
			Running: p.Running || ready[sandbox.GetId()], Static: source == "file" || source == "http", sandboxes: append(p.sandboxes, sandbox.GetId()),
		}
	}
	containers, err := s.runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return nil, nil, fmt.Errorf("list the containers of containerd's pods: %w", err)
	}
	listed := map[string]bool{}
	for _, c := range containers.GetContainers() {
		listed[c.GetId()] = true
		if p, known := pods[c.GetLabels()[uidLabel]]; known && c.GetState() == runtimeapi.ContainerState_CONTAINER_RUNNING {
			p.Started = true
			if p.Static && c.GetMetadata().GetName() == "etcd" {
				p.etcd = c.GetId()
			}
			pods[p.UID] = p
		}
	}
	for _, c := range all {
		labels, split := c.GetLabels(), c.GetSnapshotter() == ctdconfig.Snapshotter
		p, known := pods[labels[uidLabel]]
		switch {
		case known && len(p.sandboxes) > 0:
			p.OnSplit, p.Elsewhere = p.OnSplit || split, p.Elsewhere || !split && ready[c.GetID()]
			if split && !slices.Contains(p.sandboxes, c.GetID()) && !listed[c.GetID()] && !s.hasTask(ctx, c) {
				p.leftovers = append(p.leftovers, c)
			}
		case !split:
			continue
		case labels[uidLabel] != "" && !s.hasTask(ctx, c): // its pod was deleted while containerd lacked the snapshotter
			p = Pod{Namespace: labels[namespaceLabel], Name: labels[nameLabel], UID: labels[uidLabel], OnSplit: true, leftovers: append(p.leftovers, c)}
		default:
			others = append(others, c.describe())
			continue
		}
		pods[p.UID] = p
	}
	return slices.SortedFunc(maps.Values(pods), func(a, b Pod) int { return cmp.Compare(a.String(), b.String()) }), others, nil
}

// hasTask reports whether a container has a process, or may have one.
func (s *store) hasTask(ctx context.Context, c container) bool {
	_, err := s.tasks.Get(withNamespace(ctx, c.namespace), &tasksapi.GetRequest{ContainerID: c.GetID()})
	return status.Code(err) != codes.NotFound
}

// describe names a container that the kubelet does not manage, and says how to remove it.
func (c container) describe() string {
	of, ctr, id := "", "ctr -n "+shell.Quote(c.namespace), shell.Quote(c.GetID())
	if name := c.GetLabels()[nameLabel]; name != "" {
		of = " of the former pod " + c.GetLabels()[namespaceLabel] + "/" + name
	}
	return fmt.Sprintf("a container%[1]s that the kubelet does not know (%[2]s tasks rm -f %[3]s; %[2]s containers rm %[3]s)", of, ctr, id)
}

// CheckEtcd returns nil if none of the pods runs etcd, or all members of its cluster are healthy.
func (i *Installer) CheckEtcd(ctx context.Context, pods []Pod) error {
	return i.node.withStore(func(s *store) error {
		for _, p := range pods {
			if p.etcd == "" {
				continue
			}
			task, err := s.tasks.Get(withNamespace(ctx, i.cfg.Runtime.Namespace), &tasksapi.GetRequest{ContainerID: p.etcd})
			if err == nil {
				err = etcd.Check(ctx, fmt.Sprint("/proc/", task.GetProcess().GetPid()))
			}
			if err != nil {
				return fmt.Errorf("check pod %s: %w", p, err)
			}
		}
		return nil
	})
}

// Restart stops pods, each container within its grace period. The kubelet then starts them again, if their restart policy says so.
func (i *Installer) Restart(ctx context.Context, pods []Pod) error {
	return i.node.withStore(func(s *store) error { return s.stop(ctx, pods) })
}

func (s *store) stop(ctx context.Context, pods []Pod) error {
	var all errgroup.Group
	for _, p := range pods {
		for _, id := range p.sandboxes {
			all.Go(func() error {
				if err := s.stopSandbox(ctx, id); err != nil && status.Code(err) != codes.NotFound {
					return fmt.Errorf("stop pod %s: %w", p, err)
				}
				return nil
			})
		}
	}
	return all.Wait()
}

func (s *store) stopSandbox(ctx context.Context, id string) error {
	list, err := s.runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{PodSandboxId: id}})
	if err != nil {
		return err
	}
	var all errgroup.Group
	for _, c := range list.GetContainers() {
		grace, _ := strconv.ParseInt(c.GetAnnotations()[graceAnnotation], 10, 64) //nolint:errcheck // then it has none
		all.Go(func() error {
			_, err := s.runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{ContainerId: c.GetId(), Timeout: min(grace, int64(longestGrace.Seconds()))})
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	_, err = s.runtime.StopPodSandbox(ctx, &runtimeapi.StopPodSandboxRequest{PodSandboxId: id})
	return err
}

// Restarts let an uninstall take the split snapshotter from pods. It stops the kubelet and removes the pods' containers; the
// kubelet creates them anew after [Restarts.StartKubelet].
type Restarts struct {
	// May says whether a running pod may be restarted. One that has ended loses its containers in any case.
	May func(Pod) bool
	// stopped is the kubelet's unit, once that was stopped.
	stopped string
}

// Allow lets the installer restart pods. The caller has to call [Restarts.StartKubelet].
func (i *Installer) Allow(r *Restarts) { i.node.restarts = r }

// StartKubelet starts the kubelet if it was stopped, also after ctx has ended. r may be nil.
func (r *Restarts) StartKubelet(ctx context.Context) error {
	if r == nil || r.stopped == "" {
		return nil
	}
	_, err := systemctl(context.WithoutCancel(ctx), "start", r.stopped)
	return err
}

// users returns the pods on the split snapshotter that may be removed, and the names of its other users. r may be nil.
func (r *Restarts) users(ctx context.Context, s *store) (removable []Pod, kept []string, _ error) {
	pods, kept, err := s.pods(ctx)
	for _, p := range pods {
		switch {
		case !p.OnSplit:
		case r != nil && (!p.Running || r.May(p)):
			removable = append(removable, p)
		case p.Static:
			kept = append(kept, "static pod "+p.String())
		default:
			kept = append(kept, "pod "+p.String())
		}
	}
	return removable, kept, err
}

// vacate removes the containers of all pods from the split snapshotter, or of none.
func (r *Restarts) vacate(ctx context.Context, s *store) error {
	if pods, _, err := r.users(ctx, s); err != nil || len(pods) == 0 {
		return err
	}
	kubelet, _ := endpoint.Find("/") //nolint:errcheck // then it has the usual name
	r.stopped = cmp.Or(kubelet.Service, "kubelet.service")
	// This starts the kubelet even if this process is killed.
	guard := fmt.Sprintf("while kill -0 %d; do sleep 1; done 2>/dev/null; systemctl start %s", os.Getpid(), r.stopped)
	if out, err := exec.CommandContext(ctx, "systemd-run", "--quiet", "--collect", "--description=Start the kubelet after cleave's uninstall", "/bin/sh", "-c", guard).CombinedOutput(); err != nil {
		return fmt.Errorf("make sure that the kubelet starts again: systemd-run: %w: %s", err, trimmed(out))
	}
	if _, err := systemctl(ctx, "stop", r.stopped); err != nil {
		return err
	}
	pods, kept, err := r.users(ctx, s) // no new ones come now
	if err != nil || len(kept) > 0 {
		return cmp.Or(err, inUse(kept))
	}
	if err := s.stop(ctx, pods); err != nil {
		return err
	}
	for _, p := range pods {
		for _, id := range p.sandboxes {
			if _, err := s.runtime.RemovePodSandbox(ctx, &runtimeapi.RemovePodSandboxRequest{PodSandboxId: id}); err != nil {
				return fmt.Errorf("remove the containers of pod %s: %w", p, err)
			}
		}
		for _, c := range p.leftovers {
			if _, err := s.users.Delete(withNamespace(ctx, c.namespace), &containersapi.DeleteContainerRequest{ID: c.GetID()}); err != nil && status.Code(err) != codes.NotFound {
				return fmt.Errorf("remove a leftover container of pod %s: %w", p, err)
			}
		}
	}
	return nil
}
