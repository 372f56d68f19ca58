package kubelet

import (
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

// ofPods matches names of cgroups that only pods and their containers have, with any driver and
// below any root: the kubelet's kubepods and podUID (pkg/kubelet/cm, cgroup_manager_linux.go and
// pod_container_manager_linux.go), and containerd's and CRI-O's scopes, which are the only sign
// without cgroups for QoS classes. With the systemd driver a UID has underscores, and a static
// pod's has no dashes.
var ofPods = regexp.MustCompile(`kubepods|(^|-)pod[0-9a-f]{8}([-_]?[0-9a-f]{4}){3}[-_]?[0-9a-f]{12}\b|\bcri-containerd[-:]|^crio-[0-9a-f]{64}\b`)

// outsidePods is nil for a process that is in no pod's cgroup, in any hierarchy. A pod may share
// all namespaces of the node, but it can't leave its cgroup without rights that would allow it to
// do anything. Docker in Docker does that, so the outermost process of a container counts, too.
//
// If this process is in a pod itself, as a test may be, that pod counts as its node.
func (r Reader) outsidePods(pid int) error {
	ours, err := r.cgroups("self")
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a kernel without cgroups, which has no pods
	}
	if err != nil {
		return fmt.Errorf("read the cgroup of this process: %w", err)
	}
	pids := []int{pid}
	if lineage, _ := process.Lineage(r.path(), pid); len(lineage) > 1 {
		pids = append(pids, lineage[len(lineage)-1])
	}
	for _, pid := range pids {
		theirs, err := r.cgroups(strconv.Itoa(pid))
		if err != nil {
			return gone(err)
		}
		for hierarchy, path := range theirs {
			if inPod(ours[hierarchy], path) {
				return fmt.Errorf("%w: its cgroup is %q", ErrInPod, path)
			}
		}
	}
	return nil
}

// inPod says whether the second cgroup belongs to a pod, as seen from the first one.
func inPod(ours, theirs string) bool {
	node, names := strings.Split(ours, "/"), strings.Split(theirs, "/")
	for len(node) > 0 && !ofPods.MatchString(node[len(node)-1]) {
		node = node[:len(node)-1]
	}
	if len(names) >= len(node) && slices.Equal(names[:len(node)], node) {
		names = names[len(node):]
	}
	return slices.ContainsFunc(names, ofPods.MatchString)
}

// cgroups are the cgroups of a process by hierarchy (cgroups(7), /proc/PID/cgroup):
// "9:name=systemd:/init.scope", "0::/init.scope".
func (r Reader) cgroups(pid string) (map[string]string, error) {
	data, err := readFile(r.path(pid, "cgroup"), maxStatBytes)
	if err != nil {
		return nil, err
	}
	out := map[string]string{}
	for line := range strings.Lines(string(data)) {
		hierarchy, rest, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		_, path, ok := strings.Cut(rest, ":")
		if !ok {
			return nil, errors.New("its cgroup file in /proc is malformed (cgroups(7))")
		}
		out[hierarchy] = path
	}
	return out, nil
}
