package inspect

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/idledisk"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// In this file host leads to the host's root directory.

// readMachine finds out which remedies can work here.
func (in *Inspector) readMachine(state *node.State) fix.Machine {
	host, socket := state.Host.Root, in.cfg.Runtime.Endpoint.Path()
	m := fix.Machine{AvailableMemoryBytes: availableMemory(), Snapshotter: snapshotterOf(state)}
	if files := state.Folders.Runtime.Files; files != "" {
		m.Root = filepath.Dir(files)
	}
	if root := state.Host.Mounts.Resolve(host, m.Root); m.Root != "" && state.Host.Mounts.Of(root).Type == "tmpfs" {
		m.NewRoot = newRoot(state, root)
	}
	if strings.TrimPrefix(socket, "/var") != node.SystemContainerd().Socket {
		return m
	}
	movable := slices.Contains([]string{"", "overlayfs", snapshot.Split}, m.Snapshotter)
	m.Installs = movable && state.Support.Lacks() == "" && install.Obstacle(host, socket) == ""
	if m.Snapshotter != snapshot.Split && canRestartContainerd(host) {
		m.Config = readContainerdConfig(host)
	}
	return m
}

// availableMemory returns 0 if it is not known.
func availableMemory() int64 {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0
	}
	info, err := proc.Meminfo()
	if err != nil || info.MemAvailableBytes == nil {
		return 0
	}
	return clamp.Int64(*info.MemAvailableBytes)
}

// snapshotterOf returns the snapshotter that containerd uses for pods; empty if it is not known.
func snapshotterOf(state *node.State) string {
	if name, usual := strings.CutPrefix(filepath.Base(state.NamedImages), "io.containerd.snapshotter.v1."); usual {
		return name
	}
	if len(state.Layers) == 0 || state.Support == snapshot.CRIOnly {
		return ""
	}
	return state.Layers[0].Snapshotter
}

// newRoot finds a place on a disk for a root of containerd that is in memory: the system's disk, or else an idle one. A
// quarter of that disk must stay available. It returns nil if there is no such place.
func newRoot(state *node.State, root string) *fix.NewRoot {
	host, mounts := state.Host.Root, state.Host.Mounts
	var inMemory syscall.Statfs_t
	if syscall.Statfs(host+root, &inMemory) != nil {
		return nil
	}
	usedBytes := (inMemory.Blocks - inMemory.Bfree) * uint64(inMemory.Bsize)
	parents := []string{mounts.Resolve(host, "/var/lib")}
	if idle := idledisk.Find(host, mounts, devicesInUse(state), usedBytes); idle != nil && idle.Mountpoint != "" {
		parents = append(parents, idle.Mountpoint)
	}
	for _, parent := range parents {
		on := mounts.Of(parent)
		var disk syscall.Statfs_t
		if !slices.Contains([]string{"ext4", "xfs", "btrfs"}, on.Type) || !writable(host+parent) || syscall.Statfs(host+parent, &disk) != nil {
			continue
		}
		available, capacity := disk.Bavail*uint64(disk.Bsize), disk.Blocks*uint64(disk.Bsize)
		if path := unusedDirectory(state.Host, parent); path != "" && available >= usedBytes+capacity/4 {
			return &fix.NewRoot{Path: path, Source: on.Source, AvailableBytes: available}
		}
	}
	return nil
}

// unusedDirectory returns a directory for containerd's root below parent that is missing or empty; "" if there is none.
func unusedDirectory(host node.Host, parent string) string {
	for _, name := range []string{"containerd", "containerd-root"} {
		path := filepath.Join(parent, name)
		inside, err := os.ReadDir(host.Root + path)
		empty := len(inside) == 0 && (err == nil || os.IsNotExist(err))
		sameDisk := host.Mounts.Of(host.Mounts.Resolve(host.Root, path)).Device == host.Mounts.Of(parent).Device
		if empty && sameDisk && shell.Quote(path) == path {
			return path
		}
	}
	return ""
}

// devicesInUse returns the filesystems that pods or the runtime use.
func devicesInUse(state *node.State) (devices []fsstats.Device) {
	for _, p := range state.Layout.Places {
		if p.Role != fsstats.Machine && p.Role != fsstats.Configured {
			devices = append(devices, p.Filesystem.Device)
		}
	}
	return devices
}

func writable(path string) bool {
	const write = 2 // W_OK
	return syscall.Access(path, write) == nil
}

// canRestartContainerd reports whether containerd and the kubelet run as units of those names, and crictl and ctr are there.
func canRestartContainerd(host string) bool {
	exists := func(path string) bool {
		_, err := os.Lstat(host + path)
		return err == nil
	}
	installed := func(program string) bool {
		return slices.ContainsFunc([]string{"/usr/local/bin/", "/usr/local/sbin/", "/usr/bin/", "/usr/sbin/"}, func(dir string) bool { return exists(dir + program) })
	}
	const running = "/run/systemd/units/invocation:"
	return exists(running+"containerd.service") && exists(running+"kubelet.service") && installed("crictl") && installed("ctr")
}

// setting matches a line of containerd's configuration that gives a key a simple value.
var setting = regexp.MustCompile(`^ *(\w+) *= *["']?([^"'#\s]*)`)

// readContainerdConfig returns nil unless the file can be changed. It goes by lines, as the commands that change it do.
func readContainerdConfig(host string) *fix.ContainerdConfig {
	path := ctdconfig.DefaultMainFile
	text, err := os.ReadFile(host + path)
	if err != nil || len(text) == 0 || !writable(host+filepath.Dir(path)) {
		return nil
	}
	config := &fix.ContainerdConfig{Path: path, Root: runtimes.Containerd().Root}
	inTable := false
	for i, line := range strings.Split(string(text), "\n") {
		inTable = inTable || strings.HasPrefix(strings.TrimSpace(line), "[")
		found := setting.FindStringSubmatch(line)
		if found == nil {
			continue
		}
		switch key, value := found[1], found[2]; {
		case key == "root" && !inTable:
			config.Root, config.RootLine = filepath.Clean(value), i+1
		case key == "snapshotter":
			config.Snapshotters = append(config.Snapshotters, value)
		case key == "discard_unpacked_layers" && value == "true":
			config.DiscardsDownloads = true
		}
	}
	return config
}
