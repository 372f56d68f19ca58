package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runtime"
)

const (
	storeImages    = 300
	layersPerImage = 5
	storeRounds    = 5
	// storeRest is how long cleave rests before its first plan: it plans to delete no image before
	// it has seen two minutes of calls.
	storeRest = 2 * time.Minute
)

// benchStore measures the commands that read all of containerd's store, beside ctr's lists of the
// same, and the memory of a cleave that keeps a picture of it.
func benchStore(ctx context.Context, cleave string, scale float64) (err error) {
	if cleave, err = filepath.Abs(cleave); err != nil {
		return err
	}
	paths, err := kubeletPeers(ctx)
	if err != nil {
		return err
	}
	images := int(storeImages * scale)
	fmt.Fprintf(os.Stderr, "bench-store: a node with a kubelet, %d images and %d layers; some 3 minutes\n", images, images*layersPerImage)
	run, err := cleanup.StartRun(ctx, cleanup.Options{})
	if err != nil {
		return err
	}
	end := context.WithoutCancel(ctx)
	defer func() { err = errors.Join(err, run.Close(end)) }()
	kubeletDir := filepath.Join(run.Dir(), "kubelet")
	n, err := node.Start(ctx, run, node.Options{
		Containerd: paths.containerd, Shim: paths.shim, Cleave: cleave,
		Disks: []disk.Spec{{Name: "images", SizeBytes: 2 << 30}},
		Runtime: func(r *runtime.Options, disks map[string]*disk.Disk) {
			r.Root = filepath.Join(disks["images"].Path(), "containerd")
		},
		Configure: func(cfg *config.Config, _ map[string]*disk.Disk) {
			quiet(cfg, nil)
			cfg.Filesystems.NodeFS, cfg.Filesystems.Logs = filepath.Join(kubeletDir, "root"), filepath.Join(kubeletDir, "pods")
			cfg.Reclaim.Enabled = true
		},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close(end)) }()
	if err := errors.Join(n.Cleave.Stop(ctx), fillStore(ctx, n, images)); err != nil {
		return err
	}
	kubelet, err := kube.NewKubelet(nil, kube.KubeletOptions{
		Binary: paths.kubelet, Dir: kubeletDir, Env: run.Env(), Endpoint: n.Cleave.Endpoint(), Containerd: n.Runtime.Socket(), Cgroup: run.Cgroup(),
		Settings: map[string]any{"imageMinimumGCAge": "1ms"},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, kubelet.Stop(end)) }()
	// cleave starts again, so that it finds this kubelet at once.
	if err := errors.Join(n.Cleave.Start(ctx), kubelet.Start(ctx), n.Cleave.Stop(ctx), n.Cleave.Start(ctx), pause(ctx, 15*time.Second)); err != nil {
		return err
	}
	return measureStore(ctx, n, paths.ctr, images)
}

func fillStore(ctx context.Context, n *node.Node, images int) (err error) {
	client, err := pod.Dial(n.Runtime.Endpoint())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	pulls, ctx := errgroup.WithContext(ctx)
	pulls.SetLimit(4)
	for i := range images {
		pulls.Go(func() error {
			layers := make([]image.Layer, layersPerImage)
			for j := range layers {
				layers[j] = image.Layer{Name: fmt.Sprintf("%d-%d", i, j), Bytes: 16 << 10}
			}
			ref := fmt.Sprintf("registry.example/bench/store-%d:1", i)
			made, err := image.Payload(ref, layers)
			if err != nil {
				return err
			}
			if _, err := n.Registry.Push(ctx, ref, made); err != nil {
				return err
			}
			_, err = client.Pull(ctx, ref)
			return err
		})
	}
	return pulls.Wait()
}

func measureStore(ctx context.Context, n *node.Node, ctr string, images int) error {
	cleave := func(command string) []string {
		return []string{n.Cleave.Binary(), command, "--config", n.Cleave.ConfigFile()}
	}
	list := func(what string) []string {
		return []string{ctr, "--address", n.Runtime.Socket(), "--namespace", namespace, what, "list"}
	}
	took := map[string][]time.Duration{}
	for range storeRounds {
		for name, commands := range map[string][][]string{
			"images": {cleave("images")}, "orphans": {cleave("orphans")}, "ctr": {list("images"), list("snapshots"), list("content")},
		} {
			var sum time.Duration
			for _, command := range commands {
				d, _, err := timed(ctx, command...)
				if err != nil {
					return err
				}
				sum += d
			}
			took[name] = append(took[name], sum)
		}
	}
	for _, name := range []string{"images", "orphans", "ctr"} {
		report("store."+name+"_seconds", median(took[name]).Seconds(), "s")
	}
	status, err := n.Cleave.Status(ctx)
	if err != nil {
		return err
	}
	before, err := runtime.ProcessorTime(status.PID)
	if err != nil {
		return err
	}
	if err := pause(ctx, storeRest); err != nil {
		return err
	}
	after, err := runtime.ProcessorTime(status.PID)
	if err != nil {
		return err
	}
	report("store.core_percent", 100*(after-before).Seconds()/storeRest.Seconds(), "% of one core")
	first, out, err := timed(ctx, cleave("plan")...)
	if err != nil {
		return err
	}
	if lines := strings.Count(out, "\n"); lines < images {
		return fmt.Errorf("the plan has %d lines for %d unused images:\n%s", lines, images, out)
	}
	report("store.first_plan_seconds", first.Seconds(), "s")
	resident, err := anonymousMiB(status.PID)
	report("store.rss_anon", resident, "MiB")
	return err
}

// timed runs a program, and returns how long it took and what it printed.
func timed(ctx context.Context, command ...string) (time.Duration, string, error) {
	began := time.Now()
	out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
	if err != nil {
		return 0, "", fmt.Errorf("%s: %w: %.2000s", strings.Join(command, " "), err, out)
	}
	return time.Since(began), string(out), nil
}
