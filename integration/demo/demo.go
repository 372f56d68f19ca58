package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runner"
	"github.com/cleave-cri/cleave/lab/scenarionode"
)

// options are the command line's options.
type options struct {
	// cleave is the program to demonstrate.
	cleave string
	// file is the scenario to play.
	file string
	// keep leaves the node running.
	keep bool
	// down removes kept demos, and does nothing else: all demos, or those in the folders.
	down    bool
	folders []string
}

// The scenario's two disks.
const (
	imagesDisk = "images"
	nodeDisk   = "node"
)

// run is the demo.
func run(ctx context.Context, o options, out io.Writer) error {
	if os.Geteuid() != 0 {
		return errors.New("this creates filesystems and runs containers: run it as root")
	}
	if o.down {
		return takeDown(ctx, o.folders, out)
	}
	fmt.Fprint(out, intro(o.keep))
	peers, err := runtimePrograms(ctx, out)
	if err != nil {
		return err
	}
	cleave, err := filepath.Abs(o.cleave)
	if err != nil {
		return err
	}
	d := &demo{out: out}
	err = runner.Run(ctx, out, o.file, runner.Options{Keep: o.keep, Visit: d.show, Node: scenarionode.Options{
		Programs: scenarionode.Programs{Cleave: cleave, Containerd: peers[0], Shim: peers[1]},
		Configure: func(c *config.Config) {
			// The lab measures more often than cleave does by default; the demo must not look better than reality.
			c.Measure = config.Default().Measure
			// As on a real node. Otherwise cleave would watch the machine's own disk too, which may be short.
			c.Snapshotter.Database = filepath.Join(filepath.Dir(c.Filesystems.NodeFS), "snapshotter", "metadata.db")
		},
	}})
	if err == nil && o.keep {
		err = d.howTo(ctx)
	}
	return errors.Join(err, failed(d.claims))
}

// demo sends the same requests directly and through cleave.
type demo struct {
	out             io.Writer
	step            func(format string, args ...any)
	node            *scenarionode.Node
	direct, through *pod.Client
	workloads       []workload
	claims          []claim
}

// show is the [runner.Visit] that asks and prints the answers.
func (d *demo) show(ctx context.Context, n *scenarionode.Node, step func(string, ...any)) (err error) {
	d.node, d.step = n, step
	if err := os.WriteFile(filepath.Join(n.Run.Dir(), demoMark), nil, 0o600); err != nil {
		return fmt.Errorf("mark the run: %w", err)
	}
	if d.workloads, err = workloads(n.Scenario); err != nil {
		return err
	}
	if d.through, err = pod.Dial(n.Cleave.Endpoint()); err != nil {
		return err
	}
	if d.direct, err = pod.Dial(n.Runtime.Endpoint()); err != nil {
		return errors.Join(err, d.through.Close())
	}
	r, err := d.observe(ctx)
	if err := errors.Join(err, d.direct.Close(), d.through.Close()); err != nil {
		return err
	}
	control := n.Cleave.Config().Control.Endpoint.Path()
	status, err := exec.CommandContext(ctx, n.Cleave.Binary(), "status", "--all", "--control", control).CombinedOutput()
	if err != nil {
		return fmt.Errorf("cleave status: %w\n%s", err, status)
	}
	d.claims = r.claims()
	// In one write, so that no line of progress comes in between.
	fmt.Fprint(d.out, r.render()+heading("cleave status --all --control "+control)+string(status)+renderClaims(d.claims))
	return nil
}
