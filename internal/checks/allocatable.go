package checks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/evict/admission"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/kube/allocatable"
	"github.com/cleave-cri/cleave/kube/allocatable/cgroup"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// Allocatable explains this node's Node Allocatable. kubeconfig has the identity for asking the API
// server what the node publishes; empty means the kubelet's. Nothing on the node is changed.
func Allocatable(ctx context.Context, cfg config.Config, kubeconfig string) (allocatable.Report, error) {
	reader := kubeletapi.Client{TokenFile: cfg.CRIO.KubeletTokenFile}.Reader(ctx)
	s, err := reader.Find(ctx, kubelet.Choice{Endpoints: crio.KubeletSockets(cfg)})
	if err != nil {
		return allocatable.Report{}, fmt.Errorf("read the settings of the kubelet: %w", err)
	}
	in := allocatable.Input{Settings: allocatableSettings(s)}
	var unknown []string
	if in.MemoryBytes, in.HugePagesBytes, err = cgroup.MachineMemory("/"); err != nil {
		return allocatable.Report{}, err
	}
	layout, err := nodeLayout(ctx, cfg, s)
	if in.Filesystems = byDevice(layout); err != nil && len(in.Filesystems) == 0 { // a part of the layout is enough
		unknown = append(unknown, fmt.Sprintf("the filesystems could not be looked at: %v", err))
	}
	if in.Capacity, in.Published, err = publishedAmounts(ctx, cmp.Or(kubeconfig, s.Kubeconfig.Value), s); err != nil {
		unknown = append(unknown, err.Error())
	}
	lookAtCgroups(ctx, cfg, s, &in)
	report, err := allocatable.Explain(in)
	report.Unknown = append(unknown, report.Unknown...)
	pressure, _ := admission.Node{Kubelet: &s, Layout: layout}.Pressure() //nolint:errcheck // the report says what is unknown
	for i, f := range report.Findings {
		report.Findings[i].Remedy = pressure.Before(f.Remedy) // each takes a restart of the kubelet
	}
	return report, err
}

// allocatableSettings converts the kubelet's settings, with the source of each.
func allocatableSettings(s kubelet.Settings) allocatable.Settings {
	entries := func(m kubelet.Map[string]) map[string]allocatable.Setting {
		out := map[string]allocatable.Setting{}
		for name, e := range m.Entries {
			out[name] = allocatable.Setting{Text: e.Value, From: e.From.String()}
		}
		return out
	}
	return allocatable.Settings{
		KubeReserved: entries(s.KubeReserved), SystemReserved: entries(s.SystemReserved), Hard: entries(s.EvictionHard),
		IgnoreEviction: s.AllocatableIgnoresEviction.Value, Enforce: s.EnforceNodeAllocatable.Value,
		KubeCgroup: s.KubeReservedCgroup.Value, SystemCgroup: s.SystemReservedCgroup.Value,
	}
}

// nodeLayout finds the filesystems of the node's roles.
func nodeLayout(ctx context.Context, cfg config.Config, k kubelet.Settings) (fsstats.Layout, error) {
	conn, err := upstream.Connect(cfg.Runtime.Endpoint.Path(), upstream.Plain(cfg.Runtime.Endpoint.Path()))
	if err != nil {
		return fsstats.Layout{}, err
	}
	layout, _, err := layoutNow(ctx, cfg.Control.Endpoint.Path(), locator(ctx, node.Found{Config: cfg, Kubelet: &k}, conn))
	return layout, errors.Join(err, conn.Close())
}

// byDevice groups the roles that have thresholds by filesystem, in the order of the roles.
func byDevice(layout fsstats.Layout) []allocatable.Filesystem {
	var out []allocatable.Filesystem
	at := map[fsstats.Device]int{}
	for _, role := range []fsstats.Role{fsstats.NodeFS, fsstats.ImageFS, fsstats.ContainerFS} {
		place, ok := layout.Get(role)
		if !ok || place.Missing {
			continue
		}
		fs := place.Filesystem
		i, seen := at[fs.Device]
		if !seen {
			i = len(out)
			at[fs.Device] = i
			out = append(out, allocatable.Filesystem{Device: fs.Device.String(), CapacityBytes: fs.CapacityBytes})
		}
		out[i].Roles = append(out[i].Roles, string(role))
	}
	return out
}

// publishedAmounts asks the API server for this node's capacity and allocatable.
func publishedAmounts(ctx context.Context, kubeconfig string, s kubelet.Settings) (capacity, published *allocatable.Amounts, _ error) {
	if kubeconfig == "" {
		return nil, nil, errors.New("the API server is not asked: the kubelet has no --kubeconfig; name one")
	}
	client, err := kubeletapi.APIServer(kubeconfig, s)
	if err != nil {
		return nil, nil, err
	}
	node, err := client.NodeObject(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("ask the API server what node %s publishes: %w", client.Node(), err)
	}
	return amountsOf(node.Status.Capacity), amountsOf(node.Status.Allocatable), nil
}

func amountsOf(list corev1.ResourceList) *allocatable.Amounts {
	get := func(name corev1.ResourceName) *int64 {
		q, ok := list[name]
		if !ok {
			return nil
		}
		return new(q.Value())
	}
	return &allocatable.Amounts{MemoryBytes: get(corev1.ResourceMemory), EphemeralStorageBytes: get(corev1.ResourceEphemeralStorage)}
}

// lookAtCgroups reads the cgroups of pods and daemons, and the daemons' usage.
func lookAtCgroups(ctx context.Context, cfg config.Config, s kubelet.Settings, in *allocatable.Input) {
	r := cgroup.System()
	var driver string
	in.Pods, driver = r.ReadPods(s.CgroupDriver.Value, s.CgroupRoot.Value)
	named := func(path string) *allocatable.Cgroup {
		if path == "" {
			return nil
		}
		return r.Read(reservedCgroup(driver, path))
	}
	in.KubeCgroup, in.SystemCgroup = named(s.KubeReservedCgroup.Value), named(s.SystemReservedCgroup.Value)

	// The usage of kubelet and runtime is known only if each is in a cgroup of its own.
	daemons := map[string]uint64{}
	for _, pid := range []int{s.PID, unixsock.Listener(ctx, cfg.Runtime.Endpoint.Path())} {
		text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "cgroup"))
		path := r.Of(text)
		if pid <= 0 || err != nil || path == "" || path == "/" {
			return
		}
		c := r.Read(path)
		if c.UsedBytes == nil {
			return
		}
		daemons[path] = *c.UsedBytes
	}
	var kubeUsed, inSystem uint64
	const system = "/system.slice"
	for path, used := range daemons {
		kubeUsed += used
		if strings.HasPrefix(path, system+"/") {
			inSystem += used
		}
	}
	in.KubeUsedBytes = &kubeUsed
	if c := r.Read(system); c.UsedBytes != nil {
		in.SystemUsedBytes = new(*c.UsedBytes - min(*c.UsedBytes, inSystem))
	}
}

// reservedCgroup is the path of a cgroup that kubeReservedCgroup or systemReservedCgroup names.
// With systemd's driver it is a slice, whose last name alone counts: /runtime is /runtime.slice
// (kubelet, pkg/kubelet/cm/cgroup_manager_linux.go: ParseSystemdToCgroupName).
func reservedCgroup(driver, path string) string {
	const suffix = ".slice"
	if driver != "systemd" && !strings.HasSuffix(path, suffix) {
		return path
	}
	return cgroup.Slice(strings.TrimSuffix(filepath.Base(path), suffix) + suffix)
}
