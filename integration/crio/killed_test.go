package crio

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kube"
	"github.com/cleave-cri/cleave/lab/namespaces"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/wait"
)

// servesEnv is how many times the long form kills `cleave serve`; `make torture-reclaim` sets it.
const servesEnv = "CLEAVE_RECLAIM_SERVES"

// The disk for collecting images, and the kubelet's high and low marks.
const (
	killedDiskBytes = 1 << 30
	killedHigh      = 80
	killedLow       = 70
	killedImages    = 8
	killedLayer     = 10 << 20
)

// `cleave serve` is killed at any moment of an image collection: nothing is wrongly deleted, its
// files are intact, and the next process completes the collection. The program remembers image
// references for a shorter time than the real one, which would wait two minutes after each start.
func TestServeIsKilledMidReclaim(t *testing.T) {
	need.Long(t)
	kills := 1
	if v := os.Getenv(servesEnv); v != "" {
		var err error
		if kills, err = strconv.Atoi(v); err != nil || kills < 1 {
			t.Fatalf("%s=%q is not a number", servesEnv, v)
		}
	}
	k := startKilled(t)
	killed := 0
	for i := range kills {
		k.makeDue(t)
		if k.collectAndKill(t, rand.N(k.whole)) {
			killed++
		}
		k.kept(t, i)
		if err := k.Cleave.Start(k.ctx); err != nil {
			t.Fatal(err)
		}
		k.completes(t, i)
		k.kept(t, i)
	}
	t.Logf("%d of %d collections were killed before their end", killed, kills)
}

// killedNode is a node whose cleave is killed.
type killedNode struct {
	*testnode.Node
	ctx     context.Context //nolint:containedctx // the test's, bounded; each step needs it
	kubelet *kube.Kubelet
	// keep are the images that must stay, by id.
	keep map[string]string
	// whole is roughly how long a collection takes.
	whole time.Duration
	// pushed are the names in the registry; pulled counts the pulls of unused images.
	pushed map[string]bool
	pulled int
}

func startKilled(t *testing.T) *killedNode {
	t.Helper()
	need.Loop(t)
	need.Tools(t, "runc")
	limit := 3 * patience // another node may be running first
	if os.Getenv(servesEnv) != "" {
		limit = 2 * time.Hour
	}
	ctx := testnode.Context(t, limit)
	p, err := options{}.programs(ctx)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	hasty, err := program.Build(ctx, dir, false, "hasty")
	if err != nil {
		t.Fatal(err)
	}
	alone, err := namespaces.ReserveForKubelet(ctx, func() { t.Log("waits for another node with a kubelet to end") })
	if err != nil {
		t.Fatal(err)
	}
	k := &killedNode{ctx: ctx, keep: map[string]string{}, pushed: map[string]bool{}, whole: 2 * time.Second}
	k.Node = testnode.Start(t, node.Options{
		Cleave: hasty,
		Disks:  []disk.Spec{{Name: diskImages, FS: disk.Ext4, SizeBytes: killedDiskBytes, MkfsArgs: []string{"-m", "0"}}},
		Configure: func(cfg *config.Config, _ map[string]*disk.Disk) {
			cfg.Reclaim.Enabled = true
		},
		Runtime: func(r *runtime.Options, disks map[string]*disk.Disk) {
			r.Root = filepath.Join(disks[diskImages].Path(), "containerd")
		},
	})
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), patience)
		defer cancel()
		var err error
		if k.kubelet != nil {
			err = k.kubelet.Stop(ctx)
		}
		if err := errors.Join(err, alone.Close()); err != nil {
			t.Error(err)
		}
	})
	if k.kubelet, err = kube.NewKubelet(nil, kube.KubeletOptions{
		Binary: p.kubelet, Dir: filepath.Join(k.Run.Dir(), "kubelet"), Env: k.Run.Env(), Endpoint: k.Cleave.Endpoint(), Containerd: k.Runtime.Socket(), Cgroup: k.Run.Cgroup(),
		Settings: map[string]any{
			"evictionHard": map[string]string{"imagefs.available": "1%"}, "imageMinimumGCAge": "1ms",
			"imageGCHighThresholdPercent": killedHigh, "imageGCLowThresholdPercent": killedLow,
		},
	}); err != nil {
		t.Fatal(err)
	}
	manifest := fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "runs"}, "spec": {"hostNetwork": true, "terminationGracePeriodSeconds": 1,
		"containers": [{"name": "main", "image": %q, "command": ["sleep", "100000"]}]}}`, node.BusyboxImage)
	if err := os.WriteFile(filepath.Join(k.kubelet.Manifests(), "runs.json"), []byte(manifest), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := k.kubelet.Start(ctx); err != nil {
		t.Fatal(err)
	}
	wait.Eventually(ctx, t, "the pod runs", func() error {
		answer, err := k.Client.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
		if err == nil && (len(answer.GetContainers()) != 1 || answer.GetContainers()[0].GetState() != runtimeapi.ContainerState_CONTAINER_RUNNING) {
			err = fmt.Errorf("containers: %v", answer.GetContainers())
		}
		return err
	})
	if err := k.Client.Pin(ctx, k.pull(t, "registry.example/killed/pinned:1")); err != nil {
		t.Fatal(err)
	}
	for _, i := range k.Images(k.ctx, t) { // the pod's, the sandbox's and the pinned one
		k.keep[i.GetId()] = strings.Join(i.GetRepoTags(), " ")
	}
	k.ballast(t)
	return k
}

// pull pulls an image, which is random the first time that its name is used.
func (k *killedNode) pull(t *testing.T, name string) (id string) {
	t.Helper()
	if !k.pushed[name] {
		img, err := image.Random(time.Now().UnixNano(), 1, killedLayer)
		if err != nil {
			t.Fatal(err)
		}
		k.Push(k.ctx, t, name, img)
		k.pushed[name] = true
	}
	return testnode.Pull(k.ctx, t, k.Client, name)
}

// space returns the available bytes of the disk, and its capacity.
func (k *killedNode) space(t *testing.T) (available, capacity int64) {
	t.Helper()
	s := testnode.SpaceOf(t, k.Disks[diskImages].Path())
	return s.AvailableBytes, s.CapacityBytes
}

// ballast fills the disk so far that all images together bring it above the high mark, and half of
// them below the low one.
func (k *killedNode) ballast(t *testing.T) {
	t.Helper()
	available, capacity := k.space(t)
	// An image uses twice its layer's size: packed and unpacked.
	bytes := available - capacity*(100-killedLow)/100 - killedImages/2*2*killedLayer
	testnode.Allocate(t, filepath.Join(k.Disks[diskImages].Path(), "ballast"), bytes)
}

// atHighMark says whether a collection is due. The kubelet rounds the used share up to a whole percent.
func (k *killedNode) atHighMark(t *testing.T) bool {
	t.Helper()
	available, capacity := k.space(t)
	return available*100/capacity <= 100-killedHigh
}

// eventually bounds one wait, so that a long run fails soon.
func (k *killedNode) eventually(t *testing.T, what string, try func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(k.ctx, patience)
	defer cancel()
	wait.Eventually(ctx, t, what, try)
}

// collectAndKill makes cleave collect, and kills it after a time. It says whether the collection
// was interrupted.
func (k *killedNode) collectAndKill(t *testing.T, after time.Duration) (killed bool) {
	t.Helper()
	ended := make(chan error, 1)
	go func() {
		_, err := ask.Collect(k.ctx, k.Cleave.Config().Control.Endpoint.Path(), plan.CollectRequest{})
		ended <- err
	}()
	timer := time.NewTimer(after)
	defer timer.Stop()
	select {
	case err := <-ended:
		if err != nil {
			t.Fatal(err)
		}
		ended <- nil
	case <-timer.C:
		killed = true
	case <-k.ctx.Done():
		t.Fatal(k.ctx.Err())
	}
	if err := k.Cleave.Signal(k.ctx, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := k.Cleave.WaitGone(k.ctx); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; err == nil && killed {
		killed = false // it had just ended
	}
	return killed
}

// makeDue pulls images until cleave would delete some. A periodic collection, cleave's or the
// kubelet's, may empty the disk in between.
func (k *killedNode) makeDue(t *testing.T) {
	t.Helper()
	k.eventually(t, "cleave would collect images", func() error {
		for first := k.pulled; !k.atHighMark(t); k.pulled++ {
			if k.pulled-first == 2*killedImages {
				return fmt.Errorf("%d pulls did not fill the disk to the high mark", k.pulled-first)
			}
			// Names repeat, because the registry keeps every image in memory.
			k.pull(t, fmt.Sprintf("registry.example/killed/unused:%d", k.pulled%(2*killedImages)))
		}
		done, err := ask.Collect(k.ctx, k.Cleave.Config().Control.Endpoint.Path(), plan.CollectRequest{DryRun: true})
		if err != nil {
			return err
		}
		for _, s := range done.Steps {
			if s.Images != nil && len(s.Items) > 0 {
				return nil
			}
		}
		return fmt.Errorf("it would do %+v, %s", done.Steps, done.Problem)
	})
}

// completes waits until the disk is at the low mark, with whatever is left to delete.
func (k *killedNode) completes(t *testing.T, round int) {
	t.Helper()
	began := time.Now()
	k.eventually(t, fmt.Sprintf("the run after kill %d completes", round), func() error {
		if available, capacity := k.space(t); available >= capacity*(100-killedLow)/100 {
			return nil
		}
		done, err := ask.Collect(k.ctx, k.Cleave.Config().Control.Endpoint.Path(), plan.CollectRequest{})
		available, capacity := k.space(t)
		if available >= capacity*(100-killedLow)/100 {
			return nil
		}
		// Below the high mark nothing is due: the killed process had freed enough. Collection
		// continues when it is needed.
		if err == nil && done.Problem == "" && !k.atHighMark(t) {
			return nil
		}
		return fmt.Errorf("%d of %d bytes are available, %+v, %w", available, capacity, done, err)
	})
	k.whole = min(max(time.Since(began), 300*time.Millisecond), 3*time.Second)
}

// kept fails the test if anything was wrongly deleted, or if one of cleave's files can't be read.
func (k *killedNode) kept(t *testing.T, round int) {
	t.Helper()
	there := map[string]bool{}
	for _, i := range k.Images(k.ctx, t) {
		there[i.GetId()] = true
	}
	for id, name := range k.keep {
		if !there[id] {
			t.Fatalf("kill %d: %s (%s) went", round, name, id)
		}
	}
	containers, err := k.Client.Runtime.ListContainers(k.ctx, &runtimeapi.ListContainersRequest{})
	if err != nil || len(containers.GetContainers()) != 1 || containers.GetContainers()[0].GetState() != runtimeapi.ContainerState_CONTAINER_RUNNING {
		t.Fatalf("kill %d: containers %v, %v", round, containers.GetContainers(), err)
	}
	for _, note := range []string{"earlier decision records lost", "saved image history lost"} {
		if text, err := os.ReadFile(k.Cleave.LogFile()); err != nil || strings.Contains(string(text), note) {
			t.Fatalf("kill %d: cleave says %q, or its log can't be read: %v", round, note, err)
		}
	}
	f, err := os.Open(filepath.Join(k.Cleave.Config().StateDir, flight.FileName))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close() //nolint:errcheck // only read
	lines, err := flight.Lines(f, flight.SizeBytes)
	if err != nil {
		t.Fatal(err)
	}
	for reader := record.NewReader(lines); ; {
		if _, err := reader.Next(); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			t.Fatalf("kill %d: %v", round, err)
		}
	}
}
