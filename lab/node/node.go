// Package node builds a whole node on one machine: disks of its own, a private containerd on them,
// a registry with images, and cleave in front. The integration tests, the benchmarks, the demo and
// the lab run on it.
//
// It needs root. Everything that it makes belongs to a lab run and is removed with it, whatever
// happens to the process.
package node

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runtime"
)

// The images that every node can pull.
const (
	PauseImage   = "registry.k8s.io/pause:3.10"
	BusyboxImage = "docker.io/library/busybox:1"
)

// Options say what node to make. The zero value is a node with one filesystem, the machine's own,
// and no cleave.
type Options struct {
	// Containerd and Shim are the paths of the programs to run.
	Containerd, Shim string
	// Disks are created first; Layout names them.
	Disks []disk.Spec
	// StateBytes is the size of the tmpfs for containerd's state on a node with disks; 0 means ample.
	StateBytes int64
	// Runtime changes the options of containerd; nil means no change. The disks already exist, by
	// name.
	Runtime func(*runtime.Options, map[string]*disk.Disk)
	// Cleave is the path of the program to put in front; empty means none.
	Cleave string
	// Configure changes cleave's configuration; nil means no change.
	Configure func(*config.Config, map[string]*disk.Disk)
	// Split makes the node use the split snapshotter; nil means containerd's own. It needs Cleave.
	Split *SplitOptions
	// Lean avoids busybox: sandboxes run a program that only waits, and there is no busybox image.
	Lean bool
	// Before is called when everything but cleave runs; nil means no call.
	Before func(context.Context, *Node) error
}

// Node is a running node.
type Node struct {
	Run      *cleanup.Run
	Disks    map[string]*disk.Disk
	Registry *image.Registry
	Runtime  *runtime.Containerd
	// Cleave and Split are nil if they were not requested.
	Cleave *Cleave
	Split  *Split
}

// Start makes a node and waits until it answers. After a failure everything is removed again.
func Start(ctx context.Context, run *cleanup.Run, o Options) (_ *Node, err error) {
	n := &Node{Run: run, Disks: map[string]*disk.Disk{}}
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Close(context.WithoutCancel(ctx)))
		}
	}()
	for _, spec := range o.Disks {
		d, err := disk.Make(ctx, run.Dir(), spec)
		if err != nil {
			return nil, err
		}
		n.Disks[spec.Name] = d
	}
	if err := n.startRegistry(ctx, o.Lean); err != nil {
		return nil, err
	}
	if err := n.makeRuntime(o); err != nil {
		return nil, err
	}
	if o.Cleave == "" {
		return n, n.Runtime.Start(ctx)
	}
	if err := n.makeCleave(o); err != nil {
		return nil, err
	}
	if err := n.startRuntime(ctx, o); err != nil {
		return nil, err
	}
	if o.Before != nil {
		if err := o.Before(ctx, n); err != nil {
			return nil, err
		}
	}
	return n, n.Cleave.Start(ctx)
}

// makeCleave prepares cleave, without starting it.
func (n *Node) makeCleave(o Options) error {
	dir := filepath.Join(n.Run.Dir(), "cleave")
	cfg := n.config()
	// Also without a split: with the defaults, commands would reach the machine's own snapshotter.
	cfg.Snapshotter.Database = filepath.Join(dir, "db", "metadata.db")
	cfg.Snapshotter.Endpoint = config.Endpoint(filepath.Join(dir, "s.sock"))
	cfg.Snapshotter.StatusEndpoint = config.Endpoint(filepath.Join(dir, "t.sock"))
	if o.Split != nil {
		if o.Split.DatabaseInMemory {
			cfg.Snapshotter.Database = filepath.Join(n.Runtime.State(), "cleave", "metadata.db")
		}
		if err := configureSplit(&cfg, n.Disks, *o.Split); err != nil {
			return err
		}
	}
	if o.Configure != nil {
		o.Configure(&cfg, n.Disks)
	}
	var err error
	n.Cleave, err = newCleave(o.Cleave, dir, n.Run.Env(), cfg)
	return err
}

// startRuntime starts containerd, after the snapshotter if there is one.
func (n *Node) startRuntime(ctx context.Context, o Options) (err error) {
	if o.Split == nil {
		return n.Runtime.Start(ctx)
	}
	if n.Split, err = newSplit(ctx, n.Cleave, o.Containerd, n.Runtime, n.Run.Env(), *o.Split); err != nil {
		return err
	}
	if err := n.Split.Start(ctx); err != nil {
		return err
	}
	if err := n.Runtime.Start(ctx); err != nil {
		return err
	}
	return n.Split.WaitKnown(ctx, n.Runtime.PID())
}

func (n *Node) startRegistry(ctx context.Context, lean bool) error {
	var err error
	if n.Registry, err = image.Serve(ctx); err != nil {
		return err
	}
	if lean {
		waiting, err := image.Waiting()
		if err != nil {
			return err
		}
		_, err = n.Registry.Push(ctx, PauseImage, waiting)
		return err
	}
	pause, err := image.Pause(ctx)
	if err != nil {
		return err
	}
	if _, err := n.Registry.Push(ctx, PauseImage, pause); err != nil {
		return err
	}
	busybox, err := image.Busybox(ctx, image.Config{})
	if err != nil {
		return err
	}
	_, err = n.Registry.Push(ctx, BusyboxImage, busybox)
	return err
}

// HostsDir is containerd's registry.config_path.
func (n *Node) HostsDir() string { return filepath.Join(n.Run.Dir(), "certs") }

func (n *Node) makeRuntime(o Options) error {
	r := runtime.Options{
		Dir:          filepath.Join(n.Run.Dir(), "ctd"),
		Containerd:   o.Containerd,
		Shim:         o.Shim,
		CertsDir:     n.HostsDir(),
		SandboxImage: PauseImage,
		Cgroup:       n.Run.Cgroup(),
		Env:          n.Run.Env(),
	}
	if o.Split != nil {
		r.Imports = []string{dropIns(r.Dir)}
	}
	if o.Runtime != nil {
		o.Runtime(&r, n.Disks)
	}
	if err := n.Registry.WriteHosts(r.CertsDir); err != nil {
		return err
	}
	var err error
	if n.Runtime, err = runtime.New(r); err != nil || len(o.Disks) == 0 {
		return err
	}
	// As on real nodes. Otherwise the machine's own disk would be one of this node's.
	return disk.Memory(n.Runtime.State(), cmp.Or(o.StateBytes, 256<<20))
}

// config is cleave's configuration for this node.
func (n *Node) config() config.Config {
	cfg := config.Default()
	cfg.Runtime.Endpoint = config.Endpoint(n.Runtime.Socket())
	cfg.CRIO.NRIEndpoint = config.Endpoint(n.Runtime.NRISocket())
	cfg.Filesystems.NodeFS = n.Run.Dir()
	cfg.Filesystems.Logs = n.Run.Dir()
	cfg.Measure.Period = cfg.Measure.Period / 10
	cfg.Measure.MaxCorePercent = 100
	return cfg
}

// Passthrough adds a second cleave in front of the same containerd, started with --passthrough.
func (n *Node) Passthrough(ctx context.Context, binary string) (*Cleave, error) {
	c, err := newPassthrough(binary, filepath.Join(n.Run.Dir(), "passthrough"), n.Run.Env(), config.Endpoint(n.Runtime.Socket()))
	if err != nil {
		return nil, err
	}
	return c, c.Start(ctx)
}

// Another adds one more cleave in front of the same containerd, under a name of its own.
func (n *Node) Another(binary, name string, change func(*config.Config)) (*Cleave, error) {
	cfg := n.config()
	if change != nil {
		change(&cfg)
	}
	return newCleave(binary, filepath.Join(n.Run.Dir(), name), n.Run.Env(), cfg)
}

// Alone makes a cleave in a run without a node: in front of a runtime that the caller provides.
func (n *Node) Alone(binary string, runtime config.Endpoint) (*Cleave, error) {
	cfg := config.Default()
	cfg.Runtime.Endpoint = runtime
	return newCleave(binary, filepath.Join(n.Run.Dir(), "cleave"), n.Run.Env(), cfg)
}

// PodSpec is a pod that fits this node.
func (n *Node) PodSpec(name string) pod.Spec {
	return pod.Spec{Name: name, CgroupParent: n.Runtime.CgroupParent()}
}

// Close ends cleave, containerd and all containers and removes the disks. The caller closes the
// run.
func (n *Node) Close(ctx context.Context) error {
	var errs []error
	if n.Cleave != nil {
		errs = append(errs, n.Cleave.Stop(ctx))
	}
	if n.Runtime != nil {
		errs = append(errs, n.Runtime.Close(ctx))
	}
	if n.Split != nil {
		errs = append(errs, n.Split.Stop(ctx))
	}
	if n.Registry != nil {
		errs = append(errs, n.Registry.Close())
	}
	for _, d := range n.Disks {
		errs = append(errs, d.Close(ctx))
	}
	return errors.Join(errs...)
}
