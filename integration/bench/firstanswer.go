package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/lib/process"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/runtime"
)

const (
	answerPods, answerImages, answerLayers = 100, 60, 3
	// answerInodes are those of the large node. Three quarters are in image layers.
	answerInodes = 2_000_000
	answerRounds = 3
	// filesPerFolder is for the pods' files.
	filesPerFolder = 50
)

// benchFirstAnswer measures `cleave status` without a daemon beside du and gdu, on a full node and on one with a tenth of its
// inodes. It empties the machine's caches for the cold figures.
func benchFirstAnswer(ctx context.Context, cleave string, scale float64, filesystems []string) (err error) {
	if cleave, err = filepath.Abs(cleave); err != nil {
		return err
	}
	for _, fs := range filesystems {
		var took [2]map[string]time.Duration
		for i, inodes := range []int{int(answerInodes * scale), int(answerInodes * scale / 10)} {
			name := "first_answer." + fs + []string{"", ".tenth"}[i]
			fmt.Fprintf(os.Stderr, "bench-first-answer: a node on %s with %d pods, %d images and %d inodes\n", fs, answerPods, answerImages, inodes)
			if took[i], err = onFullNode(ctx, cleave, name, disk.FS(fs), inodes); err != nil {
				return err
			}
		}
		for _, cache := range []string{"cold", "warm"} {
			report("first_answer."+fs+"."+cache+".tenfold_ratio", took[0][cache].Seconds()/took[1][cache].Seconds(), "times the time with a tenth of the inodes")
		}
	}
	return nil
}

// fullNode is a node without a running cleave, whose one disk is short.
type fullNode struct {
	*node.Node
	top string
	// folders are those of each pod, by name; layers are the writable ones among them.
	folders map[string][]string
	layers  []string
}

// onFullNode makes a node, reports its figures, and returns how long the verdict took by the state of the cache.
func onFullNode(ctx context.Context, cleave, name string, fs disk.FS, inodes int) (_ map[string]time.Duration, err error) {
	peers, err := bin.Get(ctx, os.Stderr, "containerd", "shim")
	if err != nil {
		return nil, err
	}
	run, err := cleanup.StartRun(ctx, cleanup.Options{})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, run.Close(context.WithoutCancel(ctx))) }()
	spec, n := disk.Spec{Name: "node", SizeBytes: 64 << 30, FS: fs}, fullNode{folders: map[string][]string{}}
	n.Node, err = node.Start(ctx, run, node.Options{
		Containerd: peers[0], Shim: peers[1], Cleave: cleave, Disks: []disk.Spec{spec},
		Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) {
			n.top = disks["node"].Path()
			o.Root = filepath.Join(n.top, "containerd")
		},
		Configure: func(c *config.Config, _ map[string]*disk.Disk) {
			c.Filesystems.NodeFS, c.Filesystems.Logs = filepath.Join(n.top, "kubelet"), filepath.Join(n.top, "logs")
		},
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, n.Close(context.WithoutCancel(ctx))) }()
	client, err := pod.Dial(n.Runtime.Endpoint())
	if err != nil {
		return nil, err
	}
	defer client.Close() //nolint:errcheck // its calls have ended
	if err := errors.Join(n.Cleave.Stop(ctx), n.pullImages(ctx, client, inodes/4*3), n.startPods(ctx, client, inodes/4)); err != nil {
		return nil, err
	}
	flooding, stop := context.WithCancel(ctx)
	var flood errgroup.Group
	defer func() { stop(); err = errors.Join(err, flood.Wait()) }()
	flood.Go(func() error { return n.flood(flooding) })
	if err := errors.Join(n.Disks["node"].Sync(ctx), pause(ctx, 5*time.Second)); err != nil {
		return nil, err
	}
	took := map[string]time.Duration{}
	for _, cache := range []string{"cold", "warm"} {
		if took[cache], err = n.compare(ctx, name+"."+cache, cache == "cold"); err != nil {
			return nil, err
		}
	}
	return took, n.checkFigures(ctx, name)
}

func (n *fullNode) pullImages(ctx context.Context, client *pod.Client, inodes int) error {
	pulls, ctx := errgroup.WithContext(ctx)
	pulls.SetLimit(3)
	for i := range answerImages {
		pulls.Go(func() error {
			ref, layers := fmt.Sprintf("registry.example/bench/app-%d:1", i), make([]image.Layer, answerLayers)
			for j := range layers {
				layers[j] = image.Layer{Name: fmt.Sprintf("%d-%d", i, j), Bytes: 2 << 20, Files: int64(inodes / answerImages / answerLayers)}
			}
			made, err := image.Payload(ref, layers)
			if err == nil {
				_, err = n.Registry.Push(ctx, ref, made)
			}
			if err == nil {
				_, err = client.Pull(ctx, ref)
			}
			return err
		})
	}
	return pulls.Wait()
}

// startPods starts pods with files in their writable layers and volumes. The first has a quarter of the inodes.
func (n *fullNode) startPods(ctx context.Context, client *pod.Client, inodes int) error {
	if _, err := client.Pull(ctx, node.BusyboxImage); err != nil {
		return err
	}
	for i := range answerPods {
		spec := n.PodSpec(fmt.Sprint("pod-", i))
		spec.UID = fmt.Sprint("uid-", i)
		spec.LogDir = filepath.Join(n.top, "logs", "default_"+spec.Name+"_"+spec.UID)
		folder := filepath.Join(n.top, "kubelet", "pods", spec.UID)
		if err := errors.Join(os.MkdirAll(spec.LogDir, 0o755), os.MkdirAll(folder, 0o755)); err != nil {
			return err
		}
		p, err := client.Run(ctx, spec)
		if err != nil {
			return err
		}
		id, err := p.Start(ctx, pod.ContainerSpec{Name: "app", Image: node.BusyboxImage, Command: []string{"sleep", "86400"}})
		if err != nil {
			return err
		}
		layer, errLayer := n.Runtime.UpperOf(id)
		sandbox, errSandbox := n.Runtime.UpperOf(p.ID)
		if err := errors.Join(errLayer, errSandbox); err != nil {
			return err
		}
		n.folders[spec.Name], n.layers = []string{layer, sandbox, folder, spec.LogDir}, append(n.layers, layer, sandbox)
		files := inodes / 4 * 3 / (answerPods - 1)
		if i == 0 {
			files = inodes / 4
		}
		if err := errors.Join(makePodFiles(layer, files/2), makePodFiles(filepath.Join(folder, "volumes", "kubernetes.io~empty-dir", "data"), files/2)); err != nil {
			return err
		}
	}
	return nil
}

// makePodFiles makes so many inodes below a folder. One file in each subfolder has data.
func makePodFiles(below string, inodes int) error {
	for i := range inodes / filesPerFolder {
		folder := filepath.Join(below, fmt.Sprint("a", i/filesPerFolder), fmt.Sprint("b", i))
		err := os.MkdirAll(folder, 0o755)
		for j, data := 1, make([]byte, 16<<10); j < filesPerFolder && err == nil; j, data = j+1, nil {
			err = os.WriteFile(filepath.Join(folder, fmt.Sprint("file-", j)), data, 0o600)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (n *fullNode) floodFile() string { return filepath.Join(n.top, "var", "log", "flood.log") }

// flood leaves a twelfth of the disk available, and then appends 2 MiB a second until ctx ends.
func (n *fullNode) flood(ctx context.Context) error {
	f, err := fsstats.NewProber().FilesystemOf(n.top)
	if err = errors.Join(err, os.MkdirAll(filepath.Dir(n.floodFile()), 0o755)); err != nil {
		return err
	}
	file, err := os.OpenFile(n.floodFile(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	err = syscall.Fallocate(int(file.Fd()), 0, 0, int64(f.AvailableBytes-f.CapacityBytes/12))
	for err == nil && pause(ctx, 50*time.Millisecond) == nil {
		_, err = file.Write(make([]byte, 100<<10))
	}
	return errors.Join(err, file.Close())
}

// compare runs the three programs in turn, and returns how long cleave's verdict took.
func (n *fullNode) compare(ctx context.Context, name string, cold bool) (time.Duration, error) {
	programs := map[string][]string{
		"cleave": {n.Cleave.Binary(), "status", "--config", n.Cleave.ConfigFile()},
		"du":     {"du", "-x", "-s", n.top},
		"gdu":    {"gdu", "--non-interactive", "--no-progress", "--no-cross", "--log-file", os.DevNull, n.top},
	}
	took, firstLines, mostMiB := map[string][]time.Duration{}, []time.Duration{}, 0.0
	for range answerRounds {
		for _, program := range []string{"du", "gdu", "cleave"} {
			if err := prepareCache(ctx, cold, n.top, programs[program][0]); err != nil {
				return 0, err
			}
			r, err := watchRun(ctx, programs[program])
			if err != nil {
				return 0, err
			}
			if took[program] = append(took[program], r.took); program != "cleave" {
				continue
			}
			if !strings.HasPrefix(r.out, "SHORT") || !strings.Contains(r.out, n.floodFile()) || !strings.Contains(r.out, "\nGROWS ") || strings.Contains(r.out, "\n! ") {
				return 0, fmt.Errorf("the verdict is not complete, or does not name the flooding file:\n%s", r.out)
			}
			firstLines, mostMiB = append(firstLines, r.firstLine), max(mostMiB, r.mostMiB)
			if !cold {
				continue
			}
			if r, err = watchRun(ctx, programs[program]); err != nil { // with what the first one has left cached
				return 0, err
			}
			took["again"] = append(took["again"], r.took)
		}
	}
	for _, program := range slices.Sorted(maps.Keys(took)) {
		report(name+"."+program+"_seconds", median(took[program]).Seconds(), "s")
	}
	report(name+".first_line_seconds", median(firstLines).Seconds(), "s")
	report(name+".ratio", median(took["cleave"]).Seconds()/min(median(took["du"]), median(took["gdu"])).Seconds(), "times the time of the faster one")
	report(name+".rss", mostMiB, "MiB")
	return median(took["cleave"]), nil
}

// prepareCache empties the caches except for a program's own file, or else has them hold a tree.
func prepareCache(ctx context.Context, cold bool, tree, program string) error {
	if !cold {
		_, _, err := timed(ctx, "du", "-x", "-s", tree)
		return err
	}
	syscall.Sync()
	if err := os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0o600); err != nil {
		return err
	}
	path, err := exec.LookPath(program)
	if err == nil {
		_, err = os.ReadFile(path) // as after a download
	}
	return err
}

type watchedRun struct {
	out             string
	firstLine, took time.Duration
	mostMiB         float64
}

// watchRun runs a program. Its peak memory is polled: the kernel's count for a child begins at its parent's.
func watchRun(ctx context.Context, args []string) (r watchedRun, _ error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	began := time.Now()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return r, err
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
	for lines := bufio.NewScanner(stdout); lines.Scan(); r.out += lines.Text() + "\n" {
		if r.firstLine == 0 {
			r.firstLine = time.Since(began)
		}
	}
	err = cmd.Wait()
	r.took = time.Since(began)
	ended()
	if r.mostMiB = <-peak; err != nil {
		return r, fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, stderr.String())
	}
	return r, nil
}

// checkFigures reports the largest difference from du: of each pod's space, and of the images' space and inodes.
func (n *fullNode) checkFigures(ctx context.Context, name string) error {
	r, err := watchRun(ctx, []string{n.Cleave.Binary(), "status", "--config", n.Cleave.ConfigFile(), "--output", "json"})
	var s view.Status
	if err == nil {
		err = json.Unmarshal([]byte(r.out), &s)
	}
	if err != nil {
		return err
	}
	images := slices.IndexFunc(s.Holders, func(h nodestate.Holder) bool { return h.Name == nodestate.HolderImages })
	if len(s.Pods) != answerPods || images < 0 {
		return fmt.Errorf("the status has %d pods of %d, or no images", len(s.Pods), answerPods)
	}
	worst, failed := 0.0, error(nil)
	check := func(got uint64, unit string, folders ...string) {
		_, out, err := timed(ctx, append([]string{"du", "-x", "-s", "--total", unit}, folders...)...)
		var want float64
		if lines := strings.Split(strings.TrimSpace(out), "\n"); err == nil {
			_, err = fmt.Sscan(lines[len(lines)-1], &want)
		}
		worst, failed = max(worst, math.Abs(float64(got)-want)/want), errors.Join(failed, err)
	}
	for _, p := range s.Pods {
		check(p.HeldBytes(), "--block-size=1", n.folders[p.Name]...)
	}
	store := []string{filepath.Join(n.Runtime.Root(), "io.containerd.snapshotter.v1.overlayfs", "snapshots"), filepath.Join(n.Runtime.Root(), "io.containerd.content.v1.content")}
	for _, layer := range n.layers {
		store = append(store, "--exclude="+filepath.Dir(layer))
	}
	check(s.Holders[images].Bytes, "--block-size=1", store...)
	check(s.Holders[images].Inodes, "--inodes", store...)
	report(name+".off_percent", 100*worst, "% from du, at most")
	return failed
}
