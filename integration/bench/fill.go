package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/sweep"
)

const (
	fillPods    = 30
	fillSeconds = 60
	// The writer writes fillWrites blocks to each of two disks in turn, every fillEvery: 16 MiB/s to each.
	fillWrites, fillBlock, fillEvery = 80, 4 << 10, 20 * time.Millisecond
)

// benchFill measures what `cleave serve` takes of a core on a node at rest, beside another build if one
// is given, and while a process of the host fills a disk. That process writes to two disks in turn, of
// which cleave knows one, and compares how long that takes.
func benchFill(ctx context.Context, cleave, also string, scale float64) (err error) {
	peers, err := bin.Get(ctx, os.Stderr, "containerd", "shim")
	if err != nil {
		return err
	}
	run, err := cleanup.StartRun(ctx, cleanup.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, run.Close(context.WithoutCancel(ctx))) }()
	var root string
	configure := func(c *config.Config) {
		c.Measure, c.Filesystems.NodeFS, c.Filesystems.Logs = config.Default().Measure, filepath.Join(root, "kubelet"), filepath.Join(root, "logs")
	}
	spec := func(name string) disk.Spec { return disk.Spec{Name: name, SizeBytes: 4 << 30} }
	n, err := node.Start(ctx, run, node.Options{
		Containerd: peers[0], Shim: peers[1], Cleave: cleave, Disks: []disk.Spec{spec("node"), spec("unknown")},
		Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) {
			root = disks["node"].Path()
			o.Root = filepath.Join(root, "containerd")
		},
		Configure: func(c *config.Config, _ map[string]*disk.Disk) { configure(c) },
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close(context.WithoutCancel(ctx))) }()
	if err := startFillPods(ctx, n, root); err != nil {
		return err
	}
	long := time.Duration(fillSeconds * scale * float64(time.Second))
	if err := measureRest(ctx, n, also, configure, 2*long); err != nil {
		return err
	}
	return measureWriter(ctx, n, [2]string{filepath.Join(root, "host"), filepath.Join(n.Disks["unknown"].Path(), "host")}, long)
}

// measureWriter writes to a watched folder and to one on another disk, with cleave and then without it: the
// two disks are not equally fast to begin with.
func measureWriter(ctx context.Context, n *node.Node, folders [2]string, long time.Duration) error {
	styles := []struct {
		name    string
		perFile int
		with    float64
	}{{name: "fill.one_file", perFile: math.MaxInt}, {name: "fill.small_files", perFile: 16}}
	write := func(name string, perFile int) (float64, error) {
		in := [2]string{filepath.Join(folders[0], name), filepath.Join(folders[1], name)}
		took, err := writeInTurn(ctx, in, perFile, long)
		return took[0].Seconds() / took[1].Seconds(), errors.Join(err, sweep.Files(sweep.Scope{Dir: in[0]}), sweep.Files(sweep.Scope{Dir: in[1]}))
	}
	for i, s := range styles {
		shares, err := coreShares(ctx, []*node.Cleave{n.Cleave}, func() (err error) {
			styles[i].with, err = write(s.name, s.perFile)
			return err
		})
		if err != nil {
			return err
		}
		report(s.name+".core_percent", shares[0], "% of one core")
	}
	if err := n.Cleave.Stop(ctx); err != nil {
		return err
	}
	for _, s := range styles {
		without, err := write(s.name, s.perFile)
		if err != nil {
			return err
		}
		report(s.name+".disk_ratio", without, "times the time on the other disk, without cleave")
		report(s.name+".write_ratio", s.with/without, "times the time without cleave")
	}
	return nil
}

// startFillPods starts pods, of which each fifth mounts a folder of the host.
func startFillPods(ctx context.Context, n *node.Node, root string) error {
	client, err := pod.Dial(n.Cleave.Endpoint())
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // its calls have ended
	if _, err := client.Pull(ctx, node.BusyboxImage); err != nil {
		return err
	}
	for i := range fillPods {
		spec, c := n.PodSpec(fmt.Sprint("pod-", i)), pod.ContainerSpec{Name: "app", Image: node.BusyboxImage, Command: []string{"sleep", "86400"}}
		spec.UID = fmt.Sprint("uid-", i)
		spec.LogDir = filepath.Join(root, "logs", "default_"+spec.Name+"_"+spec.UID)
		if i%5 == 0 {
			c.Mounts = []*runtimeapi.Mount{{HostPath: filepath.Join(root, "host"), ContainerPath: "/host"}}
		}
		if err := errors.Join(os.MkdirAll(spec.LogDir, 0o755), os.MkdirAll(filepath.Join(root, "kubelet", "pods", spec.UID), 0o755)); err != nil {
			return err
		}
		p, err := client.Run(ctx, spec)
		if err == nil {
			_, err = p.Start(ctx, c)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func measureRest(ctx context.Context, n *node.Node, also string, configure func(*config.Config), long time.Duration) (err error) {
	all := []*node.Cleave{n.Cleave}
	if also != "" {
		other, err := n.Another(also, "also", configure)
		if err != nil {
			return err
		}
		if err := other.Start(ctx); err != nil {
			return err
		}
		defer other.Stop(context.WithoutCancel(ctx)) //nolint:errcheck // the run ends it otherwise
		all = append(all, other)
	}
	if err := pause(ctx, 65*time.Second); err != nil { // new containers and a new cleave are looked at more often
		return err
	}
	shares, err := coreShares(ctx, all, func() error { return pause(ctx, long) })
	if err != nil {
		return err
	}
	if report("rest.core_percent", shares[0], "% of one core"); also != "" {
		report("rest.also_ratio", shares[0]/shares[1], "times the other build's")
	}
	return nil
}

// coreShares returns the percent of a core that each cleave takes while do runs.
func coreShares(ctx context.Context, all []*node.Cleave, do func() error) ([]float64, error) {
	pids, shares := make([]int, len(all)), make([]float64, len(all))
	for i, c := range all {
		s, err := c.Status(ctx)
		if err != nil {
			return nil, err
		}
		pids[i] = s.PID
	}
	before := make([]time.Duration, len(pids))
	for i, pid := range pids {
		var err error
		if before[i], err = runtime.ProcessorTime(pid); err != nil {
			return nil, err
		}
	}
	began, err := time.Now(), do()
	for i, pid := range pids {
		after, failed := runtime.ProcessorTime(pid)
		shares[i], err = 100*(after-before[i]).Seconds()/time.Since(began).Seconds(), errors.Join(err, failed)
	}
	return shares, err
}

// writeInTurn writes files of perFile blocks into two folders, and returns how long that took in each. The
// slowest hundredth of the turns is left out: a journal's commit outweighs thousands of writes.
func writeInTurn(ctx context.Context, folders [2]string, perFile int, long time.Duration) (took [2]time.Duration, err error) {
	var files [2]*os.File
	var turns [2][]time.Duration
	var blocks [2]int
	block := make([]byte, fillBlock)
	write := func(i int) (err error) {
		if blocks[i]%perFile == 0 {
			if files[i] != nil {
				err = files[i].Close()
			}
			if err == nil {
				files[i], err = os.Create(filepath.Join(folders[i], fmt.Sprint(blocks[i], ".dat")))
			}
		}
		if blocks[i]++; err == nil {
			_, err = files[i].Write(block)
		}
		return err
	}
	err = errors.Join(os.MkdirAll(folders[0], 0o755), os.MkdirAll(folders[1], 0o755))
	for end, turn := time.Now().Add(long), 0; err == nil && time.Now().Before(end); turn++ {
		for _, i := range []int{turn % 2, 1 - turn%2} {
			began := time.Now()
			for n := 0; n < fillWrites && err == nil; n++ {
				err = write(i)
			}
			turns[i] = append(turns[i], time.Since(began))
		}
		err = errors.Join(err, pause(ctx, fillEvery))
	}
	for i := range turns {
		slices.Sort(turns[i])
		for _, d := range turns[i][:len(turns[i])*99/100] {
			took[i] += d
		}
		err = errors.Join(err, files[i].Close())
	}
	return took, err
}
