package inspect

import (
	"cmp"
	"context"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/docker"
	"github.com/cleave-cri/cleave/internal/node/idledisk"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/internal/view"
)

// readSurroundings looks beyond Kubernetes, for the disks that the verdict describes.
func (in *Inspector) readSurroundings(ctx context.Context) (out view.Surroundings) {
	state := in.node.State().WithPresentMounts()
	s, host := in.assess(state), state.Host
	if len(s.Described()) == 0 {
		return out
	}
	described := func(folder string) string {
		if device := host.Mounts.Of(host.Mounts.Resolve(host.Root, folder)).Device.String(); len(s.Assessment.Notable().On(device)) > 0 {
			return device
		}
		return ""
	}
	out.Machine = in.readMachine(state)
	if system := described("/var/lib"); system != "" {
		out.Idle = in.idleDisk(state, s.Filesystem(system), out.Machine)
	}
	out.Docker = docker.Ask(ctx, host.Root, node.SystemContainerd().Root, described)
	return out
}

// idleDisk is one that has room for all that is on the system's; nil if there is none.
func (in *Inspector) idleDisk(state *node.State, system view.FilesystemStatus, machine fix.Machine) *view.IdleDisk {
	disk := idledisk.Find(state.Host.Root, state.Host.Mounts, append(devicesInUse(state), system.Device), system.UsedBytes)
	if disk == nil {
		return nil
	}
	root := cmp.Or(machine.Root, runtimes.At(in.cfg.Runtime.Endpoint.Path()).Root)
	return &view.IdleDisk{Disk: *disk, For: system.Device.String(), RuntimeRoot: root, Installs: machine.Installs}
}

// hostPaths are those that have the main folders of the owners that the verdict names.
func (in *Inspector) hostPaths(s view.Status, host node.Host) (out []fix.HostPath) {
	shared := func(folder string) bool { return host.Disk(host.Mounts.Of(folder).Device).Shared(folder) }
	for _, d := range s.Described() {
		pods := in.knownPods()
		for _, h := range s.Named(d) {
			if found, ok := fix.HostPathOf(s.FolderOnHost(d, h), pods, shared); ok && !slices.Contains(out, found) {
				out = append(out, found)
			}
		}
	}
	return out
}
