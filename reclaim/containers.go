package reclaim

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// startMargin is how long a container that was created and not started is left alone: its
	// caller may be about to start it. The kubelet removes such a container at once (CGC-3), but in
	// the same goroutine that would start it.
	startMargin = 2 * time.Minute
	// stopSeconds is the grace period of a container in an unknown state (CGC-8).
	stopSeconds = 2
)

// Labels that the kubelet sets on its containers and sandboxes (kubelet, pkg/types).
const (
	nameLabel      = "io.kubernetes.container.name"
	namespaceLabel = "io.kubernetes.pod.namespace"
)

// PodFates decides what happens to the remains of pods.
type PodFates interface {
	Fates(ctx context.Context) (garbage.Pods, error)
}

// Containers deletes dead containers and sandboxes through the CRI, by the kubelet's rules (CGC).
type Containers struct {
	Runtime runtimeapi.RuntimeServiceClient
	Pods    PodFates
	// LogDir is the pods' log directory, the kubelet's podLogsDir. A container's logs in it are
	// deleted with the container (LOG-16).
	LogDir func() string
}

// Choice reads the candidates. bytes is the usage of containers and sandboxes on the filesystem in
// question, by ID, as far as it is known. Containers without the kubelet's labels are not the
// kubelet's, and are left out.
func (cs *Containers) Choice(ctx context.Context, policy garbage.ContainerPolicy, bytes map[string]int64, pressure bool) (record.ContainerChoice, error) {
	return cs.read(ctx, record.ContainerChoice{Policy: policy, Pressure: pressure, Bytes: bytes}, scope{})
}

// scope is a part of the runtime's lists; the zero value is all of them.
type scope struct {
	containers *runtimeapi.ContainerFilter
	sandboxes  *runtimeapi.PodSandboxFilter
}

// scopeOf is all that the choice of one item depends on: its pod, and for a sandbox the containers in it, whatever
// their labels. Only a limit for the whole node makes other pods matter.
func scopeOf(planned *record.ContainerChoice, id string) scope {
	if planned.Policy.Total >= 0 {
		return scope{}
	}
	ofPod := func(uid string) map[string]string { return map[string]string{inventory.LabelPodUID: uid} }
	for _, c := range planned.Containers {
		if c.ID == id {
			return scope{&runtimeapi.ContainerFilter{LabelSelector: ofPod(c.PodUID)}, &runtimeapi.PodSandboxFilter{LabelSelector: ofPod(c.PodUID)}}
		}
	}
	for _, s := range planned.Sandboxes {
		if s.ID == id {
			return scope{&runtimeapi.ContainerFilter{PodSandboxId: id}, &runtimeapi.PodSandboxFilter{LabelSelector: ofPod(s.PodUID)}}
		}
	}
	return scope{}
}

// read fills in the candidates of a choice.
func (cs *Containers) read(ctx context.Context, c record.ContainerChoice, of scope) (record.ContainerChoice, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	// Pods first: then the pods of all listed containers are already known.
	var err error
	if c.Pods, err = cs.Pods.Fates(ctx); err != nil {
		return c, fmt.Errorf("get the state of pods: %w", err)
	}
	containers, err := cs.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: of.containers})
	if err != nil {
		return c, fmt.Errorf("list containers: %w", err)
	}
	sandboxes, err := cs.Runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{Filter: of.sandboxes})
	if err != nil {
		return c, fmt.Errorf("list sandboxes: %w", err)
	}
	c.Now = time.Now()
	for _, r := range containers.GetContainers() {
		listed := garbage.Container{
			ID: r.GetId(), PodUID: r.GetLabels()[inventory.LabelPodUID], Name: r.GetLabels()[nameLabel], SandboxID: r.GetPodSandboxId(),
			State: stateOf(r.GetState()), CreatedAt: time.Unix(0, r.GetCreatedAt()),
		}
		foreign := listed.PodUID == "" || listed.Name == ""
		starting := listed.State == garbage.Created && c.Now.Sub(listed.CreatedAt) < startMargin
		if foreign || starting {
			// It stays in the list, in a state that is never picked, for its sandbox's sake.
			listed.State = garbage.Running
		}
		c.Containers = append(c.Containers, listed)
	}
	if c.Pressure && c.Policy.NoneUnderPressure {
		garbage.KeepLast(c.Containers, c.Pods)
	}
	for _, r := range sandboxes.GetItems() {
		if r.GetMetadata().GetUid() == "" || r.GetLabels()[inventory.LabelPodUID] == "" {
			continue
		}
		c.Sandboxes = append(c.Sandboxes, garbage.Sandbox{
			ID: r.GetId(), PodUID: r.GetMetadata().GetUid(), Ready: r.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY, CreatedAt: time.Unix(0, r.GetCreatedAt()),
		})
	}
	return c, nil
}

func stateOf(s runtimeapi.ContainerState) garbage.ContainerState {
	switch s {
	case runtimeapi.ContainerState_CONTAINER_CREATED:
		return garbage.Created
	case runtimeapi.ContainerState_CONTAINER_RUNNING:
		return garbage.Running
	case runtimeapi.ContainerState_CONTAINER_EXITED:
		return garbage.Exited
	default:
		return garbage.Unknown
	}
}

// Run deletes the containers and sandboxes of a step. The returned step has the outcome of each; it
// is valid even with an error. A routine step counts on no space, and skips what the kubelet removes first.
func (cs *Containers) Run(ctx context.Context, site Site, step record.Step) (record.Step, error) {
	skipping := func(err error) error {
		if site.Short == nil && removedByOthers(err) {
			return errSkip
		}
		return err
	}
	return site.run(ctx, step, func(ctx context.Context, item record.Item) (removal, error) {
		r, err := cs.examine(ctx, step, item)
		remove := r.delete
		r.delete = func(ctx context.Context) error { return skipping(remove(ctx)) }
		return r, skipping(err)
	})
}

// removedByOthers says whether an item is gone, or is being removed. containerd has no code for the latter.
func removedByOthers(err error) bool {
	return err != nil && (errors.Is(err, errGone) || status.Code(err) == codes.NotFound || strings.Contains(err.Error(), "already in removing state"))
}

// examine repeats the choice with the present state: an item may be deleted only if it would be
// picked by the same rule.
func (cs *Containers) examine(ctx context.Context, step record.Step, item record.Item) (removal, error) {
	planned := step.Containers
	if planned == nil {
		return removal{}, errors.New("the step has no choice of containers")
	}
	now, err := cs.read(ctx, record.ContainerChoice{Policy: planned.Policy, Pressure: planned.Pressure}, scopeOf(planned, item.ID))
	if err != nil {
		return removal{}, err
	}
	picked := slices.ContainsFunc(now.Items(), func(again record.Item) bool { return again.ID == item.ID && again.Rule == item.Rule })
	isContainer := func(c garbage.Container) bool { return c.ID == item.ID }
	if slices.ContainsFunc(planned.Containers, isContainer) {
		i := slices.IndexFunc(now.Containers, isContainer)
		switch {
		case i < 0:
			return removal{}, errGone
		case now.Containers[i].State == garbage.Running:
			return removal{}, errors.New("it is running, or about to start")
		case !picked:
			return removal{}, fmt.Errorf("rule %s no longer applies", item.Rule)
		}
		return removal{what: "container", late: true, delete: func(ctx context.Context) error { return cs.removeContainer(ctx, now.Containers[i]) }}, nil
	}
	isSandbox := func(s garbage.Sandbox) bool { return s.ID == item.ID }
	if slices.ContainsFunc(planned.Sandboxes, isSandbox) {
		switch {
		case !slices.ContainsFunc(now.Sandboxes, isSandbox):
			return removal{}, errGone
		case !picked:
			return removal{}, fmt.Errorf("rule %s no longer applies", item.Rule)
		}
		return removal{what: "sandbox", late: true, delete: func(ctx context.Context) error { return cs.removeSandbox(ctx, item.ID) }}, nil
	}
	return removal{}, errors.New("it is not among the candidates")
}

// RemoveExited removes one container that has exited, with its logs. It is for the containers of a
// pod that was evicted, and needs no plan.
func (cs *Containers) RemoveExited(ctx context.Context, id string) error {
	return cs.removeContainer(ctx, garbage.Container{ID: id, State: garbage.Exited})
}

// removeContainer takes the same steps as the kubelet (CGC-8) and stops at the first failure.
func (cs *Containers) removeContainer(ctx context.Context, c garbage.Container) error {
	if c.State == garbage.Unknown {
		if _, err := cs.Runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{ContainerId: c.ID, Timeout: stopSeconds}); err != nil {
			return fmt.Errorf("stop the container, whose state is unknown: %w", err)
		}
	}
	// Just before the removal: the runtime would kill a running container to remove it.
	answer, err := cs.Runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: c.ID})
	if err != nil {
		return fmt.Errorf("get the container's status: %w", err)
	}
	s := answer.GetStatus()
	if s.GetState() == runtimeapi.ContainerState_CONTAINER_RUNNING || s.GetId() != c.ID {
		return fmt.Errorf("%w: the container is running", ErrStalePlan)
	}
	if err := cs.eachLog(s.GetLogPath(), (*logRoot).remove); err != nil {
		return fmt.Errorf("remove the container's logs: %w", err)
	}
	if _, err := cs.Runtime.RemoveContainer(ctx, &runtimeapi.RemoveContainerRequest{ContainerId: c.ID}); err != nil {
		return fmt.Errorf("remove the container: %w", err)
	}
	return nil
}

// eachLog visits the files of one container's log, current and rotated (LOG-16). Files outside
// the pods' log directory, and files that are not regular ones, are left out.
func (cs *Containers) eachLog(path string, do func(root *logRoot, name string) error) error {
	dir := ""
	if cs.LogDir != nil {
		dir = cs.LogDir()
	}
	rel, ok := strings.CutPrefix(filepath.Clean(path), filepath.Clean(dir)+"/")
	parts := strings.Split(rel, "/")
	if !ok || dir == "" || len(parts) != 3 || !podDir.MatchString(parts[0]) || !currentLog.MatchString(parts[2]) {
		return nil
	}
	root, err := openLogs(dir)
	if err != nil {
		return err
	}
	defer root.close()
	return root.eachOf(parts[0], parts[1], parts[2], do)
}

// removeSandbox stops a sandbox and removes it; if it can't be stopped it stays (CGC-9).
func (cs *Containers) removeSandbox(ctx context.Context, id string) error {
	if _, err := cs.Runtime.StopPodSandbox(ctx, &runtimeapi.StopPodSandboxRequest{PodSandboxId: id}); err != nil {
		return fmt.Errorf("stop the sandbox: %w", err)
	}
	// The runtime removes a sandbox's containers with it.
	list, err := cs.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{PodSandboxId: id}})
	if err != nil {
		return fmt.Errorf("list the sandbox's containers: %w", err)
	}
	if n := len(list.GetContainers()); n > 0 {
		return fmt.Errorf("%w: the sandbox has %d new containers", ErrStalePlan, n)
	}
	if _, err := cs.Runtime.RemovePodSandbox(ctx, &runtimeapi.RemovePodSandboxRequest{PodSandboxId: id}); err != nil && status.Code(err) != codes.NotFound {
		return fmt.Errorf("remove the sandbox: %w", err)
	}
	return nil
}
