package reclaim_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/reclaimtest"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// oneDisk is a node whose only disk is that of an in-memory runtime. It is also that runtime's store.
type oneDisk struct {
	reclaim.Node
	runtime  *reclaimtest.Runtime
	settings *kubelet.Settings
	// socket is cleave's.
	socket string
	// logsApart says that logs are on another disk.
	logsApart bool
	storeErr  error
	// lineBytes is what has to be available for the disk not to be short; imported are the images that
	// came from no registry.
	lineBytes int64
	imported  map[string]bool
	// pulledAt is when all images were pulled.
	pulledAt time.Time
	// imagesApart says that the disk is not imagefs. figures replace those of some layers; nil is unknown.
	imagesApart bool
	figures     map[string]*inventory.Figure
}

func (n *oneDisk) Lacks(engine.Signal) int64 {
	available, _ := n.runtime.AvailableBytes(context.Background()) //nolint:errcheck // it is in memory
	return n.lineBytes - available
}

func (n *oneDisk) Settings() *kubelet.Settings { return n.settings }
func (*oneDisk) Forget(context.Context)        {}

func (n *oneDisk) Has(_ engine.Signal, r fsstats.Role) bool {
	return (r != fsstats.Logs || !n.logsApart) && (r != fsstats.ImageFS || !n.imagesApart)
}

func (n *oneDisk) Proxied(s kubelet.Settings) bool {
	return kubelet.Reader{}.Uses(s, []string{n.socket})
}

func (n *oneDisk) Filesystem(engine.Signal) (fsstats.Filesystem, error) {
	available, err := n.runtime.AvailableBytes(context.Background())
	return fsstats.Filesystem{AvailableBytes: uint64(max(available, 0))}, err
}

// Picture has each image as a manifest that refers to a blob for each layer.
func (n *oneDisk) Picture(context.Context, time.Duration, func(*inventory.Picture) bool) (*inventory.Picture, error) {
	c, space, sizes := &inventory.Contents{Documents: map[string]inventory.Document{}}, inventory.Namespace{Name: "k8s.io"}, blobSizes{}
	pulled := map[string]string{inventory.LabelSource + "registry.example": "a"}
	for id, layers := range n.runtime.Inventory().Layers {
		manifest := inventory.Blob{Digest: "manifest-" + id, Labels: map[string]string{inventory.LabelSource + "registry.example": "a", "containerd.io/gc.ref.content.config": id}}
		for _, l := range layers {
			manifest.Labels["containerd.io/gc.ref.content.l."+l.ID] = l.ID
			if sizes[l.ID] == 0 {
				space.Blobs, sizes[l.ID] = append(space.Blobs, inventory.Blob{Digest: l.ID, Labels: pulled}), l.Bytes
			}
		}
		if n.imported[id] {
			delete(manifest.Labels, inventory.LabelSource+"registry.example")
		}
		c.Documents[manifest.Digest], c.Documents[id] = inventory.Document{Config: id}, inventory.Document{}
		space.Blobs = append(space.Blobs, manifest, inventory.Blob{Digest: id, Labels: pulled})
		space.Images = append(space.Images, inventory.Record{Name: "registry.example/a@" + manifest.Digest, Target: manifest.Digest, CreatedAt: n.pulledAt})
	}
	c.Namespaces = []inventory.Namespace{space}
	return inventory.Build(c, replaced{sizes, n.figures}), n.storeErr
}

// replaced has other figures for some blobs.
type replaced struct {
	blobSizes
	figures map[string]*inventory.Figure
}

func (r replaced) Blob(b *inventory.Blob) (inventory.Figure, bool) {
	f, ok := r.figures[b.Digest]
	switch {
	case !ok:
		return r.blobSizes.Blob(b)
	case f == nil:
		return inventory.Figure{}, false
	}
	return *f, true
}

// blobSizes are the figures of blobs, by digest.
type blobSizes map[string]int64

func (s blobSizes) Blob(b *inventory.Blob) (inventory.Figure, bool) {
	return inventory.Figure{Filesystem: fsstats.Device{}.String(), Bytes: s[b.Digest]}, true
}

func (blobSizes) Snapshot(string, *inventory.Snapshot) (_ inventory.Figure, _ bool) { return }
func (blobSizes) Ingest(*inventory.Ingest) (_ inventory.Figure, _ bool)             { return }

func reclaimer(t *testing.T) (*reclaim.Reclaimer, *oneDisk) {
	t.Helper()
	w, runtime := fake(t)
	n := &oneDisk{runtime: runtime, settings: &kubelet.Settings{PID: os.Getpid()}, socket: t.TempDir()} // any file will do
	n.settings.RuntimeEndpoint.Value = n.socket
	return &reclaim.Reclaimer{Node: n, Store: n, Namespace: "k8s.io", Images: w.Images, Containers: w.Containers}, n
}

func everything(kind engine.Reclaim) control.Target {
	return control.Target{Kind: kind, Signal: engine.NodeFSAvailable, NeedBytes: garbage.Everything, Urgency: control.Pressure}
}

// A preview lists the imported image that a shortage would cost, last. Without a shortage it is neither planned nor deleted.
func TestPreviewAssumesAShortage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, n := reclaimer(t)
		imported := n.runtime.Pull("imported:1", layer("imported", gib))
		n.runtime.NotPullable(imported)
		n.imported = map[string]bool{imported: true}
		n.runtime.Pull("app:1", layer("app", gib))
		target := everything(engine.RemainingImages)
		if step, err := r.Plan(t.Context(), target); err != nil || step.Images.Kept[imported] == "" {
			t.Fatalf("the plan does not keep it: %+v, %v", step.Items, err)
		}
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		step, err := r.Preview(t.Context(), target)
		if err != nil || len(step.Items) != 2 || step.Items[1].ID != imported {
			t.Fatalf("the preview has %+v, %v; want both images, %s last", step.Items, err, imported)
		}
		if step.Items[0].Note != "" || step.Items[1].Note != "it can't be pulled again" {
			t.Errorf("want a warning about the last image only: %+v", step.Items)
		}
		if step, err = r.Run(t.Context(), target, step); n.runtime.Inventory().Layers[imported] == nil {
			t.Errorf("it was deleted without a shortage: %+v, %v", step.Items, err)
		}
	})
}

// Logs on a separate disk are no help to another one.
func TestLogsGoForTheirOwnDiskOnly(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	app := filepath.Join(dir, "shop_web_"+uidB, "app")
	err := os.MkdirAll(app, 0o755)
	for _, name := range []string{"0.log", "0.log.20260101-000000", "0.log.20260102-000000"} {
		err = errors.Join(err, os.WriteFile(filepath.Join(app, name), []byte("a line\n"), 0o600))
	}
	before := time.Now().Add(-time.Hour)
	if err := errors.Join(err, os.Chtimes(filepath.Join(app, "0.log.20260101-000000"), before, before)); err != nil {
		t.Fatal(err)
	}
	for apart, want := range map[bool]int{false: 1, true: 0} {
		r, n := reclaimer(t)
		r.Logs, n.logsApart = &reclaim.Logs{Runtime: n.runtime.Containers, Pods: &reclaimtest.Fates{}, Dir: func() string { return dir }}, apart
		if step, err := r.Plan(t.Context(), everything(engine.OldLogs)); err != nil || len(step.Items) != want || step.Kind != engine.OldLogs {
			t.Errorf("logs on another disk: %t: %+v, %v; want %d items", apart, step.Items, err, want)
		}
	}
}

// CTD-82: an image that the kubelet is removing is no longer listed, but its space is still to come.
func TestEvictionsWaitWhileOthersRemoveImages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, n := reclaimer(t)
		locks := imagelock.New()
		locks.Restore(nil, true)
		r.Images.Lock = locks
		target := everything(engine.UnusedImages)
		expect := func(when string, err error, waits bool) {
			t.Helper()
			if errors.Is(err, control.ErrUnknown) != waits || errors.Is(err, control.ErrOthersRemove) != waits {
				t.Errorf("%s: the error is %v; should evictions wait: %t", when, err, waits)
			}
		}
		n.runtime.Pull("app:1", layer("app", gib))
		beginRemoval := func() (ended func()) {
			ended, err := locks.Holds()[runtimeapi.ImageService_RemoveImage_FullMethodName](t.Context(), nil)
			if err != nil {
				t.Fatal(err)
			}
			return ended
		}
		ended := beginRemoval()
		step, err := r.Plan(t.Context(), target)
		if err != nil || len(step.Items) != 1 {
			t.Fatalf("the plan has %+v, %v; want the unused image", step.Items, err)
		}
		if _, err := n.runtime.Images.RemoveImage(t.Context(), &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: step.Items[0].ID}}); err != nil {
			t.Fatal(err)
		}
		_, err = r.Run(t.Context(), target, step)
		expect("the kubelet was first to remove the image", err, true)

		<-time.After(time.Minute)
		_, err = r.Plan(t.Context(), target)
		expect("its call has not returned", err, true)
		_, err = r.Plan(t.Context(), control.Target{Kind: engine.UnusedImages})
		expect("in a routine collection", err, false)

		ended()
		_, err = r.Plan(t.Context(), target)
		expect("its next call may follow", err, true)
		<-time.After(time.Second)
		_, err = r.Plan(t.Context(), target)
		expect("it has finished", err, false)

		beginRemoval()
		<-time.After(2 * time.Minute)
		_, err = r.Plan(t.Context(), target)
		expect("a call hangs", err, false)
	})
}

func TestWithoutSettingsNothingIsPlanned(t *testing.T) {
	t.Parallel()
	r, n := reclaimer(t)
	n.settings = nil
	for _, target := range []control.Target{
		everything(engine.DeadContainers), everything(engine.UnusedImages), {Kind: engine.DeadContainers}, {Kind: engine.UnusedImages, ByAge: new(time.Now())},
	} {
		if step, err := r.Plan(t.Context(), target); !errors.Is(err, control.ErrUnknown) || !strings.Contains(err.Error(), "kubelet settings unknown") {
			t.Errorf("%+v: %+v, %v", target, step, err)
		}
	}
}

// KSS-22: only a kubelet's calls show which images it is about to use. Where only the kubelet may delete
// images, the plan says what that would free.
func TestKSS22_NoImageGoesIfTheKubeletAsksPastCleave(t *testing.T) {
	t.Parallel()
	const past = "does not use cleave for images"
	away := errors.New("containerd is away")
	ours, other := t.TempDir(), t.TempDir()
	for _, tc := range []struct {
		name, runtime, images string
		used                  bool
		storeErr              error
		items                 int
		problem               string
	}{
		{"through cleave", ours, "", false, nil, 1, ""},
		{"through cleave, images unknown", ours, ours, false, away, 0, away.Error()},
		{"past cleave", other, "", false, nil, 0, past},
		{"past cleave for images", ours, other, false, nil, 0, past},
		{"past cleave, images unknown", "", "", false, away, 0, away.Error()},
		{"past cleave, no unused image", other, "", true, nil, 0, ""},
	} {
		r, n := reclaimer(t)
		n.socket, n.storeErr, n.settings.RuntimeEndpoint.Value, n.settings.ImageEndpoint.Value = ours, tc.storeErr, tc.runtime, tc.images
		if id := n.runtime.Pull("app:1", layer("app", gib)); tc.used {
			n.runtime.RunContainer("u1", "app", id)
		}
		step, err := r.Plan(t.Context(), everything(engine.UnusedImages))
		if len(step.Items) != tc.items || (err == nil) != (tc.problem == "") || err != nil && (!errors.Is(err, control.ErrUnknown) || !strings.Contains(err.Error(), tc.problem)) {
			t.Errorf("%s: %+v, %v", tc.name, step.Items, err)
		}
		if left, _ := errors.AsType[control.LeftToKubeletError](err); (left.Frees == gib) != (tc.problem == past) {
			t.Errorf("%s: the kubelet is to free %d bytes", tc.name, left.Frees)
		}
	}
}

// In mode observe the kubelet calls the runtime directly. The plan has its unused images, but can't be carried out.
func TestADryRunPlansImagesPastCleave(t *testing.T) {
	t.Parallel()
	for _, urgency := range []control.Urgency{control.Routine, control.Pressure} {
		r, n := reclaimer(t)
		r.PlanOnly, n.settings.RuntimeEndpoint.Value = true, t.TempDir()
		n.runtime.RunContainer("u1", "app", n.runtime.Pull("app:2", layer("new", gib)))
		unused := n.runtime.Pull("app:1", layer("old", gib))
		target := everything(engine.UnusedImages)
		target.Urgency = urgency
		step, err := r.Plan(t.Context(), target)
		if err != nil || len(step.Items) != 1 || step.Items[0].ID != unused {
			t.Fatalf("the plan has %+v, %v; want the unused image", step.Items, err)
		}
		if step, err := r.Run(t.Context(), target, step); err == nil || len(n.runtime.Inventory().Layers) != 2 {
			t.Errorf("the plan was carried out: %+v, %v", step.Items, err)
		}
		r.PlanOnly = false
		if step, err := r.Plan(t.Context(), target); !errors.Is(err, control.ErrUnknown) || len(step.Items) > 0 {
			t.Errorf("after the dry run, with its memory of images, the plan has %+v, %v", step.Items, err)
		}
	}
}

// The kubelet has known the images for longer than a cleave that has just started, and a layer in use frees nothing.
func TestImagesAreLeftToTheKubeletAfterAStart(t *testing.T) {
	t.Parallel()
	r, n := reclaimer(t)
	r.Images.Lock, n.settings.ImageMinimumGCAge.Value = imagelock.New(), time.Hour
	n.runtime.RunContainer("u1", "app", n.runtime.Pull("app:2", layer("base", 3*gib), layer("new", gib)))
	n.runtime.Pull("app:1", layer("base", 3*gib), layer("old", gib))
	_, err := r.Plan(t.Context(), everything(engine.UnusedImages))
	if left, _ := errors.AsType[control.LeftToKubeletError](err); left.Frees != gib || !errors.Is(err, control.ErrTooEarly) {
		t.Errorf("the kubelet is to free %d bytes, because %v", left.Frees, err)
	}
}

// IGC-4, IGC-5: an image that the kubelet may still take for new is no room for a pull, but goes on sparing pods.
func TestWhatTheKubeletIsSureToFree(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name            string
		pulled, started time.Duration // how long ago; 0 for unknown
		sure            int64
	}{
		{"old enough only since its pull", 125 * time.Second, time.Hour, 0},
		{"perhaps seen too late", 429 * time.Second, time.Hour, 0},
		{"seen in time", 430 * time.Second, time.Hour, gib},
		{"the kubelet has just restarted", time.Hour, time.Minute, 0},
		{"it may have started slowly", time.Hour, 179 * time.Second, 0},
		{"pulled just before its start", 181 * time.Second, 180 * time.Second, gib},
		{"pulled just after its start", 179 * time.Second, 180 * time.Second, 0},
		{"pull unknown", 0, time.Hour, 0},
		{"start unknown", time.Hour, 0, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, n := reclaimer(t)
				r.Images.Lock, n.settings.ImageMinimumGCAge.Value = imagelock.New(), 2*time.Minute
				if tc.pulled > 0 {
					n.pulledAt = time.Now().Add(-tc.pulled)
				}
				if tc.started > 0 {
					n.settings.Started = time.Now().Add(-tc.started)
				}
				n.runtime.RunContainer("u1", "app", n.runtime.Pull("app:2", layer("new", gib)))
				n.runtime.Pull("app:1", layer("old", gib))
				_, err := r.Plan(t.Context(), everything(engine.UnusedImages))
				if got, _ := errors.AsType[control.LeftToKubeletError](err); got.Sure != tc.sure || got.Frees != gib {
					t.Errorf("the kubelet frees %d to %d bytes, want %d to %d: %v", got.Sure, got.Frees, tc.sure, gib, err)
				}
			})
		})
	}
}

// aging is a node whose images are deleted after maxAge without use. plan plans that after a time.
func aging(t *testing.T, maxAge time.Duration) (_ *reclaim.Reclaimer, _ *reclaimtest.Runtime, _ control.Target, plan func(after time.Duration) record.Step) {
	t.Helper()
	r, n := reclaimer(t)
	n.settings.ImageMinimumGCAge.Value, n.settings.ImageMaximumGCAge.Value = 2*time.Minute, maxAge
	target := control.RoutineTargets(reclaim.ImagePolicy(*n.settings), nil, time.Now())[0][0]
	return r, n.runtime, target, func(after time.Duration) record.Step {
		t.Helper()
		time.Sleep(after) //nolint:forbidigo // in synctest
		step, err := r.Plan(t.Context(), target)
		if err != nil {
			t.Fatal(err)
		}
		return step
	}
}

// IGC-12: images that were unused for the kubelet's maximum age are deleted, and no others; none is
// deleted before it was watched for that long.
func TestIGC12_ImagesGoByAge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, runtime, target, plan := aging(t, 24*time.Hour)
		old := runtime.Pull("old:1", layer("base", 10<<20), layer("old", 5<<20))
		runtime.RunContainer("u1", "app", runtime.Pull("used:1", layer("base", 10<<20), layer("used", 1<<20)))
		runtime.Pin(runtime.Pull("pinned:1", layer("pinned", 1<<20)))
		briefly := runtime.RunContainer("u1", "job", runtime.Pull("lately:1", layer("lately", 1<<20)))
		if step := plan(0); len(step.Items) > 0 {
			t.Fatalf("at the beginning %+v go", step.Items)
		}
		plan(12 * time.Hour)
		runtime.Exit(briefly)
		if err := reclaimtest.Remove(t.Context(), runtime, briefly); err != nil {
			t.Fatal(err)
		}
		if step := plan(11 * time.Hour); len(step.Items) > 0 {
			t.Fatalf("after 23 h %+v go", step.Items)
		}
		step := plan(2 * time.Hour)
		if len(step.Items) != 1 || step.Items[0].ID != old || step.Items[0].Rule != "IGC-12" || *step.Items[0].ExpectedBytes != 5<<20 {
			t.Fatalf("after 25 h %+v go, want only %s, and what it alone has", step.Items, old)
		}
		step, err := r.Run(t.Context(), target, step)
		if err != nil || step.Items[0].ActualBytes == nil || *step.Items[0].ActualBytes != 5<<20 {
			t.Fatalf("%+v, %v", step.Items, err)
		}
		if differences, err := record.Replay(record.Record{Format: record.Format, Steps: []record.Step{step}, Collection: &record.Collection{Name: string(step.Kind)}}); err != nil || len(differences) > 0 {
			t.Errorf("made again: %v, %v", differences, err)
		}
		if step := plan(2 * time.Minute); len(step.Items) > 0 {
			t.Errorf("a second time %+v go", step.Items)
		}
	})
}

// 0 is the kubelet's default: for ever.
func TestIGC12_WithoutAMaximumAgeNoneGoes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, runtime, _, plan := aging(t, 0)
		runtime.Pull("old:1", layer("old", 5<<20))
		for range 3 {
			if step := plan(1000 * time.Hour); len(step.Items) > 0 {
				t.Errorf("%+v go", step.Items)
			}
		}
	})
}

// An image that no registry has goes after all others, and only while the disk is still short.
func TestImportedImagesGoLast(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name       string
		urgency    control.Urgency
		lacksBytes int64
		want       int
	}{
		{"routine collection", control.Routine, 10 * gib, 1},
		{"the disk is not short", control.Pressure, -1, 1},
		{"the other image is enough", control.Pressure, gib / 2, 1},
		{"one of them is needed", control.Forecast, 3 * gib / 2, 2},
		{"all are needed", control.Pressure, 10 * gib, 3},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			r, n := reclaimer(t)
			n.imported = map[string]bool{}
			for _, name := range []string{"built", "imported"} {
				id := n.runtime.Pull(name, layer(name, gib))
				n.runtime.NotPullable(id)
				n.imported[id] = true
			}
			pulled := n.runtime.Pull("pulled", layer("pulled", gib))
			n.lineBytes = tc.lacksBytes - n.Lacks("")
			target := everything(engine.RemainingImages)
			target.Urgency = tc.urgency
			step, err := r.Plan(t.Context(), target)
			if err == nil {
				step, err = r.Run(t.Context(), target, step)
			}
			if err != nil || step.Deleted() != tc.want || step.Items[0].ID != pulled {
				t.Errorf("%+v, %v; want %d deleted, first %s", step.Items, err, tc.want, pulled)
			}
		})
	}
}
