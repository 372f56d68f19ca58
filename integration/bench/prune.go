package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runtime"
)

const (
	// Of pruneImages the first pruneInUse have a running container, and the next pruneImported are from archives.
	pruneImages, pruneInUse, pruneImported = 300, 10, 10
	// Each image has one of pruneBases, on that one of pruneApps, and a layer of its own.
	pruneBases, pruneApps = 5, 30
	pruneRounds           = 3
	// pruneSettled is for how long no more space may have come free.
	pruneSettled = 500 * time.Millisecond
)

// pruneNode is a node without a running cleave, whose store is put back before each run.
type pruneNode struct {
	*node.Node
	disk        *disk.Disk
	ctr, crictl string
}

// pruned is the result of one run.
type pruned struct {
	// took is until the program has ended and df has all the space.
	took               time.Duration
	gainedMiB, mostMiB float64
	// importedLeft is how many of the imported images are left, and importedMiB what deleting them frees.
	importedLeft int
	importedMiB  float64
}

// benchPrune measures `cleave prune --yes` beside `crictl rmi --prune`, in turns, on copies of one store.
func benchPrune(ctx context.Context, cleave string) (err error) {
	if cleave, err = filepath.Abs(cleave); err != nil {
		return err
	}
	peers, err := bin.Get(ctx, os.Stderr, "containerd", "shim", "ctr", "crictl")
	if err != nil {
		return err
	}
	run, err := cleanup.StartRun(ctx, cleanup.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, run.Close(context.WithoutCancel(ctx))) }()
	fmt.Fprintf(os.Stderr, "bench-prune: a node with %d images, %d of them in use and %d imported\n", pruneImages, pruneInUse, pruneImported)
	n := pruneNode{ctr: peers[2], crictl: peers[3]}
	n.Node, err = node.Start(ctx, run, node.Options{
		Containerd: peers[0], Shim: peers[1], Cleave: cleave, Disks: []disk.Spec{{Name: "node", SizeBytes: 2 << 30}},
		Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) {
			n.disk = disks["node"]
			o.Root = filepath.Join(n.disk.Path(), "containerd")
		},
		Configure: func(c *config.Config, _ map[string]*disk.Disk) {
			c.Filesystems.NodeFS, c.Filesystems.Logs = filepath.Join(n.disk.Path(), "kubelet"), filepath.Join(n.disk.Path(), "logs")
		},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close(context.WithoutCancel(ctx))) }()
	folders := n.Cleave.Config().Filesystems
	if err := errors.Join(n.Cleave.Stop(ctx), os.MkdirAll(folders.NodeFS, 0o755), os.MkdirAll(folders.Logs, 0o755), n.fill(ctx), n.Runtime.Stop(ctx)); err != nil {
		return err
	}
	if _, _, err := timed(ctx, "cp", "-a", n.Runtime.Root(), n.saved()); err != nil {
		return err
	}
	return n.compare(ctx)
}

func (n pruneNode) saved() string { return filepath.Join(n.Run.Dir(), "saved") }

func (n pruneNode) rmi(args ...string) []string {
	// With its usual 2 s crictl would silently leave images.
	return append([]string{n.crictl, "--runtime-endpoint", n.Runtime.Endpoint(), "--image-endpoint", n.Runtime.Endpoint(), "--timeout", "2m", "rmi"}, args...)
}

func pruneRef(i int) string { return fmt.Sprintf("registry.example/bench/app-%d:%d", i%pruneApps, i) }

// fill pulls and imports the images.
func (n pruneNode) fill(ctx context.Context) error {
	busybox, err := image.Busybox(ctx, image.Config{})
	if err != nil {
		return err
	}
	programs, err := busybox.Layers()
	if err != nil {
		return err
	}
	client, err := pod.Dial(n.Runtime.Endpoint())
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // its calls have ended
	pulls, ctx := errgroup.WithContext(ctx)
	pulls.SetLimit(4)
	for i := range pruneImages {
		pulls.Go(func() error {
			made, err := image.Payload(pruneRef(i), []image.Layer{
				{Name: fmt.Sprint("base-", i%pruneBases), Bytes: 1 << 20, Files: 100},
				{Name: fmt.Sprint("app-", i%pruneApps), Bytes: 512 << 10, Files: 50},
				{Name: fmt.Sprint("version-", i), Bytes: 256 << 10, Files: 20},
			})
			if err == nil && i < pruneInUse {
				made, err = mutate.AppendLayers(made, programs...)
			}
			if err != nil {
				return err
			}
			return n.add(ctx, client, i, made)
		})
	}
	return pulls.Wait()
}

func (n pruneNode) add(ctx context.Context, client *pod.Client, i int, made v1.Image) (err error) {
	if i >= pruneInUse && i < pruneInUse+pruneImported {
		archive := filepath.Join(n.Run.Dir(), fmt.Sprint(i, ".tar"))
		if err = image.Save(archive, pruneRef(i), made); err == nil {
			_, _, err = timed(ctx, n.ctr, "--address", n.Runtime.Socket(), "--namespace", namespace, "images", "import", archive)
		}
	} else if _, err = n.Registry.Push(ctx, pruneRef(i), made); err == nil {
		_, err = client.Pull(ctx, pruneRef(i))
	}
	return err
}

// compare runs both programs in turns, and reports the run of each that took the median time.
func (n pruneNode) compare(ctx context.Context) error {
	programs := map[string][]string{"cleave": {n.Cleave.Binary(), "prune", "--yes", "--config", n.Cleave.ConfigFile()}, "crictl": n.rmi("--prune")}
	order, runs, mostMiB := []string{"cleave", "crictl"}, map[string][]pruned{}, map[string]float64{}
	for range pruneRounds {
		for _, name := range order {
			r, err := n.once(ctx, programs[name])
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			if name == "cleave" && r.importedLeft != pruneImported {
				return fmt.Errorf("cleave has left %d of %d imported images", r.importedLeft, pruneImported)
			}
			fmt.Fprintf(os.Stderr, "bench-prune: %s has freed %.1f MiB in %.2f s\n", name, r.gainedMiB, r.took.Seconds())
			runs[name], mostMiB[name] = append(runs[name], r), max(mostMiB[name], r.mostMiB)
		}
		slices.Reverse(order)
	}
	seconds, allImportedMiB := map[string]float64{}, runs["cleave"][0].importedMiB
	for _, name := range slices.Sorted(slices.Values(order)) {
		r := slices.SortedFunc(slices.Values(runs[name]), func(a, b pruned) int { return int(a.took - b.took) })[pruneRounds/2]
		seconds[name] = r.took.Seconds()
		report("prune."+name+".room", r.gainedMiB, "MiB")
		report("prune."+name+".safe_room", r.gainedMiB-(allImportedMiB-r.importedMiB), "MiB, without that of imported images")
		report("prune."+name+".imported_lost", float64(pruneImported-r.importedLeft), "images")
		report("prune."+name+".seconds", seconds[name], "s")
		report("prune."+name+".rss", mostMiB[name], "MiB")
	}
	report("prune.ratio", seconds["cleave"]/seconds["crictl"], "times the time of crictl")
	return nil
}

// once runs a program on a new copy of the store. containerd is stopped before and after it.
func (n pruneNode) once(ctx context.Context, program []string) (r pruned, _ error) {
	if _, _, err := timed(ctx, "sh", "-c", `rm -r --one-file-system "$1" && cp -a "$0" "$1"`, n.saved(), n.Runtime.Root()); err != nil {
		return r, err
	}
	if err := n.Runtime.Start(ctx); err != nil {
		return r, err
	}
	client, err := pod.Dial(n.Runtime.Endpoint())
	if err != nil {
		return r, err
	}
	defer client.Close() //nolint:errcheck // its calls have ended
	p, err := client.Run(ctx, n.PodSpec("apps"))
	for i := 0; i < pruneInUse && err == nil; i++ {
		_, err = p.Start(ctx, pod.ContainerSpec{Name: fmt.Sprint("app-", i), Image: pruneRef(i), Command: []string{"/bin/sleep", "86400"}})
	}
	if err = errors.Join(err, n.disk.Sync(ctx)); err != nil {
		return r, err
	}
	if r, err = n.gain(ctx, program); err != nil {
		return r, err
	}
	imported, err := importedLeft(ctx, client)
	if r.importedLeft = len(imported); r.importedLeft > 0 {
		var rest pruned
		rest, err = n.gain(ctx, n.rmi(imported...))
		r.importedMiB = rest.gainedMiB
	}
	return r, errors.Join(err, p.Remove(ctx), n.Runtime.Stop(ctx))
}

// gain runs a program, and waits until the disk gains no more.
func (n pruneNode) gain(ctx context.Context, program []string) (r pruned, _ error) {
	var before, now syscall.Statfs_t
	if err := syscall.Statfs(n.disk.Path(), &before); err != nil {
		return r, err
	}
	began := time.Now()
	out, mostMiB, err := watchRun(ctx, program)
	r.mostMiB = mostMiB
	for ; err == nil && (r.took == 0 || time.Since(began) < r.took+pruneSettled); err = pause(ctx, 10*time.Millisecond) {
		if err := syscall.Statfs(n.disk.Path(), &now); err != nil {
			return r, err
		}
		if gained := (float64(now.Bfree) - float64(before.Bfree)) * float64(now.Bsize) / (1 << 20); r.took == 0 || gained > r.gainedMiB {
			r.gainedMiB, r.took = gained, time.Since(began)
		}
	}
	if err == nil && r.gainedMiB < 1 {
		err = fmt.Errorf("it has freed nothing:\n%s", out)
	}
	return r, err
}

// watchRun runs a program. Its peak memory is polled: the kernel's count for a child begins at its parent's.
func watchRun(ctx context.Context, args []string) (output string, mostMiB float64, _ error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	var out strings.Builder
	cmd.Stdout = &out
	cmd.Stderr = &out
	if err := cmd.Start(); err != nil {
		return "", 0, err
	}
	running, ended := context.WithCancel(ctx)
	peak := make(chan float64)
	go func() { // ends with the program
		var most uint64
		for pause(running, 20*time.Millisecond) == nil {
			if status, err := process.Read(cmd.Process.Pid, procfs.Proc.NewStatus); err == nil {
				most = cmp.Or(status.VmHWM, most)
			}
		}
		peak <- float64(most) / (1 << 20)
	}()
	err := cmd.Wait()
	ended()
	mostMiB = <-peak
	if err != nil {
		return "", 0, fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out.String())
	}
	return out.String(), mostMiB, nil
}

// importedLeft lists the imported images that are left. It fails if one that is in use is gone.
func importedLeft(ctx context.Context, client *pod.Client) (left []string, _ error) {
	for i := range pruneInUse + pruneImported {
		answer, err := runtimeapi.NewImageServiceClient(client.Conn()).ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: pruneRef(i)}})
		switch there := answer.GetImage() != nil; {
		case err != nil:
			return nil, err
		case i < pruneInUse && !there:
			return nil, fmt.Errorf("%s is in use, and was deleted", pruneRef(i))
		case i >= pruneInUse && there:
			left = append(left, pruneRef(i))
		}
	}
	return left, nil
}
