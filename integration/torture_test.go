package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/layers"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/sweep"
	"github.com/cleave-cri/cleave/lab/tree"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/split"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/snapshot/split/fault"
	"github.com/cleave-cri/cleave/snapshot/split/trash"
)

const (
	// tortureEnv is the number of crashes, tortureSeedEnv the seed for choosing them, and
	// tortureBinaryEnv the program to crash, built with the tag faultpoints. Empty: few, any, and
	// one that is built with the race detector.
	tortureEnv       = "CLEAVE_TORTURE"
	tortureSeedEnv   = "CLEAVE_TORTURE_SEED"
	tortureBinaryEnv = "CLEAVE_TORTURE_BINARY"
	// fewCrashes are enough for each kind once.
	fewCrashes = 17

	// crashPatience limits the wait for a crash, and for the recovery after it.
	crashPatience = 60 * time.Second
	// callPatience limits a call of the load.
	callPatience = 20 * time.Second
)

// Kinds of crashes without a fault point: SIGKILL at any moment of the load, and right after the
// start.
const (
	killed        fault.Point = "killed"
	killedAtStart fault.Point = "killed-at-start"
)

// crashKinds are all kinds, with the highest number of times that a fault point is passed before
// the crash: what one round of the load reaches.
func crashKinds() map[fault.Point]int {
	kinds := map[fault.Point]int{killed: 12, killedAtStart: 1}
	for _, p := range fault.Points() {
		kinds[p] = 6
	}
	kinds[fault.UsageMeasured] = 4
	kinds[fault.SweepMoving] = 3
	kinds[fault.TrashDeleting] = 60
	kinds[fault.InitMarked], kinds[fault.InitWritten] = 1, 1
	// It needs a full disk: TestFullDisksUnderContainerd tests it under containerd, TestCrash of
	// snapshot/split without.
	delete(kinds, fault.BallastReleased)
	kinds[fault.LayersSynced] = 1 // half a minute apart under load
	// They need layers that a power cut left in doubt: TestCrash of snapshot/split has them.
	delete(kinds, fault.RemakeUnpacked)
	delete(kinds, fault.RemakeOpen)
	// It needs project quota, which a guest has (make test-quota-vm).
	delete(kinds, fault.CreateMarked)
	return kinds
}

// deal returns count crashes in random order, each kind once before any is repeated.
func deal(random *rand.Rand, count int) []fault.Point {
	var out []fault.Point
	for len(out) < count {
		deck := slices.Sorted(maps.Keys(crashKinds()))
		random.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		out = append(out, deck...)
	}
	return out[:count]
}

// TestCrashesUnderContainerd kills the snapshotter at every fault point, and at any moment, while
// containerd pulls, unpacks, runs and removes; sometimes it kills containerd, too. After each crash
// nothing may be lost, nothing may be left over, and a container that runs all the time must not
// notice.
func TestCrashesUnderContainerd(t *testing.T) {
	t.Parallel()
	need.Long(t)
	count := fewCrashes
	long := os.Getenv(tortureEnv) != ""
	if long {
		var err error
		if count, err = strconv.Atoi(os.Getenv(tortureEnv)); err != nil || count < 1 {
			t.Fatalf("%s=%q: want a number of crashes", tortureEnv, os.Getenv(tortureEnv))
		}
	}
	seed := rand.Uint64N(1_000_000)
	if text := os.Getenv(tortureSeedEnv); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("%s=%q: want a number", tortureSeedEnv, text)
		}
	}
	t.Logf("%d crashes; %s=%d repeats them", count, tortureSeedEnv, seed)
	began := time.Now()
	crashes := deal(rand.New(rand.NewPCG(seed, 0)), count)
	kinds := []disk.FS{disk.Ext4, disk.XFS}
	results := make([]tally, len(kinds))
	t.Run("on", func(t *testing.T) {
		for i, kind := range kinds {
			results[i].crashes = map[fault.Point]int{}
			random := rand.New(rand.NewPCG(seed, uint64(i)+1))
			share := crashes[i*count/len(kinds) : (i+1)*count/len(kinds)]
			t.Run(string(kind), func(t *testing.T) {
				t.Parallel()
				startTorture(t, kind, random, &results[i]).run(t, share)
			})
		}
	})
	sum := tally{crashes: map[fault.Point]int{}}
	for _, r := range results {
		sum.add(r)
	}
	if !t.Failed() {
		for point := range crashKinds() {
			if sum.crashes[point] == 0 && count >= fewCrashes {
				t.Errorf("no crash at %s", point)
			}
		}
	}
	t.Logf("torture: %d crashes in %v, seed %d: %s", sum.total(), time.Since(began).Round(time.Second), seed, sum)
}

// tally counts crashes and remembers the worst consequences.
type tally struct {
	crashes map[fault.Point]int
	// containerd is how often containerd was killed, too.
	containerd int
	// leakBytes is the largest increase of a filesystem's usage at the end; recovery is the longest
	// time from a start until containerd is known and has compared its snapshots.
	leakBytes int64
	recovery  time.Duration
}

func (a *tally) add(b tally) {
	for point, n := range b.crashes {
		a.crashes[point] += n
	}
	a.containerd += b.containerd
	a.leakBytes = max(a.leakBytes, b.leakBytes)
	a.recovery = max(a.recovery, b.recovery)
}

func (a *tally) total() int {
	n := 0
	for _, c := range a.crashes {
		n += c
	}
	return n
}

func (a tally) String() string {
	var points []string
	for _, p := range slices.Sorted(maps.Keys(a.crashes)) {
		points = append(points, fmt.Sprintf("%s %d", p, a.crashes[p]))
	}
	return fmt.Sprintf("%s; containerd killed too %d; worst leak %d bytes; worst recovery %v", strings.Join(points, ", "), a.containerd, a.leakBytes, a.recovery.Round(time.Millisecond))
}

// torture is a node under load whose snapshotter crashes again and again.
type torture struct {
	*testnode.Node
	store  *snapshot.Store
	random *rand.Rand
	tally  *tally
	// kept is an image that stays; loads are pulled and removed, one by each worker of the load.
	// trees are their root filesystems.
	kept  string
	loads []string
	trees map[string]tree.Tree
	// witness is a container that runs all the time.
	witness witness
	// usedBytes are the disks' usage, and snapshots the number of snapshots, when only the
	// permanent things are there.
	usedBytes map[string]int64
	snapshots int
	rounds    int
}

// faultyBinary is the program with fault points.
func faultyBinary(t testing.TB) string {
	t.Helper()
	if binary := os.Getenv(tortureBinaryEnv); binary != "" {
		return binary
	}
	return faultyCleave.Path(t)
}

// startTorture makes the node, with everything that stays on it.
func startTorture(t *testing.T, kind disk.FS, random *rand.Rand, counts *tally) *torture {
	t.Helper()
	x := &torture{random: random, tally: counts, kept: "example.org/kept:1", loads: []string{"example.org/load:0", "example.org/load:1"}, trees: map[string]tree.Tree{}, usedBytes: map[string]int64{}}
	x.Node = startSplitNode(t, node.Options{Disks: twoDisks(kind)}, node.SplitOptions{Images: "images", Containers: "containers", Binary: faultyBinary(t), MaxConcurrentUnpacks: 4})
	x.store = snapshot.NewStore(x.Client.Conn(), "k8s.io")
	ctx := testnode.Context(t, patience)
	refs := append([]string{x.kept}, x.loads...)
	for i, ref := range refs {
		// The lowest layer is different for each image, too.
		base, err := image.Busybox(ctx, image.Config{Files: map[string]string{"/payload": strings.Repeat(ref+"\n", 50_000)}})
		if err != nil {
			t.Fatal(err)
		}
		img, err := layers.Append(base, uint64(i)+1, 5)
		if err != nil {
			t.Fatal(err)
		}
		x.Push(ctx, t, ref, img)
	}
	// Record each image's content.
	for _, ref := range refs {
		testnode.Pull(ctx, t, x.Client, ref)
	}
	p := testnode.Sandbox(ctx, t, x.Client, x.PodSpec("first"))
	for i, ref := range refs {
		id, err := p.Start(ctx, pod.ContainerSpec{Name: fmt.Sprint("c", i), Image: ref, Command: []string{"sh", "-c", "exec sleep 100000"}})
		if err != nil {
			t.Fatal(err)
		}
		x.trees[ref] = rootfs(t, x.Runtime, id)
		if len(x.trees[ref]) < 300 || len(layersOf(x.trees[ref])) != 5 {
			t.Fatalf("%s has %d names and the layers %v, which is not the image", ref, len(x.trees[ref]), layersOf(x.trees[ref]))
		}
	}
	x.witness = startWitness(ctx, t, x.Node, x.Client, x.kept)
	x.tidy(ctx, t)
	x.waitTrash(ctx, t)
	for name, d := range x.Disks {
		x.usedBytes[name] = usedBytes(t, d)
	}
	if err := x.Split.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	x.snapshots = examine(ctx, t, x.Split.Config()).Snapshots
	return x
}

// run crashes the snapshotter in each of the ways, one after the other.
func (x *torture) run(t *testing.T, crashes []fault.Point) {
	for i, point := range crashes {
		ctx := testnode.Context(t, 3*crashPatience)
		n := 1 + x.random.IntN(crashKinds()[point])
		what := fmt.Sprintf("crash %d, %s:%d", i, point, n)
		if point == fault.InitMarked || point == fault.InitWritten {
			x.crashInit(ctx, t, point)
		} else {
			x.crash(ctx, t, what, point, n)
		}
		if t.Failed() {
			t.Fatalf("after %s", what)
		}
		x.tally.crashes[point]++
		if (i+1)%10 == 0 {
			t.Logf("torture: %d of %d crashes; %s", i+1, len(crashes), x.tally)
		}
	}
	// Closing the node requires a running snapshotter.
	if err := x.Split.Start(testnode.Context(t, patience)); err != nil {
		t.Fatal(err)
	}
}

// crash lets the snapshotter die under load, starts it again and checks the result. The snapshotter
// is down before and after.
func (x *torture) crash(ctx context.Context, t *testing.T, what string, point fault.Point, n int) {
	t.Helper()
	var env []string
	if point != killed && point != killedAtStart {
		env = []string{fmt.Sprintf("CLEAVE_FAULT=%s:%d", point, n)}
	}
	if point == fault.SweepMoving {
		// The remains of crashes at create-made.
		for i := range n {
			for _, root := range []string{x.Split.Config().Snapshotter.ImageRoot, x.Split.Config().Snapshotter.ContainerRoot} {
				if err := os.MkdirAll(filepath.Join(root, "snapshots", fmt.Sprintf("new-STRAY%d", i), "diff"), 0o700); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	err := x.Split.Start(ctx, env...)
	dead := x.Split.Ended()
	if err == nil && point != killedAtStart {
		err = x.Split.WaitKnown(ctx, x.Runtime.PID())
	}
	select {
	case <-dead: // a start reaches some of the points
		err = nil
	default:
	}
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	if point == killedAtStart {
		x.kill(ctx, t)
	}

	// The load continues until the crash, and each worker's round to its end.
	// Layers are synced only if some are still there when the sync is due.
	calls, finish := x.load(ctx, dead, point == fault.LayersSynced)
	containerd := x.random.IntN(8) // 0: killed under load; 1, 2: after the crash
	killAt := 0
	if point == killed {
		killAt = n
	}
	restartAt := 0
	if containerd == 0 {
		restartAt = 1 + x.random.IntN(6)
	}
	limit := time.NewTimer(crashPatience)
	defer limit.Stop()
	for count, waiting := 1, true; waiting; count++ {
		select {
		case <-dead:
			waiting = false
		case <-calls:
			if count == restartAt {
				x.killContainerd(t)
				x.startContainerd(ctx, t)
			}
			if count == killAt {
				x.kill(ctx, t)
			}
		case <-limit.C:
			x.kill(ctx, t)
			t.Fatalf("%s: not reached in %v; the last call that failed: %v", what, crashPatience, finish())
		}
	}
	// Sometimes the load finishes its removals while no snapshotter runs, sometimes not.
	if x.random.IntN(2) == 0 {
		_ = finish() //nolint:errcheck // calls may fail in a crash
	}
	if containerd == 1 || containerd == 2 {
		x.killContainerd(t)
	}
	began := time.Now()
	if containerd == 1 {
		x.startContainerd(ctx, t)
	}
	if err := x.Split.Start(ctx); err != nil {
		t.Fatalf("%s: start again: %v", what, err)
	}
	if containerd == 2 {
		x.startContainerd(ctx, t)
	}
	if err := x.Split.WaitKnown(ctx, x.Runtime.PID()); err != nil {
		t.Fatalf("%s: start again: %v", what, err)
	}
	x.tally.recovery = max(x.tally.recovery, time.Since(began))
	_ = finish() //nolint:errcheck // calls may fail in a crash
	x.nothingLost(ctx, t)
	x.tidy(ctx, t)
	x.nothingLeft(ctx, t)
	x.witness.undisturbed(ctx, t)
	if err := x.Split.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	if r := examine(ctx, t, x.Split.Config()); r.Snapshots != x.snapshots || r.Folders != x.snapshots || r.Trash != 0 {
		t.Errorf("%d snapshots, %d folders and %d entries in the trash, want %d, %d and 0", r.Snapshots, r.Folders, r.Trash, x.snapshots, x.snapshots)
	}
	testnode.NoRace(t, x.Split.LogFile())
}

func (x *torture) kill(ctx context.Context, t *testing.T) {
	t.Helper()
	if err := x.Split.Signal(ctx, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
}

func (x *torture) killContainerd(t *testing.T) {
	t.Helper()
	if err := x.Runtime.Kill(); err != nil {
		t.Fatal(err)
	}
	x.tally.containerd++
}

func (x *torture) startContainerd(ctx context.Context, t *testing.T) {
	t.Helper()
	if err := x.Runtime.Start(ctx); err != nil {
		t.Fatal(err)
	}
	x.Client.Conn().ResetConnectBackoff()
}

// load pulls images, runs containers that write, reads their usage and removes everything again, in
// parallel. calls receives a value for each call that has ended. A round is the last one if dead
// was closed before its end; finish waits for that. Calls may fail: only the state afterwards
// counts. With keepOne the first worker leaves its image in place.
func (x *torture) load(ctx context.Context, dead <-chan struct{}, keepOne bool) (calls <-chan struct{}, finish func() error) {
	ended := make(chan struct{})
	var (
		workers sync.WaitGroup
		mu      sync.Mutex
		last    error // guarded by mu
	)
	call := func(f func(context.Context) error) {
		ctx, cancel := context.WithTimeout(ctx, callPatience)
		defer cancel()
		if err := f(ctx); err != nil {
			mu.Lock()
			last = err
			mu.Unlock()
		}
		select {
		case ended <- struct{}{}:
		case <-dead:
		case <-ctx.Done():
		}
	}
	for w, ref := range x.loads {
		first := x.rounds
		x.rounds += 1000
		workers.Go(func() {
			for round := first; ctx.Err() == nil; round++ {
				x.round(fmt.Sprintf("load-%d-%d", w, round), ref, keepOne && w == 0, call)
				select {
				case <-dead:
					return
				default:
				}
			}
		})
	}
	return ended, func() error {
		workers.Wait()
		mu.Lock()
		defer mu.Unlock()
		return last
	}
}

// round is one round of a worker.
func (x *torture) round(name, ref string, keepImage bool, call func(func(context.Context) error)) {
	var p *pod.Pod
	var id string
	call(func(ctx context.Context) error { _, err := x.Client.Pull(ctx, ref); return err })
	call(func(ctx context.Context) (err error) { p, err = x.Client.Run(ctx, x.PodSpec(name)); return err })
	if p != nil {
		call(func(ctx context.Context) (err error) {
			id, err = p.Start(ctx, pod.ContainerSpec{Name: "c", Image: ref, Command: []string{"sh", "-c",
				"mkdir /many; for i in 1 2 3 4 5 6 7 8; do dd if=/dev/zero of=/many/$i bs=64k count=4; done; exec sleep 100000"}})
			return err
		})
	}
	if id != "" {
		call(func(ctx context.Context) error {
			ctx = metadata.AppendToOutgoingContext(ctx, "containerd-namespace", "k8s.io")
			_, err := snapshotsapi.NewSnapshotsClient(x.Client.Conn()).Usage(ctx, &snapshotsapi.UsageRequest{Snapshotter: ctdconfig.Snapshotter, Key: id})
			return err
		})
		call(func(ctx context.Context) error { return x.Client.RemoveContainer(ctx, id) })
	}
	if p != nil {
		call(p.Remove)
	}
	if keepImage {
		return
	}
	call(func(ctx context.Context) error {
		_, err := x.Client.Images.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: ref}})
		return err
	})
}

// nothingLost: the permanent images are listed, and a container of each listed image has the right
// files.
func (x *torture) nothingLost(ctx context.Context, t *testing.T) {
	t.Helper()
	var listed []string
	eventually(ctx, t, "the images that stay", func() (string, bool) {
		answer, err := x.Client.Images.ListImages(ctx, &runtimeapi.ListImagesRequest{})
		listed = nil
		for _, i := range answer.GetImages() {
			listed = append(listed, i.GetRepoTags()...)
		}
		return fmt.Sprint(listed, err), err == nil && slices.Contains(listed, x.kept) && slices.Contains(listed, node.PauseImage)
	})
	p, err := x.Client.Run(ctx, x.PodSpec(fmt.Sprintf("verify-%d", x.rounds)))
	if err != nil {
		t.Errorf("run a pod: %v", err)
		return
	}
	for i, ref := range listed {
		want, known := x.trees[ref]
		if !known {
			continue
		}
		id, err := p.Start(ctx, pod.ContainerSpec{Name: fmt.Sprint("c", i), Image: ref, Command: []string{"sh", "-c", "exec sleep 100000"}})
		if err != nil {
			t.Errorf("%s is listed: %v", ref, err)
			continue
		}
		if d := tree.Compare(want, rootfs(t, x.Runtime, id)); len(d) > 0 {
			t.Errorf("%s is not as it was in %d points:\n%s", ref, len(d), strings.Join(d[:min(20, len(d))], "\n"))
		}
	}
}

// tidy removes everything that is not permanent. The leases come from pulls that a killed
// containerd had started: it would keep their layers for a day.
func (x *torture) tidy(ctx context.Context, t *testing.T) {
	t.Helper()
	in := metadata.AppendToOutgoingContext(ctx, "containerd-namespace", "k8s.io")
	leases := leasesapi.NewLeasesClient(x.Client.Conn())
	eventually(ctx, t, "to remove what the load has left", func() (string, bool) {
		var errs []error
		pods, err := x.Client.Runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
		errs = append(errs, err)
		for _, p := range pods.GetItems() {
			if p.GetId() == x.witness.pod {
				continue
			}
			_, stopErr := x.Client.Runtime.StopPodSandbox(ctx, &runtimeapi.StopPodSandboxRequest{PodSandboxId: p.GetId()})
			_, removeErr := x.Client.Runtime.RemovePodSandbox(ctx, &runtimeapi.RemovePodSandboxRequest{PodSandboxId: p.GetId()})
			errs = append(errs, stopErr, removeErr)
		}
		images, err := x.Client.Images.ListImages(ctx, &runtimeapi.ListImagesRequest{})
		errs = append(errs, err)
		for _, i := range images.GetImages() {
			if slices.Contains(i.GetRepoTags(), x.kept) || slices.Contains(i.GetRepoTags(), node.PauseImage) {
				continue
			}
			_, err := x.Client.Images.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: i.GetId()}})
			errs = append(errs, err)
		}
		held, err := leases.List(in, &leasesapi.ListRequest{})
		errs = append(errs, err)
		for _, l := range held.GetLeases() {
			_, err := leases.Delete(in, &leasesapi.DeleteRequest{ID: l.GetID()})
			errs = append(errs, err)
		}
		err = errors.Join(errs...)
		return fmt.Sprint(err), err == nil
	})
}

// trashed lists the content of the trash in both roots.
func (x *torture) trashed(t *testing.T) []string {
	t.Helper()
	var out []string
	for _, root := range []string{x.Split.Config().Snapshotter.ImageRoot, x.Split.Config().Snapshotter.ContainerRoot} {
		names, err := filepath.Glob(filepath.Join(root, "trash", "*"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if !trash.IsSlot(filepath.Base(name)) { // slots reserve space for names and stay
				out = append(out, name)
			}
		}
	}
	return out
}

// waitTrash waits until everything in the trash is deleted.
func (x *torture) waitTrash(ctx context.Context, t *testing.T) {
	t.Helper()
	eventually(ctx, t, "the trash to empty", func() (string, bool) {
		if err := x.store.Poke(ctx, ctdconfig.Snapshotter); err != nil {
			return err.Error(), false
		}
		left := x.trashed(t)
		return fmt.Sprint(left), len(left) == 0
	})
}

// nothingLeft waits until only the permanent things are left.
func (x *torture) nothingLeft(ctx context.Context, t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, crashPatience)
	defer cancel()
	over := map[string]int64{}
	var again bool
	eventually(ctx, t, "the space to come back", func() (string, bool) {
		// Snapshots that are removed during a collection of containerd's wait for its next one.
		if again {
			if err := x.store.Poke(ctx, ctdconfig.Snapshotter); err != nil {
				return err.Error(), false
			}
		}
		again = true
		s, err := x.Split.Status(ctx)
		if err != nil {
			return err.Error(), false
		}
		if s.Store.Alarm != nil || s.Store.Fence.Closed {
			t.Fatalf("the snapshotter says: %+v %+v", s.Store.Alarm, s.Store.Fence)
		}
		count := 0
		for _, r := range []split.RootStatus{s.Store.Image, s.Store.Container} {
			count += r.Layers.Count + r.Extractions.Count + r.Writable.Count + r.Views.Count
		}
		trashed := x.trashed(t)
		ok := count == x.snapshots && len(trashed) == 0
		for name, before := range x.usedBytes {
			over[name] = usedBytes(t, x.Disks[name]) - before
			ok = ok && over[name] <= leakBytes
		}
		return fmt.Sprintf("%d snapshots, want %d; over: %v; trash: %v", count, x.snapshots, over, trashed), ok
	})
	for _, bytes := range over {
		x.tally.leakBytes = max(x.tally.leakBytes, bytes)
	}
}

// crashInit kills `cleave snapshotter init` on roots of its own: a half-finished initialisation
// does not count, and can be repeated.
func (x *torture) crashInit(ctx context.Context, t *testing.T, point fault.Point) {
	t.Helper()
	dir := filepath.Join(x.Run.Dir(), "init")
	cfg := x.Split.Config()
	s := &cfg.Snapshotter
	scratch := []string{dir}
	for _, p := range []struct {
		path *string
		disk string
	}{{&s.ImageRoot, "images"}, {&s.ContainerRoot, "containers"}} {
		*p.path = filepath.Join(x.Disks[p.disk].Path(), "init")
		scratch = append(scratch, *p.path)
	}
	s.Database = filepath.Join(dir, "db", "metadata.db")
	s.Endpoint, s.StatusEndpoint = config.Endpoint(filepath.Join(dir, "s.sock")), config.Endpoint(filepath.Join(dir, "t.sock"))
	for _, d := range scratch {
		if err := os.Mkdir(d, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	text, err := cfg.YAML()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "config.yaml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	cleave := func(env string, args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, x.Split.Binary(), append(args, "--config", file)...)
		cmd.Env = append(x.Run.Env(), env)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	out, err := cleave(fmt.Sprintf("CLEAVE_FAULT=%s:1", point), "snapshotter", "init")
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != -1 {
		t.Errorf("init was not killed at %s: %v\n%s", point, err, out)
	}
	if out, err := cleave("", "snapshotter"); err == nil || !strings.Contains(out, "cleave snapshotter init") {
		t.Errorf("after half an initialisation a start says: %v\n%s", err, out)
	}
	if out, err := cleave("", "snapshotter", "init"); err != nil {
		t.Errorf("initialise again: %v\n%s", err, out)
	}
	examine(ctx, t, cfg)
	for _, d := range scratch {
		if err := sweep.Files(sweep.Scope{Dir: d}); err != nil {
			t.Fatal(err)
		}
	}
}

// examine does the same as `cleave snapshotter check`, and expects no findings.
func examine(ctx context.Context, t *testing.T, cfg config.Config) split.Report {
	t.Helper()
	e, err := snapshotter.Examine(ctx, cfg, zap.NewNop(), false, func(snapshotter.Examination) error { return nil })
	if err == nil {
		err = e.Err()
	}
	if err != nil {
		t.Errorf("check: %v\n%v", err, e.Found.Findings)
	}
	return e.Found
}

// startSplitNode makes a node on the split snapshotter.
func startSplitNode(t *testing.T, o node.Options, s node.SplitOptions) *testnode.Node {
	t.Helper()
	configure := o.Configure
	o.Configure = func(cfg *config.Config, disks map[string]*disk.Disk) {
		cfg.Measure.Period = time.Hour // its walks are not tested here
		if configure != nil {
			configure(cfg, disks)
		}
	}
	o.Split = &s
	return startNode(t, o)
}
