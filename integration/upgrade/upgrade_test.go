package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/internal/evict/lastlogs"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/fakekubelet"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/podapi"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/wait"
	"github.com/cleave-cri/cleave/reclaim/seen"
)

const (
	// patience limits how long a test waits. A release that has just started may wait 2 min before it evicts.
	patience = 6 * time.Minute
	// callers make calls during a handover, and answers is how many answers each has to get after
	// it.
	callers, answers = 8, 25
	// filling fills a disk of 340 MiB to slightly below its threshold of 80 MiB: if much is written
	// before it is measured, and next to nothing is left, any pod may be evicted.
	filling = "dd if=/dev/zero of=/full bs=1M count=240; sleep 1; dd if=/dev/zero of=/fuller bs=1M count=35"
)

// TestUpgrade moves a node from a release to this checkout's program and back, by stop and start
// and by handover. Each program evicts a pod, so that each reads what the other has written.
func TestUpgrade(t *testing.T) {
	for i, commit := range bin.Releases() {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			if i < len(bin.Releases())-1 {
				need.Long(t)
			}
			need.Loop(t)
			need.Tools(t, "runc", "mkfs.ext4")
			old := release(t, commit)
			now := cleave.Path(t)
			n := start(t, old)
			n.fill("one")
			before := n.known()
			own := maps.Clone(before.recorded)
			pauses := commit != "af5211d" // it has no such command
			for _, next := range []struct {
				takeOver func(program string)
				program  string
				fills    string // empty for none
			}{
				{n.restart, now, "two"}, {n.restart, old, ""}, {n.handOver, now, "three"}, {n.handOver, old, ""}, {n.restart, now, ""},
			} {
				if pauses {
					n.run("pause")
				}
				next.takeOver(next.program)
				if pauses {
					n.resume()
				}
				// af5211d reads neither the history nor records of format 2, but has to leave them whole.
				unread, tooOld := map[string]bool{}, next.program == old && commit == "af5211d"
				for key := range before.recorded {
					if tooOld && strings.HasPrefix(key, "event ") && !own[key] {
						unread[key] = true
						delete(before.recorded, key)
					}
				}
				n.keeps(before)
				if tooOld {
					n.refusesRecords()
				} else {
					n.explains(before)
				}
				if next.fills != "" {
					n.fill(next.fills)
				}
				before = n.known()
				maps.Copy(before.recorded, unread)
			}
		})
	}
}

// rollout is a node whose program is replaced as a package manager does it.
type rollout struct {
	*testnode.Node
	t   *testing.T
	ctx context.Context //nolint:containedctx // a test's own
	api *podapi.Client
	// firstSeen is when each image was first seen, according to the last saved state.
	firstSeen map[string]time.Time
	// lives is the container that must keep running.
	lives string
}

// start makes a node with images and layers on two disks, a fake kubelet, and cleave with all its
// stored state.
func start(t *testing.T, program string) *rollout {
	t.Helper()
	ctx := testnode.Context(t, patience)
	n := &rollout{t: t, ctx: ctx}
	installed := filepath.Join(t.TempDir(), "cleave-program")
	n.install(program, installed)
	const size = 400 << 20
	n.Node = testnode.Start(t, node.Options{
		Cleave:  installed,
		Disks:   []disk.Spec{{Name: "images", SizeBytes: size}, {Name: "containers", SizeBytes: size}},
		Split:   &node.SplitOptions{Images: "images", Containers: "containers", Database: "images"},
		Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) { o.Root = disks["images"].Path() + "/containerd" },
		Configure: func(c *config.Config, disks map[string]*disk.Disk) {
			c.Filesystems.NodeFS, c.Filesystems.Logs = disks["containers"].Path()+"/kubelet", disks["containers"].Path()+"/pods"
			c.Reclaim = config.Reclaim{Enabled: true, StopPulls: true, Evict: true, EvictBy: config.EvictByKubernetes, KeepLogs: true}
		},
		Before: n.startKubelet,
	})
	t.Cleanup(func() {
		if t.Failed() {
			decided, err := exec.CommandContext(context.WithoutCancel(ctx), n.Cleave.Binary(), "explain", n.records()).CombinedOutput()
			t.Logf("its decisions (%v):\n%s", err, decided)
		}
	})
	n.Client = testnode.Dial(n.t, n.Cleave.Endpoint())
	if _, err := n.api.Create(ctx, podOf("stays", node.BusyboxImage, "50Mi", "echo kept > /kept; exec sleep 100000")); err != nil {
		t.Fatal(err)
	}
	wait.Eventually(n.ctx, n.t, "the pod that stays", func() error {
		answer, err := n.Client.Runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
		if len(answer.GetContainers()) != 1 {
			return fmt.Errorf("there are %d containers: %w", len(answer.GetContainers()), err)
		}
		n.lives = answer.GetContainers()[0].GetId()
		_, err = n.Client.Exec(ctx, n.lives, "/bin/cat", "/kept")
		return err
	})
	return n
}

func (n *rollout) startKubelet(ctx context.Context, on *node.Node) (err error) {
	cfg := on.Cleave.Config()
	// Otherwise this checkout's program waits for minutes before it evicts, like one that is new to
	// a node.
	if err := node.Watched(cfg.StateDir, time.Now().Add(-time.Hour)); err != nil {
		return err
	}
	n.api, err = testnode.FakeKubelet(ctx, n.t, on, cfg.Filesystems.NodeFS, cfg.Filesystems.Logs, map[string]any{
		"evictionHard": map[string]string{"nodefs.available": "20%", "imagefs.available": "5%"}, "evictionPressureTransitionPeriod": "1s",
	})
	return err
}

// podOf is a pod that requests storage; a pod that uses more than its request is evicted first.
func podOf(name, ref, request, script string) *corev1.Pod {
	grace := int64(1)
	requests := corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse(request)}
	return &corev1.Pod{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}, ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"},
		Spec: corev1.PodSpec{
			NodeName: fakekubelet.NodeName, HostNetwork: true, TerminationGracePeriodSeconds: &grace, RestartPolicy: corev1.RestartPolicyNever,
			Containers: []corev1.Container{{Name: "app", Image: ref, Command: []string{"/bin/sh", "-c", script}, Resources: corev1.ResourceRequirements{Requests: requests}}},
		},
	}
}

// install replaces a program that may be running.
func (n *rollout) install(program, as string) {
	n.t.Helper()
	from, err := os.Open(program)
	if err != nil {
		n.t.Fatal(err)
	}
	defer from.Close() //nolint:errcheck // only read
	to, err := os.OpenFile(as+".new", os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o755)
	if err != nil {
		n.t.Fatal(err)
	}
	_, err = io.Copy(to, from)
	testnode.Must(n.t, err, to.Close(), os.Rename(as+".new", as))
}

// run runs a command of the installed program.
func (n *rollout) run(args ...string) string {
	n.t.Helper()
	out, err := n.Split.Run(n.ctx, args...)
	if err != nil {
		n.t.Fatal(err)
	}
	return out
}

// fill lets a pod with its own image fill the disk of layers, and waits until it was evicted for
// that and has ended.
func (n *rollout) fill(name string) {
	n.t.Helper()
	ref := "example.org/" + name + ":1"
	built, err := image.Busybox(n.ctx, image.Config{Files: map[string]string{"/name": name}})
	if err == nil {
		_, err = n.Registry.Push(n.ctx, ref, built)
	}
	if err == nil {
		_, err = n.api.Create(n.ctx, podOf(name, ref, "0", "echo $(cat /name) fills the disk; "+filling+"; exec sleep 100000"))
	}
	if err != nil {
		n.t.Fatal(err)
	}
	wait.Eventually(n.ctx, n.t, "the eviction of "+name, func() error {
		k := n.known()
		for key := range k.recorded {
			if strings.HasPrefix(key, "event gone default/"+name+" ") && k.recorded["log default/"+name+" "+name+" fills the disk"] {
				return nil
			}
		}
		return fmt.Errorf("recorded are %q", slices.Sorted(maps.Keys(k.recorded)))
	})
	n.run("plan") // it reads all images
}

// known is what the installed program shows about a node.
type known struct {
	// recorded are events, ends of logs, workloads, and snapshots.
	recorded map[string]bool
	// peaks are the peak usages of workloads.
	peaks map[string]uint64
}

func (n *rollout) known() known {
	n.t.Helper()
	k := known{recorded: map[string]bool{}, peaks: map[string]uint64{}}
	var timeline struct {
		Events []struct {
			At             time.Time
			What, Pod, UID string
		}
	}
	n.ask(&timeline, "timeline")
	for _, e := range timeline.Events {
		if e.What == "requested" { // a release shows that as an eviction, also if something else has ended the pod first
			e.What = "evicted"
		}
		if e.What != "started" { // that is of a process that runs now, and no stored record
			k.recorded[fmt.Sprintf("event %s %s %s %s", e.What, e.Pod, e.UID, e.At.UTC().Format(time.RFC3339Nano))] = true
		}
	}
	if _, err := os.Stat(filepath.Join(n.Cleave.Config().StateDir, lastlogs.FileName)); err == nil {
		var logs []struct{ Namespace, Pod, Text string }
		n.ask(&logs, "timeline", "--logs")
		for _, l := range logs {
			for line := range strings.Lines(l.Text) {
				if _, said, ok := strings.Cut(line, "stdout F "); ok {
					k.recorded[fmt.Sprintf("log %s/%s %s", l.Namespace, l.Pod, strings.TrimSpace(said))] = true
				}
			}
		}
	}
	var requests []struct {
		Name      string
		PeakBytes uint64
	}
	n.ask(&requests, "requests")
	for _, r := range requests {
		k.peaks[r.Name] = r.PeakBytes
	}
	ctx := metadata.AppendToOutgoingContext(n.ctx, "containerd-namespace", "k8s.io")
	list, err := snapshotsapi.NewSnapshotsClient(n.Client.Conn()).List(ctx, &snapshotsapi.ListSnapshotsRequest{Snapshotter: "cleave"})
	for err == nil {
		var answer *snapshotsapi.ListSnapshotsResponse
		if answer, err = list.Recv(); err == nil {
			for _, s := range answer.GetInfo() {
				if s.GetKind() == snapshotsapi.Kind_COMMITTED { // those of an evicted pod are deleted, sooner or later
					k.recorded["snapshot "+s.GetName()] = true
				}
			}
		}
	}
	if !errors.Is(err, io.EOF) {
		n.t.Fatal(err)
	}
	return k
}

func (n *rollout) ask(into any, args ...string) {
	n.t.Helper()
	out := n.run(append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(out), into); err != nil {
		n.t.Fatalf("cleave %v: %v\n%s", args, err, out)
	}
}

// keeps fails the test if the installed program does not show the history of the previous one, or
// if a pod did not keep running.
func (n *rollout) keeps(before known) {
	n.t.Helper()
	now := n.known()
	for key := range before.recorded {
		if !now.recorded[key] {
			n.t.Errorf("%s is lost: %q", n.version(), key)
		}
	}
	for workload, peak := range before.peaks {
		if now.peaks[workload] < peak {
			n.t.Errorf("%s knows a peak of %d bytes of %s, which was %d", n.version(), now.peaks[workload], workload, peak)
		}
	}
	// A program that can't read a file starts with an empty one, and warns that something is lost.
	log, err := os.ReadFile(n.Cleave.LogFile())
	if warning := regexp.MustCompile(`"level":"warn".*"msg":"(saved|earlier) [^"]* lost.*`).Find(log); err != nil || warning != nil {
		n.t.Errorf("%s could not read a file: %s %v", n.version(), warning, err)
	}
	if text, err := n.Client.Exec(n.ctx, n.lives, "/bin/cat", "/kept"); err != nil || text != "kept\n" {
		n.t.Errorf("the pod that stays has %q, %v", text, err)
	}
}

// explains fails the test unless the installed program reads the records of the previous ones.
func (n *rollout) explains(before known) {
	n.t.Helper()
	explained := n.run("explain", n.records())
	for key := range before.recorded {
		if evicted, ok := strings.CutPrefix(key, "event evicted "); ok && !strings.Contains(explained, strings.Fields(evicted)[0]) {
			n.t.Errorf("%s does not explain why %s went:\n%s", n.version(), evicted, explained)
		}
	}
	// Another engine may decide differently; it has to read the records, and say that they are from
	// another engine.
	replay, err := exec.CommandContext(n.ctx, n.Cleave.Binary(), "replay", n.records()).CombinedOutput()
	if err != nil && !strings.Contains(string(replay), "are of another engine than") {
		n.t.Errorf("%s replays: %v\n%s", n.version(), err, replay)
	}
}

// refusesRecords fails the test unless the installed program names the format that it can't read.
func (n *rollout) refusesRecords() {
	n.t.Helper()
	out, err := exec.CommandContext(n.ctx, n.Cleave.Binary(), "explain", n.records()).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "format 2") {
		n.t.Errorf("%s explains: %v\n%s", n.version(), err, out)
	}
}

// resume ends a pause, which the previous program has begun.
func (n *rollout) resume() {
	n.t.Helper()
	if s, err := n.Cleave.Status(n.ctx); err != nil || !strings.Contains(s.Reclaim.Paused, "`cleave pause`") {
		n.t.Errorf("%s has forgotten the pause: %v", n.version(), err)
	}
	n.run("resume")
}

// records is the flight recorder's file.
func (n *rollout) records() string {
	return filepath.Join(n.Cleave.Config().StateDir, flight.FileName)
}

// version is the version of the installed program.
func (n *rollout) version() string {
	out, err := exec.CommandContext(n.ctx, n.Cleave.Binary(), "version").CombinedOutput()
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(string(out))
}

// restart replaces the program by stop and start, and checks all stored files meanwhile.
func (n *rollout) restart(program string) {
	n.t.Helper()
	if err := n.Cleave.Stop(n.ctx); err != nil {
		n.t.Fatal(err)
	}
	n.ages()
	n.install(program, n.Cleave.Binary())
	n.restartSnapshotter()
	if err := n.Cleave.Start(n.ctx); err != nil {
		n.t.Fatal(err)
	}
	n.Client.Conn().ResetConnectBackoff()
	n.decides()
}

// restartSnapshotter stops the snapshotter, lets the installed program check its files, and starts
// that program.
func (n *rollout) restartSnapshotter() {
	n.t.Helper()
	if err := n.Split.Stop(n.ctx); err != nil {
		n.t.Fatal(err)
	}
	n.run("snapshotter", "check")
	if err := n.Split.Start(n.ctx); err != nil {
		n.t.Fatal(err)
	}
	if err := n.Split.WaitKnown(n.ctx, n.Runtime.PID()); err != nil {
		n.t.Fatal(err)
	}
}

// ages checks when each image was first seen, according to the saved state: no image may become
// younger.
func (n *rollout) ages() {
	n.t.Helper()
	answer := testnode.Dial(n.t, n.Runtime.Endpoint())
	images, err := answer.Images.ListImages(n.ctx, &runtimeapi.ListImagesRequest{})
	if err != nil {
		n.t.Fatal(err)
	}
	dir := n.t.TempDir()
	content, err := os.ReadFile(filepath.Join(n.Cleave.Config().StateDir, seen.FileName))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, seen.FileName), content, 0o600)
	}
	if err != nil {
		n.t.Fatal(err)
	}
	store, err := seen.Open(dir)
	if err != nil || store.Note() != "" {
		n.t.Fatalf("what is known of images: %v, %s", err, store.Note())
	}
	defer store.Close() //nolint:errcheck // only read
	var list []garbage.Listed
	for _, i := range images.GetImages() {
		list = append(list, garbage.Listed{ID: i.GetId()})
	}
	looked := time.Now()
	now, _ := store.Look(list, nil, looked, looked)
	firstSeen := map[string]time.Time{}
	for key, i := range now {
		if i.FirstSeen.Equal(looked) {
			n.t.Errorf("%s has not written down when it saw image %s", n.version(), key)
		}
		firstSeen[key] = i.FirstSeen
		if before, ok := n.firstSeen[key]; ok && i.FirstSeen.After(before) {
			n.t.Errorf("%s took image %s for new: it was first seen at %s, and that is %s now", n.version(), key, before, i.FirstSeen)
		}
	}
	n.firstSeen = firstSeen
}

// decides waits until cleave uses the kubelet's thresholds.
func (n *rollout) decides() {
	n.t.Helper()
	wait.Eventually(n.ctx, n.t, "cleave decides", func() error {
		s, err := n.Cleave.Status(n.ctx)
		if err == nil && (s.Reclaim == nil || s.Reclaim.LookedAt == nil || s.Reclaim.Problem != "" || s.FiguresSince == nil) {
			err = fmt.Errorf("it says %+v", s.Reclaim)
		}
		return err
	})
}

// handOver replaces the program by `cleave handover` while callers make calls. No call may be lost.
func (n *rollout) handOver(program string) {
	n.t.Helper()
	n.install(program, n.Cleave.Binary())
	n.restartSnapshotter()
	before, err := n.Cleave.Status(n.ctx)
	if err != nil {
		n.t.Fatal(err)
	}
	var running sync.WaitGroup
	var served [callers]atomic.Int64
	var done atomic.Bool
	end := func() { done.Store(true); running.Wait() }
	defer end()
	for i := range callers {
		c := testnode.Dial(n.t, n.Cleave.Endpoint())
		running.Go(func() {
			for !done.Load() {
				for _, call := range []func() error{
					func() error { _, err := c.Runtime.Version(n.ctx, &runtimeapi.VersionRequest{}); return err },
					func() error { _, err := c.Images.ImageFsInfo(n.ctx, &runtimeapi.ImageFsInfoRequest{}); return err },
					func() error {
						_, err := c.Runtime.ListContainerStats(n.ctx, &runtimeapi.ListContainerStatsRequest{})
						return err
					},
				} {
					if err := call(); err != nil {
						n.t.Errorf("a call was lost in the handover to %s: %v", program, err)
						return
					}
				}
				served[i].Add(1)
			}
		})
	}
	goOn := func() {
		var from [callers]int64
		for i := range served {
			from[i] = served[i].Load()
		}
		wait.Eventually(n.ctx, n.t, "every caller has answers", func() error {
			for i := range served {
				if got := served[i].Load() - from[i]; got < answers && !n.t.Failed() {
					return fmt.Errorf("caller %d has %d of %d", i, got, answers)
				}
			}
			return nil
		})
	}
	goOn()
	n.run("handover")
	n.ages()
	goOn()
	end()
	after, err := n.Cleave.Status(n.ctx)
	if err != nil || after.PID == before.PID || after.Version == before.Version {
		n.t.Fatalf("process %d of version %s serves, %v; before it was %d of %s", after.PID, after.Version, err, before.PID, before.Version)
	}
	wait.Eventually(n.ctx, n.t, "the old process ends", func() error {
		if err := syscall.Kill(before.PID, 0); err == nil {
			return fmt.Errorf("process %d is there", before.PID)
		}
		return nil
	})
	n.decides()
}
