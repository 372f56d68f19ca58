// Package scenarionode makes the node that a scenario describes, for `cleave lab`: a node of
// lab/node with the scenario's filesystems and images, and a fake or a real kubelet. It also keeps
// such a node running, lists it, and opens a shell on it.
//
// Everything of a node is in a lab run and is removed with it, whatever happens to the process;
// [Down] removes a kept one. It needs root, mkfs and mount.
package scenarionode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/controlplane"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/fakekubelet"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/podapi"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/reclaim/seen"
)

// Options say how a scenario's node is made. Programs are required.
type Options struct {
	Programs Programs
	// FS is the type of filesystems for which the scenario has none; empty means ext4.
	FS disk.FS
	// Mode is cleave's mode; empty means cri.
	Mode config.Mode
	// Kubelet is for a real kubelet and API server instead of the fake one. They use fixed paths:
	// call [Enter] first.
	Kubelet bool
	// Profile says who decides: cleave, or the kubelet, in which case cleave reclaims and evicts
	// nothing. Empty means cleave.
	Profile sim.Profile
	// Configure changes cleave's configuration; nil for no change.
	Configure func(*config.Config)
	// KubeletSettings are further keys of a real kubelet's configuration.
	KubeletSettings map[string]any
	// KubeletDelay is the least time between the last pull and the start of the kubelet.
	KubeletDelay time.Duration
	// Step reports the present step; nil for no reports.
	Step func(format string, args ...any)
}

// Node is a running node.
type Node struct {
	Scenario *scenario.Scenario
	*node.Node
	// FakeKubelet is nil if there is a real one; ControlPlane and Kubelet if there is none.
	FakeKubelet  *fakekubelet.Kubelet
	ControlPlane *controlplane.ControlPlane
	Kubelet      *controlplane.Kubelet
	// API is the pods' API server.
	API *podapi.Client
	// Images are the ids of images on the node, by the scenario's names.
	Images map[string]string
	// Mode is cleave's mode, Profile says who decides.
	Mode    config.Mode
	Profile sim.Profile

	o   Options
	run *cleanup.Run
	// reserved blocks other kubelets for as long as this program runs.
	reserved io.Closer
}

// Reference is the name by which an image of a scenario is pulled.
func Reference(image string) string { return "registry.lab/" + strings.ToLower(image) + ":1" }

// Start makes a scenario's node in a run and waits until cleave answers. After an error the caller
// cleans up by closing the run.
func Start(ctx context.Context, run *cleanup.Run, s *scenario.Scenario, o Options) (_ *Node, err error) {
	o.FS, o.Mode, o.Profile = cmp.Or(o.FS, disk.Ext4), cmp.Or(o.Mode, config.ModeCRI), cmp.Or(o.Profile, sim.CleaveProfile)
	if o.Step == nil {
		o.Step = func(string, ...any) {}
	}
	st := &Node{Scenario: s, Images: map[string]string{}, Mode: o.Mode, Profile: o.Profile, o: o, run: run}
	if err := errors.Join(room(run.Dir(), s), runtime.CheckVersion(ctx, o.Programs.Containerd)); err != nil {
		return nil, err
	}
	options := node.Options{
		Containerd: o.Programs.Containerd, Shim: o.Programs.Shim, Cleave: o.Programs.Cleave, Lean: true,
		Disks: st.disks(), Configure: st.configure, Runtime: st.runtime, Before: st.fill,
	}
	if st.split() {
		options.Split = &node.SplitOptions{Images: s.Layout.ImageFS, Containers: s.Layout.ContainerFS, DatabaseInMemory: true}
	}
	o.Step("create %d filesystems and start containerd", len(s.Filesystems))
	if st.Node, err = node.Start(ctx, run, options); err != nil {
		return nil, errors.Join(hinted(err), st.stopKubelet(context.WithoutCancel(ctx)))
	}
	o.Step("cleave answers, in mode %s", o.Mode)
	if o.Kubelet {
		if err := st.startKubelet(ctx); err != nil {
			return nil, errors.Join(err, st.Close(context.WithoutCancel(ctx)))
		}
		o.Step("the kubelet answers, and its node is known to the API server")
	}
	return st, nil
}

// hinted adds advice to common errors.
func hinted(err error) error {
	if strings.Contains(err.Error(), "failed to setup loop device") {
		return fmt.Errorf("%w\nno loop device is free: detach unused ones (`losetup --list`), or load the module with a larger max_loop", err)
	}
	return err
}

// split says whether writable layers and images are on different filesystems, which requires the
// split snapshotter.
func (n *Node) split() bool { return n.Scenario.Layout.ContainerFS != n.Scenario.Layout.ImageFS }

func typeOf(f scenario.Filesystem, standard disk.FS) disk.FS {
	return cmp.Or(disk.FS(f.Type), standard)
}

func (n *Node) disks() []disk.Spec {
	var out []disk.Spec
	for _, f := range n.Scenario.Filesystems {
		spec := disk.Spec{Name: f.Name, SizeBytes: f.SizeBytes, FS: typeOf(f, n.o.FS), Net: true}
		if spec.FS == disk.XFS {
			// Otherwise a growing file preallocates up to its own size, which the simulator does
			// not do (xfs(5)).
			spec.Options = []string{"allocsize=64k"}
		}
		if spec.FS == disk.Btrfs {
			spec.MkfsArgs = []string{"--mixed"} // chunks for metadata alone take a tenth of a small disk
		}
		if spec.FS == disk.Ext4 {
			spec.MkfsArgs = []string{"-m", "0"} // nothing is reserved for root, because the whole lab runs as root
			if f.Inodes > 0 {
				spec.MkfsArgs = append(spec.MkfsArgs, "-N", fmt.Sprint(f.Inodes))
			}
		}
		out = append(out, spec)
	}
	return out
}

// at is a folder on the disk of a filesystem of the scenario.
func at(disks map[string]*disk.Disk, filesystem, folder string) string {
	return filepath.Join(disks[filesystem].Path(), folder)
}

func (n *Node) configure(cfg *config.Config, disks map[string]*disk.Disk) {
	cfg.Mode = n.o.Mode
	cfg.Filesystems.NodeFS = at(disks, n.Scenario.Layout.NodeFS, "kubelet")
	cfg.Filesystems.Logs = at(disks, n.Scenario.Layout.NodeFS, "pods")
	cleaves := n.o.Profile == sim.CleaveProfile
	cfg.Reclaim.Enabled, cfg.Reclaim.Evict = cleaves, cleaves
	if c := n.Scenario.Cleave; cleaves {
		cfg.Images.RoomBeforePull, cfg.Reclaim.Leftovers = c.RoomBeforePull, c.Leftovers
		for _, name := range c.Keep {
			cfg.Images.Keep = append(cfg.Images.Keep, Reference(name))
		}
	}
	if n.o.Configure != nil {
		n.o.Configure(cfg)
	}
	if n.o.Kubelet {
		cfg.Reclaim.Kubeconfig = n.account()
	}
}

func (n *Node) runtime(o *runtime.Options, disks map[string]*disk.Disk) {
	o.Root = at(disks, n.Scenario.Layout.ImageFS, "containerd")
	if dir := n.o.Programs.runcDir(); dir != "" {
		o.Env = append(slices.Clone(o.Env), "PATH="+strings.Join([]string{filepath.Dir(o.Shim), dir, os.Getenv("PATH")}, ":"))
	}
}

// fill fills the node before cleave runs: used space, images, the fake kubelet, and what
// cleave would know of images from an earlier run.
func (n *Node) fill(ctx context.Context, started *node.Node) error {
	n.Node = started
	for _, f := range n.Scenario.Filesystems {
		if err := occupy(ctx, n.Disks[f.Name].Path(), f); err != nil {
			return err
		}
	}
	n.o.Step("pull %s", termtext.Count(len(n.Scenario.Images), "image"))
	for i := range n.Scenario.Images {
		if err := n.image(ctx, &n.Scenario.Images[i]); err != nil {
			return err
		}
	}
	// btrfs counts data only once it is written back, which for old images is long ago.
	if err := errors.Join(n.Disks[n.Scenario.Layout.ImageFS].Sync(ctx), n.remember()); err != nil {
		return err
	}
	select {
	case <-time.After(n.o.KubeletDelay):
	case <-ctx.Done():
		return ctx.Err()
	}
	if n.o.Kubelet {
		return n.startControlPlane(ctx)
	}
	k := n.Scenario.Kubelet
	var err error
	n.FakeKubelet, err = fakekubelet.Start(ctx, fakekubelet.Options{
		Dir: filepath.Join(n.run.Dir(), "kubelet"), Endpoint: n.Cleave.Endpoint(), CgroupParent: n.Runtime.CgroupParent(), Env: n.run.Env(),
		RootDir: n.Cleave.Config().Filesystems.NodeFS, PodLogsDir: n.Cleave.Config().Filesystems.Logs,
		Settings: settings(k), LogMaxBytes: k.ContainerLogMaxSizeBytes, LogMaxFiles: k.ContainerLogMaxFiles,
	})
	if err != nil {
		return err
	}
	access, err := podapi.ReadKubeconfig(n.FakeKubelet.Kubeconfig())
	if err != nil {
		return err
	}
	n.API = podapi.NewClient(access)
	return nil
}

// settings are the kubelet's settings in the form of its configuration file.
func settings(k scenario.Kubelet) map[string]any {
	hard, soft, grace, least := map[string]string{}, map[string]string{}, map[string]string{}, map[string]string{}
	for _, t := range k.Thresholds {
		name := string(t.Signal)
		if t.Hard() {
			hard[name] = t.Value.String()
		} else {
			soft[name], grace[name] = t.Value.String(), t.Grace.String()
		}
		if t.MinReclaim != nil {
			least[name] = t.MinReclaim.String()
		}
	}
	out := map[string]any{
		"evictionHard": hard, "evictionSoft": soft, "evictionSoftGracePeriod": grace, "evictionMinimumReclaim": least,
		"evictionPressureTransitionPeriod": k.PressureTransitionPeriod.String(), "evictionMaxPodGracePeriod": k.MaxPodGraceSeconds,
		"imageGCHighThresholdPercent": k.ImageGCHighPercent, "imageGCLowThresholdPercent": k.ImageGCLowPercent,
		"imageMinimumGCAge": k.ImageMinimumAge.String(), "imageMaximumGCAge": k.ImageMaximum.String(),
	}
	if k.ContainerLogMaxSizeBytes > 0 {
		out["containerLogMaxSize"] = fmt.Sprint(k.ContainerLogMaxSizeBytes)
	}
	if k.ContainerLogMaxFiles > 0 {
		out["containerLogMaxFiles"] = k.ContainerLogMaxFiles
	}
	return out
}

// image pushes an image to the registry and, if it should be present, pulls it on the node.
func (n *Node) image(ctx context.Context, spec *scenario.Image) error {
	ref := Reference(spec.Name)
	if err := push(ctx, n.Registry, spec); err != nil {
		return err
	}
	if !spec.OnNode {
		return nil
	}
	client, err := pod.Dial(n.Runtime.Endpoint())
	if err != nil {
		return err
	}
	id, err := client.Pull(ctx, ref)
	if err == nil {
		n.Images[spec.Name] = id
	}
	if err == nil && spec.Pinned {
		err = client.Pin(ctx, id)
	}
	return errors.Join(err, client.Close())
}

// known is how long never used images have been known.
const known = 24 * time.Hour

// remember writes when images were seen and used, as a cleave that ran on this node before would
// have. It also says that no image has been referenced since: none could have been, and otherwise
// none would be deleted in the first two minutes.
func (n *Node) remember() error {
	dir := n.Cleave.Config().StateDir
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("remember images: %w", err)
	}
	store, err := seen.Open(dir)
	if err != nil {
		return err
	}
	var list []garbage.Listed
	used := map[time.Duration][]garbage.ImageUser{}
	oldest := time.Duration(0)
	for _, i := range n.Scenario.Images {
		id, ok := n.Images[i.Name]
		if !ok {
			continue
		}
		list = append(list, garbage.Listed{ID: id, Pinned: i.Pinned})
		if i.UnusedFor > 0 {
			used[i.UnusedFor] = append(used[i.UnusedFor], garbage.ImageUser{ImageID: id})
			oldest = max(oldest, i.UnusedFor)
		}
	}
	now := time.Now()
	first := now.Add(-oldest - known)
	store.Look(list, nil, first, first)
	for _, ago := range slices.Backward(slices.Sorted(maps.Keys(used))) {
		store.Look(list, used[ago], now.Add(-ago), now.Add(-ago))
	}
	if err := errors.Join(store.Save(nil, true), store.Close()); err != nil {
		return err
	}
	return node.Watched(dir, first)
}

// PodsDir is the folder of the pods' logs.
func (n *Node) PodsDir() string { return n.Cleave.Config().Filesystems.Logs }

// Listed says which of the scenario's images are on the node, by the scenario's names.
func (n *Node) Listed(ctx context.Context) (map[string]bool, error) {
	client, err := pod.Dial(n.Runtime.Endpoint())
	if err != nil {
		return nil, err
	}
	answer, err := client.Images.ListImages(ctx, &runtimeapi.ListImagesRequest{})
	if err := errors.Join(err, client.Close()); err != nil {
		return nil, fmt.Errorf("list images: %w", err)
	}
	out := map[string]bool{}
	for _, i := range n.Scenario.Images {
		out[i.Name] = slices.ContainsFunc(answer.GetImages(), func(have *runtimeapi.Image) bool {
			return slices.Contains(have.GetRepoTags(), Reference(i.Name))
		})
	}
	return out, nil
}

// Close ends the node. The caller closes the run.
func (n *Node) Close(ctx context.Context) error {
	if n.API != nil {
		n.API.Close()
	}
	err := n.stopKubelet(ctx)
	if n.Node != nil {
		err = errors.Join(err, n.Node.Close(ctx))
	}
	return err
}

// stopKubelet ends the kubelet and its API server, or the fake kubelet.
func (n *Node) stopKubelet(ctx context.Context) error {
	var errs []error
	if n.FakeKubelet != nil {
		errs = append(errs, n.FakeKubelet.Stop(ctx))
	}
	if n.Kubelet != nil {
		errs = append(errs, n.Kubelet.Stop(ctx))
	}
	if n.reserved != nil {
		errs = append(errs, n.reserved.Close())
	}
	if n.ControlPlane != nil {
		errs = append(errs, n.ControlPlane.Close(ctx))
	}
	return errors.Join(errs...)
}

// occupy uses up the space that a filesystem has in use from the beginning, in addition to images.
// The filesystem's own metadata counts towards it.
func occupy(ctx context.Context, path string, f scenario.Filesystem) error {
	if f.UsedInodes > 0 {
		if err := flood(ctx, filepath.Join(path, "used"), f.UsedInodes); err != nil {
			return fmt.Errorf("take inodes of filesystem %s: %w", f.Name, err)
		}
	}
	var st syscall.Statfs_t
	if err := syscall.Statfs(path, &st); err != nil {
		return fmt.Errorf("take %d bytes of filesystem %s: %w", f.UsedBytes, f.Name, err)
	}
	own := int64(st.Blocks-st.Bfree) * st.Bsize
	if f.UsedBytes <= own {
		return nil
	}
	if err := allocate(filepath.Join(path, "used-by-the-system"), f.UsedBytes-own); err != nil {
		return fmt.Errorf("take %d bytes of filesystem %s: %w", f.UsedBytes, f.Name, err)
	}
	return nil
}

// flood makes the given number of empty files below dir, until ctx ends: a disk may have millions.
func flood(ctx context.Context, dir string, files int64) error {
	for i := range files {
		if err := ctx.Err(); err != nil {
			return err
		}
		folder := filepath.Join(dir, fmt.Sprint(i/1000))
		if i%1000 == 0 {
			if err := os.MkdirAll(folder, 0o755); err != nil {
				return err
			}
		}
		f, err := os.Create(filepath.Join(folder, fmt.Sprint(i)))
		if err != nil {
			return err
		}
		if err := f.Close(); err != nil {
			return err
		}
	}
	return nil
}

// allocate makes a file of the given size without writing it (fallocate(2)).
func allocate(file string, bytes int64) error {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(syscall.Fallocate(int(f.Fd()), 0, 0, bytes), f.Close())
}

// Fill uses up the rest of a filesystem, and keeps it.
func (n *Node) Fill(filesystem string) error {
	path := n.Disks[filesystem].Path()
	var st syscall.Statfs_t
	if err := syscall.Statfs(path, &st); err != nil {
		return fmt.Errorf("fill filesystem %s: %w", filesystem, err)
	}
	// Only what is free now: space that is freed meanwhile is not used. A file needs some space
	// besides its bytes, so pieces get smaller.
	left := int64(st.Bavail) * st.Bsize
	for piece, i := left, 0; piece >= st.Bsize && left >= st.Bsize; i++ {
		file := filepath.Join(path, fmt.Sprintf("full-%d", i))
		err := allocate(file, min(piece, left))
		switch {
		case err == nil:
			left -= min(piece, left)
		case errors.Is(err, syscall.ENOSPC):
			piece /= 2
			if err := os.Remove(file); err != nil && !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("fill filesystem %s: %w", filesystem, err)
			}
		default:
			return fmt.Errorf("fill filesystem %s: %w", filesystem, err)
		}
	}
	return nil
}

// Layout is the name of a scenario's layout.
func Layout(l scenario.Layout) string {
	switch {
	case l.ImageFS == l.NodeFS && l.ContainerFS == l.NodeFS:
		return string(engine.Single)
	case l.ContainerFS == l.ImageFS:
		return string(engine.Dedicated)
	case l.ContainerFS == l.NodeFS:
		return string(engine.Split)
	default:
		return string(engine.Separate)
	}
}
