package main

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/cleave-cri/cleave/lab/wait"
)

const (
	// writeLimit is how long a workload may take to write.
	writeLimit = time.Minute
	// askEvery is the time between two rounds of requests.
	askEvery = 250 * time.Millisecond
	// settleLimit is how long both sides may take to get all figures right.
	settleLimit = 25 * time.Second
)

// observe waits for the workloads and returns what was written and the answers.
func (d *demo) observe(ctx context.Context) (report, error) {
	for i, w := range d.workloads {
		d.step("pod %-7swrites %s", w.name, w.does())
		if err := d.awaitWritten(ctx, &d.workloads[i]); err != nil {
			return report{}, err
		}
	}
	d.step("everything is written; send the same requests directly and through cleave, repeatedly")
	rep := report{dir: d.node.Run.Dir()}
	var err error
	if rep.atOnce, err = d.askLayers(ctx); err != nil {
		return report{}, err
	}
	if err := d.settle(ctx, &rep); err != nil {
		return report{}, err
	}
	return rep, nil
}

// say reports progress while the user waits.
func (d *demo) say(rep report, n news) {
	if n.through {
		d.step("cleave has all figures right %s after the writes", seconds(rep.throughKnew))
	}
	if n.direct {
		d.step("containerd has all figures right %s after the writes", seconds(rep.directKnew))
	}
}

// askLayers gets every container's writable layer from both sides, and from du.
func (d *demo) askLayers(ctx context.Context) ([]layer, error) {
	var out []layer
	for _, w := range d.workloads {
		direct, err := layerOf(ctx, d.direct, w.containerID)
		if err != nil {
			return nil, err
		}
		through, err := layerOf(ctx, d.through, w.containerID)
		if err != nil {
			return nil, err
		}
		real, err := measure(ctx, w.upper)
		if err != nil {
			return nil, err
		}
		out = append(out, layer{name: w.name, wrote: w.does(), upper: w.upper, du: real, direct: direct, through: through})
	}
	return out, nil
}

// settle repeats the requests until both sides have all figures right and the claims hold, for a
// limited time, and keeps the last answers.
func (d *demo) settle(ctx context.Context, rep *report) error {
	written := time.Now()
	tick := time.NewTicker(askEvery)
	defer tick.Stop()
	for {
		layers, err := d.askLayers(ctx)
		if err != nil {
			return err
		}
		since := time.Since(written)
		d.say(*rep, rep.note(layers, since))
		if done(*rep, layers, since) {
			err := d.collect(ctx, rep, written)
			if err != nil || since > wait.Limit(settleLimit) || failed(rep.claims()) == nil {
				return err
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// done says whether enough rounds were made.
func done(rep report, layers []layer, since time.Duration) bool {
	return since > wait.Limit(settleLimit) || rep.directKnew > 0 && known(layers, throughSide)
}

// collect repeats all requests once, so that all figures are of the same time.
func (d *demo) collect(ctx context.Context, rep *report, written time.Time) error {
	// containerd may have been the first to get everything right; cleave's measurement must also be
	// from after the writing.
	if _, err := d.node.Cleave.WaitMeasuredAfter(ctx, written); err != nil {
		return err
	}
	var err error
	if rep.layers, err = d.askLayers(ctx); err != nil {
		return err
	}
	if rep.direct, err = imageFsInfo(ctx, d.direct); err != nil {
		return err
	}
	if rep.through, err = imageFsInfo(ctx, d.through); err != nil {
		return err
	}
	rep.later = time.Since(written)
	d.say(*rep, rep.note(rep.layers, rep.later))
	return d.weigh(ctx, rep)
}

// weigh measures the disks with du and statfs.
func (d *demo) weigh(ctx context.Context, rep *report) error {
	images, err := filepath.Glob(filepath.Join(d.node.Split.Config().Snapshotter.ImageRoot, "snapshots", "*", "diff"))
	if err != nil {
		return err
	}
	rep.volumeMiB, rep.logLines, rep.disks = 0, 0, nil
	var sandboxes, logs, volumes []string
	for _, w := range d.workloads {
		sandboxes = append(sandboxes, w.sandboxUpper)
		logs = append(logs, w.logs)
		if w.volumes != "" {
			volumes = append(volumes, w.volumes)
		}
		rep.volumeMiB, rep.logLines = rep.volumeMiB+w.volumeMiB, rep.logLines+w.logLines
	}
	for _, m := range []struct {
		to    *amount
		paths []string
	}{
		{&rep.imageLayers, images},
		{&rep.sandboxes, sandboxes},
		{&rep.content, []string{filepath.Join(d.node.Runtime.Root(), "io.containerd.content.v1.content")}},
		{&rep.logs, logs},
		{&rep.volumes, volumes},
	} {
		if *m.to, err = measure(ctx, m.paths...); err != nil {
			return err
		}
	}
	for _, name := range []string{imagesDisk, nodeDisk} {
		fs := filesystem{name: name, device: d.node.Disks[name].Device(), path: d.node.Disks[name].Path()}
		if fs.used, err = statfs(d.node.Disks[name].Path()); err != nil {
			return fmt.Errorf("weigh the disk %s: %w", name, err)
		}
		rep.disks = append(rep.disks, fs)
	}
	return nil
}
