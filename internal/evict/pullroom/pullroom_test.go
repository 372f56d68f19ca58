package pullroom

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// disks changes what a node says of its disk.
func disks(change func(control.PullDisk) []control.PullDisk) func(*Parts) {
	return func(p *Parts) {
		read := p.Disks
		p.Disks = func(ctx context.Context) ([]control.PullDisk, error) {
			all, err := read(ctx)
			return change(all[0]), err
		}
	}
}

// slow makes each deletion take some time.
func slow(takes time.Duration) func(*Parts) {
	return func(p *Parts) {
		free := p.Free
		p.Free = func(ctx context.Context, on control.PullDisk, need int64, why string) (int64, int64, error) {
			if !wait.For(ctx, takes, nil) {
				return 0, 0, ctx.Err()
			}
			return free(ctx, on, need, why)
		}
	}
}

func soft(at int64) func(*Parts) {
	return disks(func(d control.PullDisk) []control.PullDisk {
		d.Highest = at * mib
		return []control.PullDisk{d}
	})
}

// held lets less protected pods hold some of the disk.
func held(some int64, err error) func(*Parts) {
	return func(p *Parts) {
		p.Claim = func(context.Context, *runtimeapi.PodSandboxConfig, control.PullDisk) (Claim, error) {
			return Claim{Held: some * mib}, err
		}
	}
}

// left leaves all garbage to the kubelet.
func left(some int64) func(*Parts) {
	return func(p *Parts) {
		p.Reclaimable = func(context.Context, control.PullDisk) (int64, error) { return some * mib, nil }
		p.Free = func(context.Context, control.PullDisk, int64, string) (int64, int64, error) {
			return 0, some * mib, nil
		}
	}
}

// about allows a margin more to be deleted, if anything is.
func about(freed, want int64) bool { return freed >= want-margin/2 && freed <= want+min(want, margin) }

func TestOnePull(t *testing.T) {
	t.Parallel()
	silent := func(p *Parts) {
		p.Layers = func(ctx context.Context, _ *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
	}
	// Each takes at least 190, and 300 by the estimate.
	usual, dense, zeros := image{"app", 100, 300}, image{"app", 100, 200}, image{"app", 100, 9999}
	for _, tc := range []struct {
		name              string
		image             image
		available, unused int64
		noRegistry        bool
		change            func(*Parts)
		want              string
		// freed is deleted for it, and the disk never has less than lowest.
		freed, lowest int64
	}{
		{name: "fits", image: usual, available: 420, unused: 500, want: "pulled", lowest: 120},
		{name: "exactly enough goes", image: usual, available: 200, unused: 500, want: "pulled", freed: 220, lowest: 120},
		{name: "only its download fits", image: usual, available: 250, unused: 39, want: "refused", lowest: 250},
		{name: "unsure, and fits", image: dense, available: 320, unused: 50, want: "pulled", lowest: 120},
		{name: "unsure, and does not fit", image: usual, available: 320, unused: 50, want: "cancelled", freed: 50, lowest: stopped},
		{name: "far above its estimate", image: zeros, available: 900, want: "cancelled", lowest: stopped},
		{name: "no registry, fits", image: usual, available: 420, noRegistry: true, want: "pulled", lowest: 120},
		{name: "no registry, can't fit", image: usual, available: 250, unused: 39, noRegistry: true, want: "cancelled", lowest: 245},
		{name: "no registry, fits once images are deleted", image: usual, available: 250, unused: 500, noRegistry: true, want: "pulled", freed: 170, lowest: stopped},
		{name: "deleting is slow", image: usual, available: 250, unused: 500, noRegistry: true, change: slow(15 * step), want: "pulled", freed: 150, lowest: 55},
		{name: "deleting hangs", image: usual, available: 250, unused: 500, noRegistry: true, change: slow(time.Hour), want: "full"},
		{name: "a soft threshold", image: usual, available: 450, want: "pulled", lowest: 150, change: soft(300)},
		{name: "a soft threshold that is met already", image: zeros, available: 500, want: "cancelled", lowest: stopped, change: soft(600)},
		{name: "fits exactly", image: usual, available: 400, noRegistry: true, want: "pulled", lowest: threshold},
		{name: "just too large", image: usual, available: 395, noRegistry: true, want: "cancelled", lowest: stopped},
		{name: "pods hold the room", image: dense, available: 250, change: held(50, nil), want: "pulled", lowest: 50},
		{name: "pods hold too little", image: dense, available: 250, change: held(39, nil), want: "refused", lowest: 250},
		{name: "pods turn out to hold too little", image: usual, available: 320, change: held(30, nil), want: "cancelled", lowest: 55},
		{name: "pods unknown", image: dense, available: 250, change: held(0, os.ErrClosed), want: "pulled", lowest: 50},
		{name: "the kubelet can delete enough", image: usual, available: 350, change: left(50), want: "pulled", lowest: 50},
		{name: "the kubelet can delete too little", image: usual, available: 350, change: left(30), want: "cancelled", lowest: 55},
		{name: "silent registry", image: usual, available: 420, change: silent, want: "pulled", lowest: 120},
		{name: "critical", image: image{"critical", 100, 300}, available: 250, want: "full"},
		{name: "paused", image: usual, available: 250, change: func(p *Parts) { p.Acts = func() bool { return false } }, want: "full"},
		{name: "a sandbox's image at the threshold", image: image{"pause", 1, 3}, available: 101, want: "pulled", lowest: 98},
		{name: "small, on a disk that others have filled", image: image{"app", 10, 30}, available: 80, want: "pulled", lowest: 50},
		{name: "large, on a disk that others have filled", image: usual, available: 80, want: "refused", lowest: 80},
		{name: "present already", image: image{"app", 0, 0}, available: 1, unused: 500, want: "pulled", lowest: 1},
		{name: "panic", image: usual, available: 420, change: func(p *Parts) { p.Estimator = nil }, want: "pulled", lowest: 120},
		{name: "disks unknown", image: usual, available: 250, want: "full", change: func(p *Parts) {
			p.Disks = func(context.Context) ([]control.PullDisk, error) { return nil, os.ErrClosed }
		}},
		{name: "garbage unknown", image: usual, available: 405, want: "pulled", lowest: 105, change: func(p *Parts) {
			p.Free = func(context.Context, control.PullDisk, int64, string) (int64, int64, error) {
				return 0, 0, os.ErrClosed
			}
			p.Reclaimable = func(context.Context, control.PullDisk) (int64, error) { return 0, os.ErrClosed }
		}},
		{name: "a disk of images without a threshold", image: usual, available: 250, want: "full", change: disks(func(d control.PullDisk) []control.PullDisk {
			d.Guarded, d.Hard, d.Highest = false, 0, 0
			return []control.PullDisk{d}
		})},
		{name: "a disk of pods without a threshold", image: usual, available: 250, want: "full", change: disks(func(d control.PullDisk) []control.PullDisk {
			d.Hard, d.Highest = 0, 0
			return []control.PullDisk{d}
		})},
		{name: "two disks, and space comes late", image: usual, available: 999, unused: 500, want: "pulled", freed: 180 + 1, lowest: 699, change: disks(func(control.PullDisk) []control.PullDisk {
			return []control.PullDisk{
				{Signal: engine.ImageFSAvailable, Layers: true, Available: 20 * mib}, {Signal: engine.NodeFSAvailable, Downloads: true, Available: 100 * mib, Margin: mib},
			}
		})},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				registry := []image{tc.image}
				if tc.noRegistry {
					registry = nil
				}
				n := start(t, tc.available, tc.unused, registry, tc.change)
				got := n.pull(tc.image)
				synctest.Wait()
				if got != tc.want || n.freed != tc.freed && !(tc.noRegistry && about(n.freed, tc.freed)) || n.lowest < tc.lowest {
					t.Errorf("%s; %d were freed, and the disk went down to %d", got, n.freed, n.lowest)
				}
				if got == "cancelled" && n.available != tc.available+n.freed {
					t.Errorf("%d are available afterwards", n.available)
				}
			})
		})
	}
}

func TestRegistryIsNotAskedWithAmpleRoom(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, engine.AmpleBytes/mib+threshold+margin, 0, nil, func(p *Parts) {
			p.Layers = func(context.Context, *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error) {
				t.Error("asked")
				return nil, nil
			}
		})
		n.pull(image{"app", 1, 1})
	})
}

func TestPullsAddUpUntilTheyEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var images []image
		for i := range 30 {
			images = append(images, image{fmt.Sprint("app", i), 100, 1})
		}
		n := start(t, threshold+margin, 1e6, images, nil)
		for round := range 2 { // the pulls write next to nothing, so the second round has room
			var pulls sync.WaitGroup
			for i := range 30 {
				pulls.Go(func() {
					if got := n.pull(images[15*round+i%15]); got != "pulled" {
						t.Error(got)
					}
				})
			}
			if pulls.Wait(); n.freed != 15*300 {
				t.Errorf("freed %d for 15 images", n.freed)
			}
			n.take(-30)
		}
	})
}

// The kubelet's retries of a cancelled pull neither refill the disk nor delete anything.
func TestRetries(t *testing.T) {
	t.Parallel()
	model := image{"model", 100, 400}
	for _, tc := range []struct {
		name string
		// then happens after the first retries.
		then  func(*node)
		want  string
		freed int64
	}{
		{name: "a little more room", then: func(n *node) { n.take(-10) }, want: "cancelled"},
		{name: "just enough room", then: func(n *node) { n.take(-40) }, want: "pulled"},
		{name: "more to delete", then: func(n *node) { n.unused = 500 }, want: "pulled", freed: 55},
		{name: "forgotten", then: func(*node) { <-time.After(control.PullRememberedFor) }, want: "cancelled"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n := start(t, 460, 0, nil, nil)
				got := []string{n.pull(model), n.pull(model), n.pull(model)}
				if diff := cmp.Diff([]string{"cancelled", "refused", "refused"}, got); diff != "" {
					t.Fatal(diff)
				}
				const said = `^\[pull of model for shop/model %s: it needs at least 36\d.0Mi and has room for 3\d\d.0Mi on /disk]$`
				for fate, got := range map[string]any{"cancelled": n.reported, "refused": n.Refusals()} {
					if !regexp.MustCompile(fmt.Sprintf(said, fate)).MatchString(fmt.Sprint(got)) {
						t.Errorf("%s are %v", fate, got)
					}
				}
				tc.then(n)
				if got := n.pull(model); got != tc.want || !about(n.freed, tc.freed) || n.lowest < stopped {
					t.Errorf("%s; %d were freed, and the disk went down to %d", got, n.freed, n.lowest)
				}
				if shown := n.Refusals(); (len(shown) == 0) != (tc.want == "pulled") {
					t.Errorf("shown are %v", shown)
				}
			})
		})
	}
}

// Of six pulls, those end that fit. The others stay out, although a bystander holds a little.
func TestBurst(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name           string
		room, download int64
		apart          time.Duration
		waiting        int
	}{
		{"together", 620, 47, 0, 2},
		{"staggered", 620, 47, 20 * step, 2},
		{"overestimated", 620, 70, 0, 2},
		{"underestimated", 620, 20, 0, 2},
		{"all fit, against their estimates", 840, 70, 0, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n := start(t, threshold+tc.room, 0, nil, held(10, nil))
				var pulls sync.WaitGroup
				for i := range 6 {
					pulls.Go(func() {
						for try := 0; try < 4 && n.pull(image{fmt.Sprint("app", i), tc.download, 140}) != "pulled"; try++ {
							<-time.After(10 * time.Second)
						}
					})
					<-time.After(tc.apart)
				}
				pulls.Wait()
				if want := threshold + tc.room - 140*int64(6-tc.waiting); n.take(0) != want || len(n.Refusals()) != tc.waiting {
					t.Errorf("%d are available, want %d: %s", n.available, want, n.reported)
				}
			})
		})
	}
}

// The kubelet waits while a pull is being stopped, but not for one that goes on.
func TestRelieving(t *testing.T) {
	t.Parallel()
	for some, want := range map[int64]string{0: "cancelled", 500: "pulled"} {
		synctest.Test(t, func(t *testing.T) {
			n, ended := start(t, 320, 1, nil, func(p *Parts) { slow(40 * step)(p); held(some, nil)(p) }), make(chan string)
			go func() { ended <- n.pull(image{"app", 50, 300}) }()
			var got []bool
			for _, steps := range []time.Duration{200, 35, 45} {
				<-time.After(steps * step)
				got = append(got, n.Relieving())
			}
			if end := <-ended; end != want || fmt.Sprint(got) != "[false true false]" {
				t.Errorf("with %d held it is %s, and the kubelet waits: %v", some, end, got)
			}
		})
	}
}

// Beside a pull that takes 40, something else fills the disk.
func TestOnlyTheCauseIsCancelled(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		other func(*node) string
		want  string
		// after is when the small pull begins.
		after time.Duration
	}{
		{name: "a larger pull", after: 360 * step, want: "cancelled", other: func(n *node) string { return n.pull(image{"model", 100, 999}) }},
		{name: "a pod or the host", after: 30 * step, want: "written", other: func(n *node) string {
			for range 45 {
				<-time.After(step)
				n.take(9)
			}
			return "written"
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n, other := start(t, 500, 0, nil, nil), make(chan string)
				go func() { other <- tc.other(n) }()
				<-time.After(tc.after)
				if small, other := n.pull(image{"app:small", 15, 40}), <-other; small != "pulled" || other != tc.want {
					t.Errorf("the small one is %s, the other %s: %s", small, other, n.reported)
				}
			})
		})
	}
}

// A process that has handed over no longer watches pods, and an unknown pod is exempt.
func TestAPullWhosePodIsForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		forgotten := time.Now().Add(10 * step)
		n := start(t, 500, 0, nil, func(p *Parts) {
			p.Exempt = func(*runtimeapi.PodSandboxConfig) bool { return time.Now().After(forgotten) }
		})
		if got := n.pull(image{"model", 10, 999}); got != "cancelled" || n.lowest < stopped {
			t.Errorf("it is %s, and the disk went down to %d", got, n.lowest)
		}
	})
}

func TestAPullThatCannotBeMeasured(t *testing.T) {
	t.Parallel()
	for takes, want := range map[int64]string{350: "pulled", 999: "cancelled"} {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, 500, 0, nil, nil)
			n.manyFiles = true
			if got := n.pull(image{"modules", 10, takes}); got != want || n.lowest < stopped {
				t.Errorf("a pull of %d is %s, and the disk went down to %d", takes, got, n.lowest)
			}
		})
	}
}

// Two tags of a repository begin together, and the first gets its lease after the second has begun. The
// small one is never taken for the large one.
func TestTwoTags(t *testing.T) {
	t.Parallel()
	large, small := image{"app:large", 100, 450}, image{"app:small", 15, 40}
	for name, tc := range map[string]struct {
		registry []image
		want     string
	}{
		"their layers are known":   {registry: []image{large, small}, want: "cancelled"},
		"nothing tells them apart": {want: "pulled"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n, other := start(t, 500, 0, tc.registry, nil), make(chan string)
				n.leaseAfter = map[string]time.Duration{large.name: 30 * step, small.name: 20 * step}
				go func() { other <- n.pull(large) }()
				<-time.After(20 * step)
				if small, large := n.pull(small), <-other; small != "pulled" || large != tc.want {
					t.Errorf("the small one is %s, the large one %s: %s", small, large, n.reported)
				}
			})
		})
	}
}

// The controller deletes nothing early for a pull that has its room.
func TestFits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		app := image{"app", 100, 300}
		n, pulled := start(t, 420, 0, []image{app}, nil), make(chan string)
		go func() { pulled <- n.pull(app) }()
		<-time.After(100 * step)
		if !n.Fits(t.Context(), engine.ImageFSAvailable) || n.Fits(t.Context(), engine.NodeFSAvailable) {
			t.Error("it fits on imagefs, and is not on nodefs")
		}
		if <-pulled; !n.Fits(t.Context(), engine.ImageFSAvailable) {
			t.Error("its writes are still in the forecast")
		}
		if <-time.After(fitsAfter); n.Fits(t.Context(), engine.ImageFSAvailable) {
			t.Error("it has ended")
		}
	})
}

func TestRepositoryOf(t *testing.T) {
	t.Parallel()
	for image, want := range map[string]string{
		"busybox": "docker.io/library/busybox", "example.org:5000/ml/model:1": "example.org/ml/model", "[::1]:5000/a": "::1/a", "Not A Name": "",
	} {
		if got := repositoryOf(image); got != want {
			t.Errorf("%s: %q, want %q", image, got, want)
		}
	}
}
