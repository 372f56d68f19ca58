package node

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/orphan"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/split"
)

var (
	imagesDevice     = fsstats.Device{Major: 8, Minor: 1}
	containersDevice = fsstats.Device{Major: 8, Minor: 17}
)

// settled is how long a node state takes to show what has just changed.
const settled = 3 * publishGap

func TestFactsAreThereBeforeTheFirstMeasurement(t *testing.T) {
	t.Parallel()
	o := observerOf(t, &fakeNode{})
	o.prime()
	f := o.Facts()
	if f.Images.Mountpoint == "" || f.Containers.Mountpoint == "" || f.Images.Used != nil || f.Containers.Used != nil {
		t.Errorf("facts %+v, want mountpoints and no usage", f)
	}
}

// TestLayersAreMeasuredByNeed: while nothing changes on a filesystem no layer on it is
// walked, and its figures stay valid; when something changes, they are walked.
func TestLayersAreMeasuredByNeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, o := startWithA(t, imageLayer)
		check := func(bytes uint64) {
			t.Helper()
			got := o.Facts().Layers["a"]
			if got.Used == nil || got.Used.Bytes != bytes || got.Used.Inodes != 3 || got.Mountpoint != "/layers" || got.CapacityBytes != 1<<30 {
				t.Fatalf("layer %+v (%+v), want %d bytes", got, got.Used, bytes)
			}
			if age := time.Since(got.Used.At); age > o.pace.Period+time.Second {
				t.Errorf("the figure is from %s ago, want one that held at the last survey", age)
			}
			if got := o.Facts().Images.Used; got == nil || got.Bytes != 1000 {
				t.Errorf("images use %+v, want the committed layer's 1000", got)
			}
			if got := o.Facts().Containers.Used; got == nil || got.Bytes != bytes {
				t.Errorf("containers use %+v, want %d", got, bytes)
			}
		}
		check(5000)
		sleep(100 * time.Second)
		// Time stands still in a bubble: a change that was seen when the first walk
		// began may have happened after it.
		if got := n.walked("/layers/a"); got > 2 {
			t.Errorf("%d walks in 100 s in which nothing moved, want the first and at most one more", got)
		}
		check(5000)
		n.set("/layers/a", 6000)
		n.write()
		sleep(12 * time.Second)
		check(6000)
	})
}

func TestANewContainerIsMeasuredSoonWhenWanted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{layers: []snapshot.Layer{container("a")}}
		o := observerOf(t, n)
		start(t, o)
		n.change(func() { n.layers = append(n.layers, container("b")) })
		for range 100 {
			o.Wanted() // never blocks
		}
		sleep(2 * passGapMin)
		if o.Facts().Layers["b"].Used == nil {
			t.Error("the new container is not measured")
		}
		if n.walked("/layers/a") != 1 {
			t.Errorf("the old container was measured %d times, want 1: its period is not over", n.walked("/layers/a"))
		}
	})
}

// TestSurveysKeepToTheirShare: work makes surveys rare. Waiting for a busy runtime does not, or a new
// pod could fill a disk unseen.
func TestSurveysKeepToTheirShare(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		works       time.Duration
		least, most int
	}{
		{works: 200 * time.Millisecond, least: 2, most: 4}, // one every 20 s
		{least: 5, most: 7}, // one in each period
	} {
		synctest.Test(t, func(t *testing.T) {
			n := &fakeNode{layers: []snapshot.Layer{container("a")}, took: 2 * time.Second}
			o := observerOf(t, n)
			o.pace.MaxCorePercent = 1
			o.surveyor.workloads = func(context.Context) (Workloads, error) {
				for worked := time.Duration(0); worked < c.works; {
					worked += index.CostOf(func() { sha256.Sum256(make([]byte, 1<<16)) })
				}
				return Workloads{}, nil
			}
			start(t, o)
			time.Sleep(time.Minute) //nolint:forbidigo // time is the bubble's
			n.change(func() {
				if n.read < c.least || n.read > c.most {
					t.Errorf("%d surveys in a minute with %+v", n.read, c)
				}
			})
		})
	}
}

// TestAfterAFreezeMeasuringGoesOn: time that a pass spent waiting for a frozen runtime is no
// work to rest from.
func TestAfterAFreezeMeasuringGoesOn(t *testing.T) {
	t.Parallel()
	for _, whileReading := range []bool{false, true} {
		t.Run(fmt.Sprintf("while the store is read %t", whileReading), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n := &fakeNode{layers: []snapshot.Layer{container("a")}}
				o := observerOf(t, n)
				o.pace.MaxCorePercent = config.Default().Measure.MaxCorePercent
				var frozen atomic.Bool
				answer := o.surveyor.mountpoints
				o.surveyor.mountpoints = func(ctx context.Context) ([]string, []string, error) {
					if frozen.Load() && !whileReading {
						time.Sleep(askTimeout) //nolint:forbidigo // time is the bubble's
						return nil, nil, context.DeadlineExceeded
					}
					return answer(ctx)
				}
				start(t, o)
				frozen.Store(true)
				n.mu.Lock()
				if whileReading {
					n.took = time.Minute
				}
				n.mu.Unlock()
				time.Sleep(time.Minute + o.pace.Period) //nolint:forbidigo // time is the bubble's
				frozen.Store(false)
				n.mu.Lock()
				n.took = 0
				n.layers = append(n.layers, container("b"))
				n.mu.Unlock()
				o.Wanted()
				sleep(askTimeout + 3*passGapMin)
				if o.Facts().Layers["b"].Used == nil {
					t.Error("the new container is not measured")
				}
			})
		})
	}
}

func TestLastGoodFiguresStayWhileTheStoreFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, o := startWithA(t)
		n.change(func() { n.fail = errors.New("runtime is down") })
		sleep(30 * time.Second)
		if got := o.Facts().Layers["a"].Used; got == nil || got.Bytes != 5000 {
			t.Errorf("facts %+v, want the last good ones", got)
		}
		if p := o.newest.Load(); p.Problem != "runtime is down" {
			t.Errorf("problem %q", p.Problem)
		}
		n.change(func() { n.fail, n.layers = nil, nil })
		sleep(30 * time.Second)
		if got, ok := o.Facts().Layers["a"]; ok {
			t.Errorf("a container that is gone is still told of: %+v", got)
		}
		if p := o.newest.Load(); p.Problem != "" {
			t.Errorf("problem %q after it was over", p.Problem)
		}
	})
}

// TestARuntimeThatRestartsDuringASurveyIsAskedAgainSoon: "containerd is not running" must not be told for a whole period
// after its return. Other errors are no reason to survey more often.
func TestARuntimeThatRestartsDuringASurveyIsAskedAgainSoon(t *testing.T) {
	t.Parallel()
	for code, wantAgain := range map[codes.Code]bool{codes.Unavailable: true, codes.ResourceExhausted: false} {
		t.Run(code.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o := observerOf(t, &fakeNode{layers: []snapshot.Layer{container("a")}})
				var questions atomic.Int32
				o.surveyor.workloads = func(context.Context) (Workloads, error) {
					if questions.Add(1) == 1 {
						return Workloads{}, fmt.Errorf("ask for pods: %w", status.Error(code, "no answer"))
					}
					return Workloads{}, nil
				}
				start(t, o)
				sleep(2 * passGapMin)
				if problem := o.State().Problem; (problem == "") != wantAgain {
					t.Errorf("problem %q after %d questions", problem, questions.Load())
				}
			})
		})
	}
}

// TestASumWithoutOneFigureIsNoSum: while one layer is not measured the total
// would be too small, so there is none.
func TestASumWithoutOneFigureIsNoSum(t *testing.T) {
	t.Parallel()
	n := &fakeNode{}
	layout, err := n.Resolve(map[fsstats.Role]string{fsstats.NodeFS: "/", fsstats.ImageFS: "/images", fsstats.ContainerFS: "/layers"})
	if err != nil {
		t.Fatal(err)
	}
	for i := range layout.Places {
		layout.Places[i].Filesystem.MeasuredAt = time.Unix(7, 0)
	}
	there, _ := n.FilesystemOf("/layers/x") //nolint:errcheck // never fails
	layer := func(id string, fs *fsstats.Filesystem) surveyed {
		l := surveyed{layerState: layerState{layer: container(id), filesystem: fs}}
		l.key = l.snapshot(false).Key()
		return l
	}
	measured, unmeasured := layer("a", &there), layer("b", nil) // on images' or containers' disk? not known yet
	view := func(figures map[string]*index.Figure) *index.View {
		v := &index.View{}
		for _, id := range []string{"a", "b"} {
			if f, ok := figures[id]; ok {
				v.Owners = append(v.Owners, index.OwnerView{Kind: owners.Container, ID: id, Parts: []index.PartView{{Name: owners.Layer, Figure: f}}})
			}
		}
		return v
	}
	five := &index.Figure{Bytes: 5, Inodes: 1}
	o := observation{survey: &survey{readAt: time.Unix(9, 0), layers: []surveyed{measured}}, layout: layout, view: view(map[string]*index.Figure{"a": five})}
	p := assemble(o)
	if got := p.Facts.Containers.Used; got == nil || got.Bytes != 5 || !got.At.Equal(time.Unix(7, 0)) {
		t.Errorf("one layer: %+v, want 5 bytes at the time of the filesystem's own figures", got)
	}
	for age, reported := range map[time.Duration]bool{time.Second: false, time.Minute: true} {
		o.survey.layers[0].layer.CreatedAt = time.Now().Add(-age)
		if got := assemble(o).Facts.Layers["a"].Used; (got != nil) != reported {
			t.Errorf("a layer that looks empty and is %s old is reported as %+v", age, got)
		}
	}
	o.survey = &survey{readAt: time.Unix(9, 0), layers: []surveyed{measured, unmeasured}}
	o.view = view(map[string]*index.Figure{"a": five, "b": nil})
	p = assemble(o)
	if got := p.Facts.Containers.Used; got != nil {
		t.Errorf("one of two layers measured: %+v, want nothing", got)
	}
	a := p.Accounts[containersDevice]
	if diff := cmp.Diff([]ClassUsage{{Class: ClassContainers, Bytes: 5, Inodes: 1, Unmeasured: 1}}, a.Classes); diff != "" {
		t.Errorf("classes (-want +got):\n%s", diff)
	}
	if a.OwnedBytes != 5 || a.UnattributedBytes != 1<<20-5 || a.Unmeasured != 1 {
		t.Errorf("account %+v, want 5 owned, the rest of 1 MiB not, one not measured", a)
	}
}

// TestFiguresAreNotCurrentWhileAnOldSumStandsIn: the sum of writable layers needs more figures than those of containers.
func TestFiguresAreNotCurrentWhileAnOldSumStandsIn(t *testing.T) {
	t.Parallel()
	for _, class := range []snapshot.Class{snapshot.Sandbox, snapshot.Other} {
		synctest.Test(t, func(t *testing.T) {
			n, o := startWithA(t)
			late := container("late")
			late.Class = class
			n.set("/layers/late", 70)
			n.set("/layers/b", 300)
			n.change(func() {
				n.layers, n.walkFails = append(n.layers, container("b"), late), map[string]error{"/layers/late": errors.New("not yet")}
			})
			o.Wanted()
			sleep(2 * time.Second)
			if s := o.State(); s.Facts.Layers["b"].Used == nil || s.Facts.Containers.Used.Bytes != 5000 || !s.Since.IsZero() {
				t.Errorf("%v without a figure: b has %v, the sum is %v, current since %v; want a figure, the old sum, and no time", class, s.Facts.Layers["b"].Used, s.Facts.Containers.Used, s.Since)
			}
			n.change(func() { n.walkFails = nil })
			sleep(time.Minute)
			if s := o.State(); s.Facts.Containers.Used.Bytes != 5370 || s.Since.IsZero() {
				t.Errorf("%v with a figure: the sum is %v, current since %v; want 5370 bytes and a time", class, s.Facts.Containers.Used, s.Since)
			}
		})
	}
}

// TestAViewTakesNothing: a view of an image must not make the containers' figure
// unknown.
func TestAViewTakesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, o := startWithA(t, snapshot.Layer{Snapshotter: "overlayfs", Key: "look", Class: snapshot.View})
		if got := o.Facts().Containers.Used; got == nil || got.Bytes != 5000 {
			t.Errorf("containers use %+v beside a view, want 5000", got)
		}
	})
}

// TestAPanicWhileMeasuringIsAProblemNotTheEnd: the last good figures stay.
func TestAPanicWhileMeasuringIsAProblemNotTheEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, o := startWithA(t)
		n.change(func() { n.broken = true })
		n.write()
		sleep(30 * time.Second)
		if got := o.Facts().Layers["a"].Used; got == nil || got.Bytes != 5000 {
			t.Errorf("facts %+v, want the last good ones", got)
		}
		if p := o.newest.Load(); !strings.Contains(p.Problem, "report this as a bug") {
			t.Errorf("problem %q, want one that says so", p.Problem)
		}
	})
}

// TestAFilesystemThatDoesNotAnswerIsNoReasonNotToServe: at the start the place of images
// is unknown, later it is known.
func TestAFilesystemThatDoesNotAnswerIsNoReasonNotToServe(t *testing.T) {
	t.Parallel()
	n := &fakeNode{places: map[string]func() (fsstats.Filesystem, error){"/var/lib/containerd": says(fsstats.ErrNoAnswer)}}
	o := observerOf(t, n)
	o.prime()
	p := o.newest.Load()
	if p.Facts == nil || p.Facts.Images.Mountpoint != "" || !p.Facts.Images.Guessed {
		t.Errorf("facts %+v, want none", p.Facts)
	}
	if _, ok := p.Layout.Get(fsstats.NodeFS); !ok {
		t.Error("nodefs answers and is not in the layout")
	}
	if p.Problem == "" {
		t.Error("no problem is told")
	}
	o.pass(t.Context())
	if got := o.newest.Load().Facts.Images.Mountpoint; got != "/images" {
		t.Errorf("images at %q after the runtime has named them, want /images", got)
	}
}

// TestALayerThatCantBeMeasuredIsAProblemUnlessItIsGone.
func TestALayerThatCantBeMeasuredIsAProblemUnlessItIsGone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{layers: []snapshot.Layer{container("a"), container("b")}}
		o := observerOf(t, n)
		n.walkFails = map[string]error{"/layers/a": errors.New("input/output error"), "/layers/b": fs.ErrNotExist}
		start(t, o)
		problem := o.newest.Load().Problem
		if !strings.Contains(problem, "/layers/a") || strings.Contains(problem, "/layers/b") {
			t.Errorf("problem %q, want one of /layers/a alone", problem)
		}
	})
}

func TestProblemsAreToldTheSameWayEachTime(t *testing.T) {
	t.Parallel()
	errs := []error{errors.New("d"), errors.New("b"), errors.New("a"), errors.New("c"), errors.New("a"), errors.New("e")}
	const want = "a; b; c; and 2 more"
	for range 10 {
		errs = append(errs[1:], errs[0])
		if got := summary(errs); got.Error() != want {
			t.Errorf("told %q, want %q", got, want)
		}
	}
	if summary(nil) != nil {
		t.Error("no problem is told as one")
	}
}

// TestAMeasurementThatHangsIsTold: the status says what it waits for until it ends.
// Nothing else waits for it.
func TestAMeasurementThatHangsIsTold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, o := startWithA(t)
		hold := make(chan struct{})
		n.change(func() { n.hold = hold })
		held := time.Now()
		n.write()
		sleep(2 * passSlow)
		if n.walked("/layers/a") != 2 {
			t.Fatalf("%d walks, want a second one that is held", n.walked("/layers/a"))
		}
		asked := time.Now()
		got := o.Facts().Layers["a"].Used
		if !time.Now().Equal(asked) {
			t.Error("the answer took its time")
		}
		if got == nil || got.Bytes != 5000 || got.At.After(held) {
			t.Errorf("facts %+v, want the last good ones of no later than %s", got, held)
		}
		p := o.newest.Load()
		if !strings.Contains(p.Problem, "/layers/a") {
			t.Errorf("problem %q, want one that names /layers/a", p.Problem)
		}
		if age := time.Since(p.MeasuredAt); age > 11*time.Second {
			t.Errorf("the survey is from %s ago: it waits for the measurement", age)
		}
		n.change(func() { n.hold = nil })
		close(hold)
		sleep(settled)
		if p := o.newest.Load(); p.Problem != "" {
			t.Errorf("problem %q after it was over", p.Problem)
		}
	})
}

// TestAStoreThatHangsIsTold: the last good figures stay meanwhile.
func TestAStoreThatHangsIsTold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, o := startWithA(t)
		n.change(func() { n.took = 10 * passSlow })
		sleep(2 * passSlow)
		p := o.newest.Load()
		if !strings.Contains(p.Problem, "the runtime's store") || p.Facts.Layers["a"].Used == nil {
			t.Errorf("problem %q and figures %+v, want one that names the store, and the last good figures", p.Problem, p.Facts.Layers["a"].Used)
		}
		n.change(func() { n.took = 0 })
		sleep(200 * passSlow)
		if p := o.newest.Load(); p.Problem != "" {
			t.Errorf("problem %q after it was over", p.Problem)
		}
	})
}

// TestASplitNodeIsSplitBeforeItsFirstContainer: the kubelet keeps the first layout
// that it sees (LAY-8), so it must not hear of one disk while nothing runs yet.
func TestASplitNodeIsSplitBeforeItsFirstContainer(t *testing.T) {
	t.Parallel()
	n := &fakeNode{layers: []snapshot.Layer{imageLayer}}
	o := splitObserverOf(t, n)
	for _, step := range []func(){o.prime, func() { o.pass(t.Context()) }} {
		step()
		f := o.Facts()
		if f.Images.Mountpoint != "/images" || f.Containers.Mountpoint != "/layers" || f.Images.Device == f.Containers.Device {
			t.Errorf("images on %s (%s), containers on %s (%s), want /images and /layers", f.Images.Mountpoint, f.Images.Device, f.Containers.Mountpoint, f.Containers.Device)
		}
	}
}

// TestAContentStoreThatCantBeFoundIsNotNothing: the images' sum may be incomplete, so
// there is none.
func TestAContentStoreThatCantBeFoundIsNotNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		places := map[string]func() (fsstats.Filesystem, error){}
		n := &fakeNode{layers: []snapshot.Layer{imageLayer}, places: places}
		o := observerOf(t, n)
		places["/images/content"] = says(fsstats.ErrNoAnswer)
		start(t, o)
		if got := o.Facts().Images.Used; got != nil {
			t.Errorf("images use %+v without the content store, want no figure", got)
		}
		if a := o.State().Accounts[imagesDevice]; a.Unmeasured != 0 || !slices.Contains(a.Classes, ClassUsage{Class: ClassContent, Unmeasured: 1}) {
			t.Errorf("the account does not show the content store as unmeasured, or waits for it: %+v", a)
		}
	})
}

// TestLocateGuessesNothing: the place of images comes from the runtime or the
// configuration, the containers' place from their layers.
func TestLocateGuessesNothing(t *testing.T) {
	t.Parallel()
	down := errors.New("the runtime does not answer")
	for _, tc := range []struct {
		name        string
		mountpoints mountpointsFunc
		configure   func(*Observer)
		layers      []snapshot.Layer
		images      string // empty: not known
		containers  string
	}{
		{"the runtime says it", names([]string{"/images"}, nil), func(*Observer) {}, []snapshot.Layer{container("c")}, "/images", "/layers"},
		{"no container yet", names([]string{"/images"}, nil), func(*Observer) {}, nil, "/images", "/images"},
		{"the runtime is down", names(nil, down), func(*Observer) {}, nil, "", ""},
		{"it is down, the configuration says it", names(nil, down), func(o *Observer) { o.surveyor.configured.ImageFS = "/images/here" }, nil, "/images/here", "/images/here"},
		{"it is down, the split snapshotter has roots", names(nil, down), func(o *Observer) { o.surveyor.named, o.surveyor.splitContainers = "/images", "/layers" }, nil, "/images", "/layers"},
		{"it names nothing", names(nil, nil), func(*Observer) {}, nil, "", ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			n := &fakeNode{layers: tc.layers}
			o := observerOf(t, n)
			o.surveyor.mountpoints = tc.mountpoints
			tc.configure(o)
			o.prime()
			o.pass(t.Context())
			layout, err := o.located()
			if tc.images == "" {
				if !errors.Is(err, ErrImagesUnknown) || len(layout.Places) > 0 {
					t.Errorf("%+v, %v, want nothing known", layout, err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			for role, want := range map[fsstats.Role]string{fsstats.ImageFS: tc.images, fsstats.ContainerFS: tc.containers} {
				if p, _ := layout.Get(role); p.Configured != want {
					t.Errorf("%s at %q, want %q", role, p.Configured, want)
				}
			}
			if n.walked("/layers/c") > 0 || n.walked("/images/content") > 0 {
				t.Error("something was measured")
			}
		})
	}
}

// TestSlowPassThatEndsWhileItIsTold: the report of a slow pass must not replace the
// pass's result.
func TestSlowPassThatEndsWhileItIsTold(t *testing.T) {
	t.Parallel()
	o := observerOf(t, &fakeNode{})
	o.prime()
	newer := &survey{ended: time.Now()}
	o.log = zap.New(zapcore.NewCore(zapcore.NewJSONEncoder(zapcore.EncoderConfig{}), zapcore.AddSync(io.Discard), zap.WarnLevel),
		zap.Hooks(func(zapcore.Entry) error { o.surveyed.Store(newer); return nil }))
	o.tellSlow(time.Now())
	if got := o.surveyed.Load(); got != newer {
		t.Errorf("the newest survey is %+v, want that of the pass that has ended", got)
	}
}

// TestLayersOfTheSplitSnapshotterAreAskedForNotWalked: the snapshotter measures its own
// layers; while nothing changes on their filesystem it is not asked again.
func TestLayersOfTheSplitSnapshotterAreAskedForNotWalked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{layers: []snapshot.Layer{container("a")}}
		o := splitObserverOf(t, n)
		start(t, o)
		if got := o.Facts().Layers["a"].Used; got == nil || got.Bytes != 1000 {
			t.Errorf("the layer takes %+v, want the 1000 that its snapshotter says", got)
		}
		sleep(5 * time.Minute)
		n.mu.Lock()
		quiet := n.asked
		n.mu.Unlock()
		if quiet > 5 { // there are 30 surveys
			t.Errorf("asked %d times in 5 min in which nothing moved", quiet)
		}
		n.write()
		sleep(25 * time.Second)
		n.mu.Lock()
		defer n.mu.Unlock()
		if n.asked == quiet {
			t.Error("not asked again after something has moved")
		}
		if n.walks["/layers/a"] > 0 {
			t.Error("the layer was walked")
		}
	})
}

// TestWhoIsOnADiskThatHangsIsNotForgotten: the figures of its owners stay, with their
// age, and all others are updated.
func TestWhoIsOnADiskThatHangsIsNotForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{layers: []snapshot.Layer{container("a")}}
		o := observerOf(t, n)
		n.set("/images/content", 7000)
		start(t, o)
		content := func() (f *index.Figure) {
			owner, _ := o.meter.index.View().Owner(owners.Content, "")
			p, _ := owner.Part(owners.Blobs)
			return p.Figure
		}
		if f := content(); f == nil || f.Bytes != 7000 {
			t.Fatalf("the content store takes %+v, want 7000", f)
		}
		n.change(func() { n.stuck = "/images/content" })
		n.set("/layers/a", 9000)
		n.write()
		sleep(time.Minute)
		if f := content(); f == nil || f.Bytes != 7000 {
			t.Errorf("the content store takes %+v while its disk hangs, want the last 7000", f)
		}
		if got := o.Facts().Layers["a"].Used; got == nil || got.Bytes != 9000 {
			t.Errorf("the layer elsewhere takes %+v, want the new 9000", got)
		}
		if problem := o.newest.Load().Problem; !strings.Contains(problem, fsstats.ErrNoAnswer.Error()) {
			t.Errorf("problem %q, want one that says that a disk does not answer", problem)
		}
	})
}

// TestDeletedFilesOfAProjectCountOnce: the kernel's counter for the layer includes them.
// It does not include those in a volume on the same filesystem, and a layer without a
// project has no counter.
func TestDeletedFilesOfAProjectCountOnce(t *testing.T) {
	t.Parallel()
	there := &fsstats.Filesystem{Device: containersDevice}
	s := &survey{}
	figures := &index.View{}
	for _, c := range []struct{ id, how string }{{"no project", index.Walked}, {"project", split.HowQuota}} {
		l := surveyed{layerState: layerState{layer: container(c.id), filesystem: there}, reported: true}
		l.key = l.snapshot(true).Key()
		s.layers = append(s.layers, l)
		figures.Owners = append(figures.Owners, index.OwnerView{Kind: l.key.Kind, ID: l.key.ID, Parts: []index.PartView{{Name: l.key.Part, Figure: &index.Figure{How: c.how}}}})
	}
	s.layers = append(s.layers, surveyed{layerState: layerState{layer: container("ours"), filesystem: there}})
	at := func(id string, d fsstats.Device) orphan.Place { return orphan.Place{Holder: id, Device: d} }
	r := orphan.Report{
		Sums: map[orphan.Place]orphan.Sum{
			at("project", containersDevice): {Bytes: 15, Files: 3}, at("project", imagesDevice): {Bytes: 7, Files: 1},
			at("no project", containersDevice): {Bytes: 15, Files: 3}, at("ours", containersDevice): {Bytes: 15, Files: 3},
		},
		Overlays: map[orphan.Place]orphan.Sum{
			at("project", containersDevice): {Bytes: 5, Files: 2}, at("no project", containersDevice): {Bytes: 5, Files: 2},
			at("ours", containersDevice): {Bytes: 5, Files: 2},
		},
	}
	want := maps.Clone(r.Sums)
	want[at("project", containersDevice)] = orphan.Sum{Bytes: 10, Files: 1}
	leaveOut(&r, s.counted(figures))
	if diff := cmp.Diff(want, r.Sums); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	all := orphan.Report{Sums: map[orphan.Place]orphan.Sum{at("project", containersDevice): {Bytes: 5, Files: 2}}, Overlays: r.Overlays}
	if leaveOut(&all, s.counted(figures)); len(all.Sums) != 0 {
		t.Errorf("there is %v, want nothing", all.Sums)
	}
}
