package top

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

var update = flag.Bool("update", false, "write testdata anew")

var now = time.Unix(1_800_000_000, 0)

func threshold(signal engine.Signal, value string, grace time.Duration) engine.Threshold {
	t := engine.Threshold{Signal: signal, Grace: grace}
	if share, ok := strings.CutSuffix(value, "%"); ok {
		var percent float32
		if _, err := fmt.Sscan(share, &percent); err != nil {
			panic(err)
		}
		t.Value.Share = percent / 100
		return t
	}
	q, err := engine.ParseQuantity(value)
	if err != nil {
		panic(err)
	}
	t.Value.Quantity = &q
	return t
}

// shortNode is a node with images on a disk that is running short, writable layers on one that is short,
// and a pod's name with control characters.
func shortNode() (Node, view.Plan) {
	root := fsstats.Filesystem{
		Device: fsstats.Device{Major: 8, Minor: 1}, Type: "ext4", Mountpoint: "/",
		CapacityBytes: 64 << 30, UsedBytes: 22 << 30, FreeBytes: 42 << 30, AvailableBytes: 39 << 30, InodesTotal: new(uint64(4 << 20)), InodesFree: new(uint64(100_000)),
	}
	images := fsstats.Filesystem{
		Device: fsstats.Device{Minor: 42}, Type: "btrfs", Mountpoint: "/images",
		CapacityBytes: 100 << 30, UsedBytes: 80 << 30, FreeBytes: 20 << 30, AvailableBytes: 20 << 30,
	}
	layers := fsstats.Filesystem{
		Device: fsstats.Device{Major: 8, Minor: 17}, Type: "xfs", Mountpoint: "/var/lib/containers",
		CapacityBytes: 50 << 30, UsedBytes: 47 << 30, FreeBytes: 3 << 30, AvailableBytes: 3 << 30, InodesTotal: new(uint64(1000)), InodesFree: new(uint64(990)),
	}
	imagesSoft, imagesHard := threshold(engine.ImageFSAvailable, "25%", 90*time.Second), threshold(engine.ImageFSAvailable, "15%", 0)
	layersHard, inodesHard := threshold(engine.ContainerFSAvailable, "5Gi", 0), threshold(engine.NodeFSInodesFree, "5%", 0)
	s := view.Status{
		Version: "1.2.3", Mode: "cri", Layout: fsstats.LayoutSeparate, MeasuredAt: new(now.Add(-time.Second)), Problem: "measure /var/lib/kubelet: permission denied",
		Filesystems: []view.FilesystemStatus{
			{Disk: node.Disk{Filesystem: root, Roles: []fsstats.Role{fsstats.NodeFS, fsstats.Logs}, Account: node.Account{UnattributedBytes: 12 << 30, Known: []node.KnownUsage{{Path: "/var/log/pods/lost", Bytes: 2 << 30}}}}},
			{Disk: node.Disk{Filesystem: images, Roles: []fsstats.Role{fsstats.ImageFS, fsstats.Content}, Account: node.Account{UnattributedBytes: -4096}}},
			{Disk: node.Disk{Filesystem: layers, Roles: []fsstats.Role{fsstats.ContainerFS}}},
		},
		Stuck:   []view.StuckRole{{Role: fsstats.ContainerFS, Since: now.Add(-7 * time.Second), Reason: "it does not answer"}},
		Kubelet: &view.KubeletStatus{PID: 1, Thresholds: view.ThresholdsOf(threshold("memory.available", "100Mi", 0), inodesHard, layersHard, imagesHard, imagesSoft)},
		Reclaim: &view.ReclaimStatus{
			LookedAt: new(now.Add(-time.Second)), Outcome: engine.Pressure, Threshold: layersHard.String(),
			Disks:   []assessment.Decision{{Signal: engine.ImageFSAvailable, PerSecond: (5 << 30) / 720}},
			Leaving: []string{"u9"},
			Next: []view.NextPods{
				{Signal: engine.NodeFSInodesFree, Threshold: inodesHard.String(), Met: true, Count: 7, Pods: []view.NextPod{
					{Namespace: "shop", Name: "small\x1b[2J", UID: "u2", Used: new(int64(4711)), Why: "It uses 4711 inodes."}, {Namespace: "shop", Name: "new", UID: "u3", Why: "There are no figures of it."},
				}},
				{Signal: engine.ImageFSAvailable, Threshold: imagesHard.String(), NoVictim: "none of them has anything there"},
				{Signal: engine.ContainerFSAvailable, Threshold: layersHard.String(), Met: true, Count: 1, Pods: []view.NextPod{{Namespace: "shop", Name: "web-7d4b9", UID: "u1", Used: new(int64(30 << 30)), Why: "It uses 30.0Gi."}}},
			},
		},
	}
	web, small, none := &node.Owner{Namespace: "shop", Name: "web-7d4b9", UID: "u1"}, &node.Owner{Namespace: "shop", Name: "small\x1b[2J", UID: "u2"}, &node.Owner{}
	entry := func(owner *node.Owner, kind index.Kind, id string, on fsstats.Filesystem, f *index.Figure) node.Entry {
		return node.Entry{Key: index.Key{Kind: kind, ID: id}, Owner: owner, Device: on.Device, Part: &index.PartView{Figure: f}}
	}
	state := &node.State{Pods: []node.PodUsage{{UID: "u1"}, {UID: "u2"}}, Accounts: map[fsstats.Device]node.Account{}, Ledger: node.Ledger{
		entry(web, "container", "c1", layers, &index.Figure{Bytes: 30 << 30}), entry(web, "pod", "u1", root, &index.Figure{Bytes: 3 << 30}),
		entry(small, "pod", "u2", root, &index.Figure{Bytes: 5 << 20}), entry(small, "pod", "u2", root, nil),
		entry(none, "pod", "gone-1", root, &index.Figure{Bytes: 1 << 30}),
		entry(none, "image layer", "cleave/7 größe-日本", images, &index.Figure{Bytes: 9 << 30}),
		entry(none, "content store", "", images, &index.Figure{Bytes: 40 << 30}), entry(none, "content store", "", images, nil),
		entry(none, "folder of nobody", "/var/log/pods/lost", root, &index.Figure{Bytes: 2 << 30}),
		entry(none, "kubelet", "", root, nil), // not measured yet
	}}
	for _, f := range s.Filesystems {
		state.Accounts[f.Device] = f.Account
	}
	image := func(id string, bytes int64) record.Item {
		return record.Item{ID: id, Rule: "IGC-17", ExpectedBytes: &bytes}
	}
	plan := view.Plan{
		{Signal: engine.NodeFSAvailable, Steps: []record.Step{{Kind: engine.OldLogs, Items: []record.Item{{ID: "/var/log/pods/a/0.log.gz", Rule: "rotated"}}}}},
		{Signal: engine.ImageFSAvailable, Steps: []record.Step{
			{Kind: engine.DeadContainers, Items: []record.Item{image("0123456789abcdef", 1<<20)}},
			{Kind: engine.UnusedImages, Items: []record.Item{image("registry.example/shop/web@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa", 3<<30), image("registry.example/b:1", 1<<30)}},
		}},
		{Signal: engine.ContainerFSAvailable, Steps: []record.Step{{Kind: engine.DeadContainers, Items: []record.Item{image("0123456789abcdef", 1<<20)}}}, Problem: "images: the store is not read yet"},
	}
	s.AssessOlder(now)
	s.Short = nil // the pictures are without the verdict
	return NodeOf(s, state), plan
}

// compare compares text with a file of testdata.
func compare(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got), -update writes it anew:\n%s", path, diff)
	}
}

// TestPictures: the output for one node, on two sizes of terminals, with colours, and without a
// terminal.
func TestPictures(t *testing.T) {
	t.Parallel()
	n, plan := shortNode()
	view := New(n, plan, now)
	for _, tc := range []struct {
		name          string
		width, height int
		colour        bool
	}{
		{"80x24.txt", 80, 24, false}, {"80x24-colour.txt", 80, 24, true}, {"200x50.txt", 200, 50, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			compare(t, tc.name, strings.Join(view.Screen(tc.width, tc.height, tc.colour), "\n")+"\n")
		})
	}
	t.Run("page.txt", func(t *testing.T) {
		t.Parallel()
		var out strings.Builder
		if err := view.WriteText(&out, now); err != nil {
			t.Fatal(err)
		}
		compare(t, "page.txt", out.String())
	})
	t.Run("view.json", func(t *testing.T) {
		t.Parallel()
		var out bytes.Buffer
		if err := termtext.JSON(&out, view); err != nil {
			t.Fatal(err)
		}
		compare(t, "view.json", out.String())
		var back View
		if err := json.Unmarshal(out.Bytes(), &back); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(view.Filesystems, back.Filesystems); diff != "" {
			t.Error(diff)
		}
	})
}

// TestScreenFits: no terminal is too small, and no line is too wide or contains control characters.
func TestScreenFits(t *testing.T) {
	t.Parallel()
	n, plan := shortNode()
	for _, view := range []View{New(n, plan, now), New(Node{}, nil, now)} {
		for width := 1; width < 220; width += 3 {
			for _, height := range []int{1, 2, 5, 10, 24, 100} {
				lines := view.Screen(width, height, false)
				if len(lines) > height {
					t.Fatalf("%dx%d: %d lines", width, height, len(lines))
				}
				for _, l := range lines {
					if n := len([]rune(l)); n > width {
						t.Fatalf("%dx%d: a line of %d: %q", width, height, n, l)
					}
					if strings.ContainsFunc(l, func(r rune) bool { return r < ' ' || r == 0x7f }) {
						t.Fatalf("a line has control characters: %q", l)
					}
				}
			}
		}
	}
}

// TestSmallScreens: a title has at least one row below it.
func TestSmallScreens(t *testing.T) {
	t.Parallel()
	n, plan := shortNode()
	view := New(n, plan, now)
	for height := 1; height < 40; height++ {
		lines := view.Screen(80, height, false)
		last := strings.TrimSpace(lines[len(lines)-1])
		if strings.HasPrefix(last, "HOLDS") || strings.HasPrefix(last, "FREES") || last == "" && height > 6 {
			t.Errorf("%d lines end with %q", height, last)
		}
		if i := slices.IndexFunc(lines, func(l string) bool { return strings.Contains(l, "FREES ") }); i >= 0 && lines[i-2] == "" {
			t.Errorf("%d lines have a section without rows", height)
		}
	}
}

// TestNextPodsGiveWay: on a screen that is too small for everything, holders and candidates are
// shown, but not the pods that would be evicted.
func TestNextPodsGiveWay(t *testing.T) {
	t.Parallel()
	n, plan := shortNode()
	view := New(n, plan, now)
	for height, want := range map[int]bool{24: false, 40: true} {
		screen := strings.Join(view.Screen(120, height, false), "\n")
		if got := strings.Contains(screen, "  eviction order: shop/web-7d4b9 (30.0Gi)\n"); got != want || !strings.Contains(screen, "HOLDS") || !strings.Contains(screen, "FREES") {
			t.Errorf("%d lines:\n%s", height, screen)
		}
	}
}

// TestNoReclaim: where cleave does not reclaim and knows no kubelet there are figures, no marks, and the reason.
func TestNoReclaim(t *testing.T) {
	t.Parallel()
	n, _ := shortNode()
	n.Status.Reclaim, n.Status.Kubelet = nil, nil
	n.Status.AssessOlder(now)
	screen := strings.Join(New(n, nil, now).Screen(200, 50, false), "\n")
	if !strings.Contains(screen, "this cleave does not reclaim (reclaim.enabled)") || strings.Contains(screen, "<") || strings.Contains(screen, "|") {
		t.Error(screen)
	}
}

// planner is a cleave that reclaims, with its answer to a request for the plan.
type planner struct {
	plan view.Plan
	err  error
}

func (p planner) Ask(_ context.Context, _, _, _ string, _, into any) error {
	switch into := into.(type) {
	case *Node:
		into.Status.Reclaim = &view.ReclaimStatus{}
	case *view.Plan:
		*into = p.plan
		return p.err
	}
	return nil
}

func TestAFailedPlanIsNotAnEmptyOne(t *testing.T) {
	t.Parallel()
	const unknown = "not known: `cleave plan` says why"
	for _, tc := range []struct {
		name string
		peer planner
		want string
	}{
		{"empty", planner{plan: view.Plan{{Signal: engine.NodeFSAvailable}}}, "nothing that cleave could delete"},
		{"no answer", planner{err: context.DeadlineExceeded}, unknown},
		{"failed for one disk", planner{plan: view.Plan{{Signal: engine.ImageFSAvailable, Problem: "the store is not read yet"}}}, unknown},
	} {
		v, err := (&Source{Peer: tc.peer}).Fetch(t.Context())
		if got := v.nextLines(); err != nil || got[0][2] != tc.want {
			t.Errorf("%s: %q, %v; want %q", tc.name, got, err, tc.want)
		}
	}
}

// Without reclaim, a threshold has the forecast that `cleave status` prints as SOON.
func TestForecastWithoutReclaim(t *testing.T) {
	t.Parallel()
	const high, low = "nodefs.available < 20Gi", "nodefs.available < 5Gi for 1m0s"
	for _, tc := range []struct {
		name     string
		forecast *history.Forecast
		want     string
	}{
		{"in an hour", &history.Forecast{InSeconds: 3600, PerHour: 19 << 30}, high + " in 1h0m0s; " + low + " in 1h47m22s"},
		{"in two days", &history.Forecast{InSeconds: 48 * 3600, PerHour: 19 << 30 / 48}, high + "; " + low},
		{"of inodes", &history.Forecast{InSeconds: 3600, Inodes: true}, high + "; " + low},
		{"none", nil, high + "; " + low},
	} {
		n, _ := shortNode()
		n.Status.Reclaim, n.Status.Filesystems[0].Forecast = nil, tc.forecast
		n.Status.Kubelet = &view.KubeletStatus{PID: 1, Thresholds: view.Thresholds{high, low}}
		n.Status.AssessOlder(now)
		if got := New(n, nil, now).Filesystems[0].marks(); got != tc.want {
			t.Errorf("%s: %q, want %q", tc.name, got, tc.want)
		}
	}
}

// TestMarksAndBars: a threshold is drawn where the bar is when it is met.
func TestMarksAndBars(t *testing.T) {
	t.Parallel()
	f := Filesystem{CapacityBytes: 1000, Marks: []assessment.Mark{{Signal: engine.NodeFSAvailable, Least: 250}, {Signal: engine.NodeFSAvailable, Least: 500, GraceSeconds: 1}, {Signal: engine.NodeFSInodesFree, Least: 900}}}
	for _, tc := range []struct {
		name            string
		used, available uint64
		want            string
	}{
		{"empty", 0, 1000, "..........:....|....   0%"},
		{"half, with a reserve", 400, 500, "########~~:....|....  50%"},
		{"just before", 751, 249, "##########:####|....  75%"},
		{"full", 1000, 0, "##########:####|#### 100%"},
		{"more available than there is", 0, 2000, "..........:....|....   0%"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			got := f.bar("space ", 20+len("  space  [] 100%"), f.CapacityBytes, tc.used, tc.available, engine.EphemeralStorage).text
			if got := strings.NewReplacer("  space  [", "", "]", "").Replace(got); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

// TestNotRunning: without a running cleave, the message has the remedy.
func TestNotRunning(t *testing.T) {
	t.Parallel()
	source := Source{Peer: api.Socket(filepath.Join(t.TempDir(), "none.sock"))}
	if _, err := source.Fetch(t.Context()); !errors.Is(err, api.ErrNoCleave) || !strings.Contains(err.Error(), "cleave serve") {
		t.Errorf("got %v", err)
	}
}
