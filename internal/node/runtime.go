package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/node/cristore"
	"github.com/cleave-cri/cleave/kube"
)

// askTimeout bounds a single question to the runtime.
const askTimeout = 5 * time.Second

// Mountpoints asks the runtime directly, not through the proxy, for the
// mountpoints in ImageFsInfo. The first of images belongs to the CRI's default
// snapshotter (CTD-3).
func Mountpoints(conn grpc.ClientConnInterface) mountpointsFunc {
	return func(ctx context.Context) (images, containers []string, _ error) {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		info, err := runtimeapi.NewImageServiceClient(conn).ImageFsInfo(ctx, &runtimeapi.ImageFsInfoRequest{})
		if err != nil {
			return nil, nil, err
		}
		return pathsOf(info.GetImageFilesystems()), pathsOf(info.GetContainerFilesystems()), nil
	}
}

func pathsOf(list []*runtimeapi.FilesystemUsage) []string {
	var paths []string
	for _, u := range list {
		if p := u.GetFsId().GetMountpoint(); p != "" {
			paths = append(paths, p)
		}
	}
	return paths
}

// workloadsFunc asks the runtime for its pods and containers.
type workloadsFunc func(ctx context.Context) (Workloads, error)

// pidFunc asks the runtime for the first process of a container or sandbox, as a
// PID in this process's namespace; ok is false if it has none.
type pidFunc func(ctx context.Context, id string) (pid int, ok bool)

// workloads uses the CRI, not through the proxy.
func (c containerd) workloads(ctx context.Context) (Workloads, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	client := runtimeapi.NewRuntimeServiceClient(c.conn)
	sandboxes, err := client.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
	if err != nil {
		return Workloads{}, fmt.Errorf("ask the runtime for its pods: %w", err)
	}
	containers, err := client.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return Workloads{}, fmt.Errorf("ask the runtime for its containers: %w", err)
	}
	var w Workloads
	for _, s := range sandboxes.GetItems() {
		m := s.GetMetadata()
		w.Sandboxes = append(w.Sandboxes, Sandbox{
			ID: s.GetId(), Namespace: m.GetNamespace(), Name: m.GetName(), UID: m.GetUid(),
			Ready: s.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY, CreatedAt: time.Unix(0, s.GetCreatedAt()),
			Static: Static(s.GetAnnotations()), FromAPI: s.GetAnnotations()[ConfigSource] == "api", Job: s.GetLabels()["batch.kubernetes.io/job-name"],
			Workload: kube.WorkloadOf(m.GetNamespace(), m.GetName(), s.GetLabels(), time.Unix(0, s.GetCreatedAt())),
		})
	}
	for _, c := range containers.GetContainers() {
		w.Containers = append(w.Containers, Container{
			ID: c.GetId(), Name: c.GetMetadata().GetName(), SandboxID: c.GetPodSandboxId(),
			Running: c.GetState() == runtimeapi.ContainerState_CONTAINER_RUNNING, CreatedAt: time.Unix(0, c.GetCreatedAt()),
			ImageID: cmp.Or(c.GetImageId(), c.GetImageRef()),
		})
	}
	return w, nil
}

// pid asks for a container's task.
func (c containerd) pid(ctx context.Context, id string) (pid int, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "containerd-namespace", c.namespace)
	answer, err := tasksapi.NewTasksClient(c.conn).Get(ctx, &tasksapi.GetRequest{ContainerID: id})
	if notOffered(err) {
		return cristore.PID(ctx, c.conn, id)
	}
	if err != nil {
		return 0, false // it has ended, or has not started
	}
	pid = int(answer.GetProcess().GetPid())
	return pid, pid > 0
}

// firstProcesses remembers the first process of each running container.
type firstProcesses struct {
	ask  pidFunc
	pids map[string]int
	// silent counts the unanswered questions for each container whose process is
	// unknown.
	silent map[string]int
}

// of returns the first process of each running container, and asks only for new
// ones. All questions together get the timeout of one: a container without a known
// process has no hints meanwhile, which is better than delaying all containers.
// Those that failed most often are asked last, so that a shim that hangs does not
// block the others for ever.
func (f *firstProcesses) of(ctx context.Context, w Workloads) map[string]int {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	now, silent := map[string]int{}, map[string]int{}
	var unknown []string
	add := func(id string) {
		if pid, known := f.pids[id]; known {
			now[id] = pid
			return
		}
		unknown = append(unknown, id)
	}
	for _, s := range w.Sandboxes {
		if s.Ready {
			add(s.ID)
		}
	}
	for _, c := range w.Containers {
		if c.Running {
			add(c.ID)
		}
	}
	slices.SortStableFunc(unknown, func(x, y string) int { return cmp.Compare(f.silent[x], f.silent[y]) })
	for _, id := range unknown {
		silent[id] = f.silent[id]
		if ctx.Err() != nil {
			continue
		}
		if pid, ok := f.ask(ctx, id); ok {
			now[id] = pid
			delete(silent, id)
		} else {
			silent[id]++
		}
	}
	f.pids, f.silent = now, silent
	return now
}

// podsOf returns the containers and sandboxes of each pod, by UID.
func podsOf(w Workloads) map[string][]string {
	pods, uids := map[string][]string{}, map[string]string{}
	for _, s := range w.Sandboxes {
		uids[s.ID] = s.UID
		pods[s.UID] = append(pods[s.UID], s.ID)
	}
	for _, c := range w.Containers {
		if uid, ok := uids[c.SandboxID]; ok {
			pods[uid] = append(pods[uid], c.ID)
		}
	}
	return pods
}

// oldestRunning returns the oldest running container of each sandbox.
func oldestRunning(containers []Container) map[string]string {
	oldest, created := map[string]string{}, map[string]time.Time{}
	for _, c := range containers {
		if at, ok := created[c.SandboxID]; c.Running && (!ok || c.CreatedAt.Before(at)) {
			oldest[c.SandboxID], created[c.SandboxID] = c.ID, c.CreatedAt
		}
	}
	return oldest
}
