package nspawn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/namespaces"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/sweep"
)

const (
	defaultRootBytes = 2 << 30
	// machinePrefix begins the name of a machine's folder and cgroup in the run.
	machinePrefix = "machine-"
)

// Options of one machine. System and Name are required.
type Options struct {
	// System is what to boot, from Root.
	System System
	// Name is the host name, unique in the run.
	Name string
	// RootBytes is the size of the root disk, ext4 without reserved blocks, of which the system
	// takes some 200 MB; 0 means 2 GiB. Only what is in use takes space on the host.
	RootBytes int64
	// RootMkfsArgs are added to the arguments of mkfs.ext4 for the root disk.
	RootMkfsArgs []string
	// Disks are further disks, by the path where they are mounted in the machine. They need no Name.
	Disks map[string]disk.Spec
	// Binds are files and folders of the host that the machine sees.
	Binds []Bind
	// Files are put in before the first boot.
	Files rootfs.Files
	// Enable names units that start at every boot, as after systemctl enable.
	Enable []string
	// Prepare, unless nil, is called last before the first boot, with the folder of the host where
	// the root disk is mounted.
	Prepare func(root string) error
	// Weight is how many other machines it counts for when the host's processors are busy; 0 means 1.
	Weight int
	// Network is the network that the machine is in, as eth0; nil leaves it only a loopback.
	Network *Network
}

// A Bind shows a file or folder of the host in a machine. Programs that are bound take no space on
// the machine's disk, and their memory is shared between machines.
type Bind struct {
	Host, Machine string
	Writable      bool
}

// A Machine is a running systemd with its disks and its network.
type Machine struct {
	// Name is its host name.
	Name string
	// Address is its IP address in Options.Network, or else that of its loopback.
	Address string
	// Net is its network namespace: Forward makes a server of the host, such as a registry,
	// reachable in the machine, and DialContext reaches the machine's servers.
	Net *namespaces.Namespaces

	run    *cleanup.Run
	dir    string
	root   string
	binds  []Bind
	weight int
	// disks are by the path where they are mounted in the machine; the root disk has "/".
	disks map[string]*disk.Disk
	// off is closed when the machine has stopped for good, and offErr then says why; nil before
	// the first boot.
	off    chan struct{}
	offErr error

	mu sync.Mutex
	// nspawn is the process ID of systemd-nspawn, 0 between two boots; guarded by mu.
	nspawn int
	// cgroups are the folders of the present boot, one for each hierarchy; guarded by mu.
	cgroups []string
	// closing forbids another boot; guarded by mu.
	closing bool
	// resetting says that Reset has ended the present boot; guarded by mu.
	resetting bool
}

// Boot makes a machine and returns when systemd has started all units, or they have failed. ctx
// limits only that. The machine runs until Close or the end of the run, and boots again whenever
// it is told to reboot.
func Boot(ctx context.Context, run *cleanup.Run, o Options) (_ *Machine, err error) {
	if o.System.tree == "" || o.Name == "" || o.Name != filepath.Base(o.Name) {
		return nil, fmt.Errorf("boot machine %q: it needs a System from Root and a host name", o.Name)
	}
	m := &Machine{Name: o.Name, Address: "127.0.0.1", run: run, weight: max(o.Weight, 1), dir: filepath.Join(run.Dir(), machinePrefix+o.Name)}
	if err := os.Mkdir(m.dir, 0o755); err != nil {
		return nil, fmt.Errorf("boot machine %s: %w", o.Name, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("boot machine %s: %w", o.Name, err), m.Close(context.WithoutCancel(ctx)))
		}
	}()
	if m.Net, err = namespaces.New(filepath.Join(m.dir, "namespaces")); err != nil {
		return nil, err
	}
	if o.Network != nil {
		if m.Address, err = o.Network.join(ctx, m.Net); err != nil {
			return nil, err
		}
	}
	if err := m.makeDisks(ctx, o); err != nil {
		return nil, err
	}
	if err := m.fill(ctx, o); err != nil {
		return nil, err
	}
	m.off = make(chan struct{})
	go func() {
		defer close(m.off)
		m.offErr = m.supervise(context.WithoutCancel(ctx))
	}()
	return m, m.awaitBoot(ctx, 0)
}

// makeDisks mounts the root disk, and the others in it.
func (m *Machine) makeDisks(ctx context.Context, o Options) error {
	root, err := disk.Make(ctx, m.dir, disk.Spec{
		Name:      "root",
		SizeBytes: cmp.Or(o.RootBytes, defaultRootBytes),
		MkfsArgs:  append([]string{"-m", "0", "-d", o.System.tree}, o.RootMkfsArgs...),
		Options:   []string{"discard", "nobarrier"}, // the host need not sync a file that dies with the run
	})
	if err != nil {
		return err
	}
	m.root, m.binds = root.Path(), o.Binds
	m.disks = map[string]*disk.Disk{"/": root}
	for i, path := range slices.Sorted(maps.Keys(o.Disks)) {
		spec := o.Disks[path]
		spec.Name = fmt.Sprint("disk", i)
		d, err := disk.Make(ctx, m.dir, spec)
		if err != nil {
			return err
		}
		m.disks[path] = d
		if err := m.bindDisk(ctx, path); err != nil {
			return err
		}
	}
	return nil
}

// bindDisk mounts a further disk at its path in the root disk.
func (m *Machine) bindDisk(ctx context.Context, path string) error {
	_, err := rootfs.Output(ctx, m.dir, m.run.Env(), "mount", "--bind", "--mkdir", m.disks[path].Path(), m.Path(path))
	return err
}

// remountDisks checks all disks and mounts them anew, the root disk first.
func (m *Machine) remountDisks(ctx context.Context) error {
	for _, path := range slices.Sorted(maps.Keys(m.disks)) {
		if err := m.disks[path].Remount(ctx); err != nil {
			return err
		}
		if path == "/" {
			continue
		}
		if err := m.bindDisk(ctx, path); err != nil {
			return err
		}
	}
	return nil
}

// Disk returns the disk that was made for a path of Options.Disks, or for "/"; nil for another path.
func (m *Machine) Disk(path string) *disk.Disk { return m.disks[path] }

// fill puts the files in.
func (m *Machine) fill(ctx context.Context, o Options) error {
	if err := errors.Join(m.Put(machineFiles(m.Name, m.Address)), m.Put(o.Files)); err != nil {
		return err
	}
	if len(o.Enable) > 0 {
		if _, err := rootfs.Output(ctx, m.dir, m.run.Env(), "systemctl", append([]string{"--root", m.root, "enable"}, o.Enable...)...); err != nil {
			return err
		}
	}
	if o.Prepare == nil {
		return nil
	}
	return o.Prepare(m.root)
}

// Path is where the host sees a path on the machine's disks. /run, /tmp and Binds are not there.
func (m *Machine) Path(path string) string { return filepath.Join(m.root, path) }

// Put writes files to the machine's disks.
func (m *Machine) Put(files rootfs.Files) error { return files.Write(m.root) }

// Close kills the machine and removes its disks, its network and its cgroups.
func (m *Machine) Close(ctx context.Context) error {
	m.mu.Lock()
	m.closing = true
	m.mu.Unlock()
	scope := sweep.Scope{Dir: m.dir, Cgroup: m.cgroup()}
	if err := m.kill(ctx, scope); err != nil {
		return fmt.Errorf("stop machine %s: %w", m.Name, err)
	}
	var err error
	if m.Net != nil {
		err, m.Net = m.Net.Close(), nil
	}
	if err := errors.Join(err, sweep.Mounts(ctx, scope), sweep.Loops(ctx, scope), sweep.Cgroups(ctx, scope)); err != nil {
		return fmt.Errorf("remove machine %s: %w", m.Name, err)
	}
	return sweep.Files(scope)
}
