package health

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// findLostContainers compares the containers that run with those that the CRI lists. containerd loses containers only when
// it starts, so only those that are older than its process are compared: a newer one may just not be listed yet.
func (k *check) findLostContainers(ctx context.Context) {
	r := &k.runtime
	if !r.answers || r.pid == 0 || r.state == "" {
		return
	}
	if r.elders == nil {
		r.elders = k.containersOlderThan(r.pid)
	}
	if len(r.elders) == 0 {
		return
	}
	listed, err := k.listContainers(ctx)
	if err != nil {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(r.elders)) {
		own, isListed := listed[id]
		if !isListed {
			own.name = k.nameInBundle(id)
		}
		isReplaced := hasSuccessor(own, listed)
		if containerOf(r.elders[id]) != id || isListed && !isReplaced {
			delete(r.elders, id)
			continue
		}
		lost := detect.LostContainer{ID: id, PID: r.elders[id], Name: own.name, Replaced: isReplaced, Listed: isListed}
		k.found.Runtime.Lost = append(k.found.Runtime.Lost, lost)
	}
}

// listedContainer is a sandbox or a container that the CRI lists.
type listedContainer struct {
	// name is as in [detect.LostContainer]; empty if it has ended.
	name string
	// sandbox is empty for a sandbox.
	sandbox   string
	createdAt int64
}

// hasSuccessor reports whether a newer container of the same name runs. A pod's name may be reused, so one that is still
// listed counts only in the same sandbox.
func hasSuccessor(c listedContainer, listed map[string]listedContainer) bool {
	isListed := c.createdAt != 0
	return c.name != "" && slices.ContainsFunc(slices.Collect(maps.Values(listed)), func(other listedContainer) bool {
		isInSamePod := !isListed || c.sandbox != "" && other.sandbox == c.sandbox
		return other.name == c.name && other.createdAt > c.createdAt && isInSamePod
	})
}

// podCgroup matches the cgroup of a pod's container with either driver, and its ID.
var podCgroup = regexp.MustCompile(`(?m)pod[0-9a-f_-]+(?:\.slice)?[/:](?:cri-containerd[-:])?([0-9a-f]{64})(?:\.scope)?(?:/|$)`)

// containerOf returns the ID of the pod's container that a process is in; empty if it is in none.
func containerOf(pid int) string {
	if match := podCgroup.FindStringSubmatch(readText(procFile(pid, "cgroup"))); match != nil {
		return match[1]
	}
	return ""
}

// containersOlderThan returns the first processes of the containers below this runtime's shims that were started before a process.
func (k *check) containersOlderThan(pid int) map[string]int {
	elders := map[string]int{}
	runtime, err := process.Read(pid, procfs.Proc.Stat)
	if err != nil {
		return elders
	}
	all, _ := procfs.AllProcs() //nolint:errcheck // then there are none
	shims, older := map[int]bool{}, map[int]int{}
	for _, p := range all {
		stat, err := p.Stat()
		if err != nil || stat.Starttime >= runtime.Starttime || stat.State == "Z" {
			continue
		}
		older[p.PID] = stat.PPID
		shims[p.PID] = strings.HasPrefix(stat.Comm, "containerd-shim") && k.isOwnShim(p.PID)
	}
	for child, parent := range older {
		if !shims[parent] {
			continue
		}
		if id := containerOf(child); id != "" {
			elders[id] = child
		}
	}
	return elders
}

// isOwnShim reports whether a shim works in this runtime's state directory, for the kubelet's namespace.
func (k *check) isOwnShim(pid int) bool {
	bundle, err := os.Readlink(procFile(pid, "cwd"))
	return err == nil && fsstats.Within(bundle, k.bundles())
}

func (k *check) bundles() string {
	return filepath.Join(k.runtime.state, inventory.TaskFolder, k.cfg.Runtime.Namespace)
}

// listContainers returns all sandboxes and containers by their IDs.
func (k *check) listContainers(ctx context.Context) (map[string]listedContainer, error) {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	client := runtimeapi.NewRuntimeServiceClient(k.conn)
	sandboxes, err := client.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
	if err != nil {
		return nil, err
	}
	containers, err := client.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return nil, err
	}
	listed, pods := map[string]listedContainer{}, map[string]string{}
	for _, s := range sandboxes.GetItems() {
		pods[s.GetId()] = s.GetMetadata().GetNamespace() + "/" + s.GetMetadata().GetName()
		entry := listedContainer{createdAt: s.GetCreatedAt()}
		if s.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY {
			entry.name = pods[s.GetId()]
		}
		listed[s.GetId()] = entry
	}
	for _, c := range containers.GetContainers() {
		entry := listedContainer{sandbox: c.GetPodSandboxId(), createdAt: c.GetCreatedAt()}
		if c.GetState() != runtimeapi.ContainerState_CONTAINER_EXITED {
			entry.name = pods[c.GetPodSandboxId()] + "/" + c.GetMetadata().GetName()
		}
		listed[c.GetId()] = entry
	}
	return listed, nil
}

// nameInBundle reads a container's name from its OCI specification (containerd, internal/cri/annotations).
func (k *check) nameInBundle(id string) string {
	var spec struct{ Annotations map[string]string }
	if json.Unmarshal([]byte(readText(filepath.Join(k.bundles(), id, "config.json"))), &spec) != nil {
		return ""
	}
	of := func(name string) string { return spec.Annotations["io.kubernetes.cri."+name] }
	return path.Join(of("sandbox-namespace"), of("sandbox-name"), of("container-name"))
}
