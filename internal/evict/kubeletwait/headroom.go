package kubeletwait

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube/allocatable"
	"github.com/cleave-cri/cleave/kube/allocatable/cgroup"
)

// nearPercent is the share of a capacity by which a signal has to be above its threshold. It is
// large because a pass reads the node's memory before it waits: only the next one sees a change.
const nearPercent = 10

// Headroom returns nil if memory and process IDs are known to be well above all of the kubelet's
// thresholds, and else the reason. It reads them in the kubelet's mount namespace.
func Headroom(k node.Kubelet) error {
	if err := k.Known(); err != nil {
		return err
	}
	return headroom(rootOf(k.Settings), k.Settings, k.Thresholds)
}

// Observe reads a signal of memory or process IDs as a running kubelet does. It returns nil for any other signal, and for one
// that the kubelet does not observe.
func Observe(s *kubelet.Settings, signal engine.Signal) (*engine.Observation, error) {
	root := rootOf(s)
	return observe(root, cgroupsAt(root), s, signal)
}

func rootOf(s *kubelet.Settings) string { return filepath.Join("/proc", strconv.Itoa(s.PID), "root") }

func cgroupsAt(root string) cgroup.Reader { return cgroup.At(filepath.Join(root, "sys/fs/cgroup")) }

func observe(root string, cgroups cgroup.Reader, s *kubelet.Settings, signal engine.Signal) (_ *engine.Observation, err error) {
	var o engine.Observation
	switch signal {
	case engine.MemoryAvailable:
		o, err = nodeMemory(root, cgroups)
	case engine.AllocatableMemoryAvailable:
		pods, _ := cgroups.ReadPods(s.CgroupDriver.Value, s.CgroupRoot.Value)
		if pods.UsedBytes != nil && pods.LimitBytes == nil {
			return nil, nil // without a limit the kubelet does not observe the signal
		}
		o, err = memoryOf(pods)
	case engine.PIDAvailable:
		o, err = processIDs(root)
	default:
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return &o, nil
}

func headroom(root string, s *kubelet.Settings, thresholds []engine.Threshold) error {
	cgroups := cgroupsAt(root)
	for _, t := range thresholds {
		o, err := observe(root, cgroups, s, t.Signal)
		if err != nil {
			return fmt.Errorf("%s is unknown: %w", t.Signal, err)
		}
		if o == nil {
			continue
		}
		if o.Available -= o.Capacity / 100 * nearPercent; t.MinReclaim != nil {
			o.Available -= new(t.MinReclaim.Of(o.Capacity)).Value()
		}
		if t.Met(*o) {
			return fmt.Errorf("the node is at or near %s", t)
		}
	}
	return nil
}

// nodeMemory is the machine's memory less the root cgroup's working set. Huge pages do not count,
// as with the kubelet's gate HugepageAwareEviction.
func nodeMemory(root string, cgroups cgroup.Reader) (engine.Observation, error) {
	total, huge, err := cgroup.MachineMemory(root)
	if err != nil {
		return engine.Observation{}, err
	}
	all := cgroups.Read("/")
	all.LimitBytes = new(total - min(total, huge))
	return memoryOf(all)
}

func memoryOf(c *allocatable.Cgroup) (engine.Observation, error) {
	switch {
	case c.Problem != "":
		return engine.Observation{}, fmt.Errorf("read cgroup %s: %s", c.Path, c.Problem)
	case c.UsedBytes == nil:
		return engine.Observation{}, fmt.Errorf("there is no memory cgroup %s", c.Path)
	}
	limit, used := int64(*c.LimitBytes), int64(*c.UsedBytes)
	return engine.Observation{Available: limit - used, Capacity: limit}, nil
}

// processIDs is the lower of the kernel's two limits less all its tasks (proc_loadavg(5)).
func processIDs(root string) (engine.Observation, error) {
	scan := func(name, format string, to ...any) error {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err == nil {
			_, err = fmt.Sscanf(string(text), format, to...)
		}
		if err != nil {
			return fmt.Errorf("read %s: %w", name, err)
		}
		return nil
	}
	var pids, threads, running, tasks int64
	var load string
	err := errors.Join(
		scan("/proc/sys/kernel/pid_max", "%d", &pids), scan("/proc/sys/kernel/threads-max", "%d", &threads),
		scan("/proc/loadavg", "%s %s %s %d/%d", &load, &load, &load, &running, &tasks),
	)
	return engine.Observation{Available: min(pids, threads) - tasks, Capacity: min(pids, threads)}, err
}
