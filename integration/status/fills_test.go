package status

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/assessment"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/wait"
)

// fillsEnv is how many seeds TestFills tries, and optionally the first: "200" or "1@57".
const fillsEnv = "CLEAVE_FILLS"

const (
	// A disk is roomBytes from being short before a writer adds steps of stepMiB.
	roomBytes      = 36 << 20
	steps, stepMiB = 12, 4
	// findLimit is how long after the writer's end the answer may be wrong. Most take a few seconds.
	findLimit = 40 * time.Second
)

// A fill is a kind of writer.
type fill struct {
	name string
	on   area
	// who is the name that WHO has to begin with, says what else its line has to have.
	who, says string
	// start starts the writer, which waits for a mark and makes one when it is done.
	start func(*filling)
}

func fills() []fill {
	const writer, unit = "shop/writer", "flood.service"
	inPod := func(folder string) func(*filling) {
		return func(f *filling) { f.pod(node.BusyboxImage, f.script(folder)) }
	}
	return []fill{
		{"layer", containerdRoot, writer, "in its writable layer", inPod("/srv")},
		{"emptyDir", kubeletRoot, writer, "in volume scratch", inPod("/scratch")},
		{"image volume", containerdRoot, writer, "in its image's volume /var/lib/docker", (*filling).imageVolume},
		{"own hostPath", hostData, writer, "in hostPath", func(f *filling) { f.mounting(filepath.Join(f.paths[hostData], "cache")) }},
		{"shared hostPath", hostData, writer, "in hostPath", func(f *filling) { f.mounting(f.logs()) }},
		{"local volume", volumeData, writer, "in volume pv-1", (*filling).localVolume},
		{"local-path volume", volumeData, writer, "in claim shop/data", func(f *filling) {
			f.mounting(filepath.Join(f.paths[volumeData], "pvc-0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0_shop_data"))
		}},
		{"service", hostData, unit, "/var/log", func(f *filling) { f.onHost(unit, f.script(f.logs())) }},
		{"deleted file", containerdRoot, writer, "in deleted files", func(f *filling) { f.pod(node.BusyboxImage, deleting("/srv")) }},
		{"deleted file of a service", hostData, unit, "deleted, open in process", func(f *filling) { f.onHost(unit, deleting(f.logs())) }},
		{"pull", containerdRoot, "pull of " + model + " for shop/new", "", (*filling).pull},
	}
}

// styles are ways to write a step, number $i, below $to.
func styles() map[string]string {
	zeros := fmt.Sprintf("dd if=/dev/zero bs=1M count=%d 2>/dev/null", stepMiB)
	return map[string]string{
		"one file":     zeros + " >>$to/big.log; sleep 0.3",
		"files":        zeros + " >$to/part-$i.dat; sleep 0.3",
		"folders":      "mkdir -p $to/jobs/$i; " + zeros + " >$to/jobs/$i/out; sleep 0.3",
		"preallocated": fmt.Sprintf("fallocate -l %dM $to/segment$i; sleep 0.3", stepMiB),
		"at once":      zeros + " >&4",
	}
}

// filling is a node during a fill.
type filling struct {
	*laidOut
	t     *testing.T
	style string
	marks string
	// pods are those that run without the kubelet.
	pods []*pod.Pod
}

func startFilling(t *testing.T, l layout, style string) *filling {
	t.Helper()
	return &filling{laidOut: startLaidOut(t, l), t: t, style: style}
}

func (f *filling) add(name, image, script string, mounts ...*runtimeapi.Mount) {
	f.pods = append(f.pods, f.start(f.t, name, image, script, mounts...))
}

func (f *filling) script(to string) string {
	return "to=" + to + "; mkdir -p $to; exec 4>>$to/dump; " + loop(styles()[f.style])
}

func deleting(to string) string {
	return "mkdir -p " + to + "; exec 4>>" + to + "/gone; rm " + to + "/gone; " + loop(styles()["at once"]+"; sleep 0.3")
}

func loop(step string) string {
	return fmt.Sprintf("until [ -e $marks/go ]; do sleep 0.2; done; for i in $(seq %d); do %s; done; touch $marks/done%s", steps, step, stay)
}

// logs is a folder of the host that a log shipper has mounted.
func (f *filling) logs() string { return filepath.Join(f.paths[hostData], "var", "log") }

func (f *filling) pod(image, script string, mounts ...*runtimeapi.Mount) {
	f.add("writer", image, "marks=/marks; "+script, append(mounts, &runtimeapi.Mount{HostPath: f.marks, ContainerPath: "/marks"})...)
}

func (f *filling) onHost(unit, script string) { f.service(f.t, unit, "marks="+f.marks+"; "+script) }

func (f *filling) mounting(folder string) {
	testnode.Must(f.t, os.MkdirAll(folder, 0o755))
	f.pod(node.BusyboxImage, f.script("/data"), &runtimeapi.Mount{HostPath: folder, ContainerPath: "/data"})
}

func (f *filling) localVolume() {
	source, at := filepath.Join(f.paths[volumeData], "pv-1"), f.volumeOf("writer", "kubernetes.io~local-volume", "pv-1")
	testnode.Must(f.t, os.MkdirAll(source, 0o755))
	f.mount(f.t, source, at, "", syscall.MS_BIND, "")
	f.mounting(at)
}

func (f *filling) imageVolume() {
	const name = "registry.lab/dind:1"
	built, err := image.Busybox(f.t.Context(), image.Config{Volumes: []string{"/var/lib/docker"}})
	testnode.Must(f.t, err)
	_, err = f.Registry.Push(f.t.Context(), name, built)
	testnode.Must(f.t, err)
	_, err = f.Client.Pull(f.t.Context(), name)
	testnode.Must(f.t, err)
	f.pod(name, f.script("/var/lib/docker"))
}

// pull pulls three layers, which take their space twice, and then stalls at the fourth.
func (f *filling) pull() {
	var layers []image.Layer
	for i := range 4 {
		layers = append(layers, image.Layer{Name: fmt.Sprint("layer", i), Bytes: steps * stepMiB << 20 / 6})
	}
	built, err := image.Payload("model", layers)
	testnode.Must(f.t, err)
	_, err = f.Registry.Push(f.t.Context(), model, built)
	testnode.Must(f.t, err)
	list, err := built.Layers()
	testnode.Must(f.t, err)
	last, err := list[len(list)-1].Digest()
	testnode.Must(f.t, err, f.Registry.Slow(model, 2*time.Second))
	f.Registry.Stall(last.String())
	var pulling sync.WaitGroup
	f.t.Cleanup(pulling.Wait)
	pulling.Go(func() {
		if f.awaitMark("go") == nil {
			_, _ = f.Client.Images.PullImage(f.t.Context(), &runtimeapi.PullImageRequest{ //nolint:errcheck // it ends with the test
				Image:         &runtimeapi.ImageSpec{Image: model},
				SandboxConfig: &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Namespace: "shop", Name: "new"}},
			})
		}
	})
	pulling.Go(func() {
		_ = wait.Poll(f.t.Context(), time.Second, nil, func() bool { //nolint:errcheck // the test waits for the mark
			err := exec.CommandContext(f.t.Context(), "sync", "-f", f.paths[containerdRoot]).Run()
			now, _ := fsstats.NewProber().FilesystemOf(f.paths[containerdRoot]) //nolint:errcheck // then it has no capacity
			return err == nil && now.AvailableBytes+(steps*stepMiB<<20-roomBytes)/4*3 < now.CapacityBytes/10*4 && os.WriteFile(filepath.Join(f.marks, "done"), nil, 0o600) == nil
		})
	})
}

func (f *filling) awaitMark(name string) error {
	ctx, cancel := context.WithTimeout(f.t.Context(), patience)
	defer cancel()
	return wait.Poll(ctx, 100*time.Millisecond, nil, func() bool {
		_, err := os.Stat(filepath.Join(f.marks, name))
		return err == nil
	})
}

// outcome is what cleave has said of a fill.
type outcome struct {
	first              bool
	grew, withoutOwner int64
}

// TestFills: a random writer fills a disk of a random layout, beside a log shipper and a pod that only
// reads. The disk is never called fine and no bystander is named; nearly always the writer is first in WHO,
// and nearly all growth has an owner. Then the node gets leftovers: the named bytes are within 2 % of df, and
// `cleave prune --yes` deletes the garbage and harms no pod, volume or imported image.
func TestFills(t *testing.T) {
	t.Parallel()
	if os.Getenv(fillsEnv) == "" {
		t.Skip("takes minutes: `make test-fills` runs it")
	}
	var count, from uint64
	if n, _ := fmt.Sscanf(os.Getenv(fillsEnv), "%d@%d", &count, &from); n == 0 || count == 0 { //nolint:errcheck // the first seed is optional
		t.Fatalf("%s is %q, want a number of seeds", fillsEnv, os.Getenv(fillsEnv))
	}
	outcomes, offPercent := make([]outcome, count), make([]float64, count)
	t.Cleanup(func() {
		var first, grew, withoutOwner int64
		for _, o := range outcomes {
			if grew, withoutOwner = grew+o.grew, withoutOwner+o.withoutOwner; o.first {
				first++
			}
		}
		t.Logf("of %d fills the writer was first in %d; %.2f %% of the growth had no owner", count, first, 100*float64(withoutOwner)/float64(grew))
		t.Logf("the named bytes were at most %.2f %% off df", slices.Max(offPercent))
		if first*100 < int64(count)*98 || withoutOwner*20 >= grew {
			t.Error("want at least 98 % and less than 5 %")
		}
	})
	for i := range count {
		seed := from + i
		r, kind := rand.New(rand.NewPCG(seed, 0)), fills()[seed%uint64(len(fills()))]
		l, style := randomLayout(r), oneOf(r, slices.Sorted(maps.Keys(styles()))...)
		t.Run(fmt.Sprint(seed, " ", kind.name), func(t *testing.T) {
			t.Parallel()
			f := startFilling(t, l, style)
			var fault error
			if outcomes[i], fault = f.play(kind); fault != nil {
				t.Logf("MISSED: %v", fault)
			}
			t.Logf("%s, %+v", style, l)
			offPercent[i] = f.litterAndPrune(kind.on, seed)
		})
	}
}

// TestEachWriter: each kind of writer is found on a node whose data are spread over three disks.
func TestEachWriter(t *testing.T) {
	t.Parallel()
	l := layout{
		disks:         []disk.FS{disk.Ext4, disk.Ext4, memory},
		on:            map[area]int{kubeletRoot: 1, hostData: 2},
		ways:          map[area]way{kubeletRoot: bindMount, containerdRoot: symlink, hostData: selfBind},
		misconfigured: true,
	}
	for _, kind := range fills() {
		t.Run(kind.name, func(t *testing.T) {
			t.Parallel()
			if _, fault := startFilling(t, l, "files").play(kind); fault != nil {
				t.Error(fault)
			}
		})
	}
}

// play fills a disk. It fails the test for what must never be, and returns what else is wrong.
func (f *filling) play(kind fill) (o outcome, fault error) {
	t := f.t
	t.Helper()
	f.marks = filepath.Join(f.Run.Dir(), "marks")
	f.mount(t, "marks", f.marks, "tmpfs", 0, "size=1m")
	testnode.Must(t, os.MkdirAll(f.logs(), 0o755))
	f.add("shipper", node.BusyboxImage, "while :; do date >/var/log/position.db; sleep 1; done", &runtimeapi.Mount{HostPath: f.logs(), ContainerPath: "/var/log"})
	f.add("reader", node.BusyboxImage, "exec sleep 1000", &runtimeapi.Mount{HostPath: f.paths[hostData], ContainerPath: "/host"})
	kind.start(f)
	// The old data are larger than the writer's, and no growth.
	testnode.Must(t, f.Cleave.Stop(t.Context()))
	f.leave(t, kind.on, roomBytes)
	testnode.Must(t, f.Cleave.Start(t.Context()))
	before := f.filesystem(t, kind.on)
	device := before.Device.String()
	calm, err := f.until(t, patience, func(s view.Status) error {
		measuring := slices.ContainsFunc(s.Filesystems, func(f view.FilesystemStatus) bool { return f.Unmeasured > 0 })
		if measuring || s.Kubelet.PID == 0 || !slices.ContainsFunc(s.Holders, func(h nodestate.Holder) bool { return h.Device == device && h.Grew != nil }) {
			return fmt.Errorf("device %s is not measured: %+v", device, s.Filesystems)
		}
		return nil
	})
	testnode.Must(t, err, os.WriteFile(filepath.Join(f.marks, "go"), nil, 0o600), f.awaitMark("done"))
	f.sync(t, kind.on)
	if now := f.filesystem(t, kind.on); now.AvailableBytes >= now.CapacityBytes/10*4 {
		t.Fatalf("the writer has not filled the disk: %+v", now)
	}
	doneAt := time.Now()
	s, fault := f.until(t, findLimit, func(s view.Status) error {
		if broken := s.Detect(time.Now()).Broken(); len(broken) > 0 {
			t.Fatalf("a full disk is called broken: %+v", broken)
		}
		who, short := whoOn(s, device)
		i := slices.IndexFunc(s.Filesystems, func(f view.FilesystemStatus) bool { return f.Device == before.Device })
		if !short && (i < 0 || s.Filesystems[i].MeasuredAt.After(doneAt) || time.Since(doneAt) > 5*time.Second) {
			t.Fatalf("the full disk %s is called fine:\n%s", device, strings.Join(s.Verdict(time.Now()), "\n"))
		}
		if all := strings.Join(who, "\n"); strings.Contains(all, "shipper") || strings.Contains(all, "reader") {
			t.Fatalf("a pod that did not write is named:\n%s", all)
		}
		o.first = len(who) > 0 && strings.HasPrefix(who[0], kind.who+" ") && strings.Contains(who[0], kind.says)
		o.grew, o.withoutOwner = int64(f.filesystem(t, kind.on).UsedBytes-before.UsedBytes), max(withoutOwner(s, device)-withoutOwner(calm, device), 0)
		if !o.first || o.withoutOwner*20 >= o.grew {
			return fmt.Errorf("want %q with %q first, and an owner for all but 5 %%; %d of %d bytes have none", kind.who, kind.says, o.withoutOwner, o.grew)
		}
		return nil
	})
	if fault != nil {
		fault = fmt.Errorf("%w\n%s", fault, strings.Join(s.Verdict(time.Now()), "\n"))
	}
	t.Logf("%s after the writer's end: %v", time.Since(doneAt).Round(time.Second), fault == nil)
	return o, fault
}

// whoOn are the lines of WHO for a device, without that label.
func whoOn(s view.Status, device string) (lines []string, short bool) {
	s.Assessment = assessment.Disks{s.Assessment.Get(device, false)}
	if len(s.Shortages()) == 0 {
		return nil, false
	}
	for _, line := range s.Verdict(time.Now())[1:] {
		if strings.HasPrefix(line, "GROWS") || strings.HasPrefix(line, "NEXT") {
			break
		}
		lines = append(lines, strings.TrimSpace(strings.TrimPrefix(line, "WHO")))
	}
	return lines, true
}

// withoutOwner is what has no owner on a device, or an unknown writer.
func withoutOwner(s view.Status, device string) (bytes int64) {
	for _, h := range s.Holders {
		if h.Device == device && (h.Name == nodestate.HolderNone || h.Name == nodestate.HolderUnknown) {
			bytes += int64(h.Bytes)
		}
	}
	return bytes
}
