package metrics

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/lib/tcpport"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/owners"
	imagestore "github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/web"
)

func use(bytes int) node.Ledger {
	return node.Ledger{{Part: &index.PartView{Figure: &index.Figure{Bytes: int64(bytes), Inodes: 1}}}}
}

// crowded is a node with this many running containers, five in each pod, a volume in each pod, and
// a dead container beside each tenth.
func crowded(containers int) *node.State {
	now, place := time.Now(), fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: 1}, AvailableBytes: 1 << 30, CapacityBytes: 10 << 30, MeasuredAt: time.Now()}
	p := &node.State{ReadAt: now, MeasuredAt: now, Cost: 20 * time.Millisecond}
	for _, role := range fsstats.Roles() {
		p.Layout.Places = append(p.Layout.Places, fsstats.Place{Role: role, Path: string(role), Filesystem: place})
	}
	oldest := time.Now().Add(-3 * time.Second)
	p.Accounts = map[fsstats.Device]node.Account{p.Layout.Places[0].Filesystem.Device: {
		Classes: []node.ClassUsage{{Class: node.ClassContainers, Bytes: 1000, Inodes: 10}, {Class: node.ClassOpen, Bytes: 5}, {Class: node.ClassLogs, Bytes: 100, Inodes: 3}},
		Oldest:  &oldest, UnattributedBytes: 12,
	}}
	for n := range (containers + 4) / 5 {
		pod := node.PodEntries{Volumes: slices.Concat(use(100*n), use(7)), LogFiles: use(3)}
		pod.Volumes[0].Key.Part, pod.Volumes[1].Key.Part = owners.PluginEmptyDir+"/cache", owners.PluginConfigMap+"/conf"
		for i := 5 * n; i < min(5*n+5, containers); i++ {
			name := fmt.Sprintf("container-%d", i%5)
			pod.Containers = append(pod.Containers, node.ContainerEntries{Name: name, Running: true, Layer: use(1000 * i), LogFiles: use(50), OpenDeleted: slices.Concat(use(1), use(2))})
			if i%10 == 0 {
				pod.Containers = append(pod.Containers, node.ContainerEntries{Name: name, Layer: use(5), LogFiles: use(50)}, node.ContainerEntries{Name: "job", Layer: use(9), LogFiles: use(20)})
			}
		}
		p.Pods = append(p.Pods, pod.Usage(node.Sandbox{
			Namespace: fmt.Sprintf("namespace-of-team-%d", n%7), Name: fmt.Sprintf("deployment-with-a-name-%d-7d9f8b6c5d-%05d", n, n), UID: fmt.Sprintf("%08d-1111-2222-3333-444444444444", n),
		}))
	}
	return p
}

// node500 are the metrics of a node with 500 containers and a value for everything else.
func node500() func() web.Values {
	p := crowded(500)
	var calls proxy.Counters
	for i := range 34 {
		calls.Methods = append(calls.Methods, proxy.MethodCalls{Method: fmt.Sprintf("ListSomething%d", i), ByCode: map[string]int64{"OK": 5, "NotFound": 1}, Within: make([]int64, len(proxy.LatencyBounds())+1)})
	}
	var images []imagestore.Image
	for i := range 300 {
		images = append(images, imagestore.Image{ID: fmt.Sprint(i), Names: []string{fmt.Sprintf("registry.example.org/team/some/application-%d:v1.2.3", i)}})
	}
	now := time.Now()
	return func() web.Values {
		v := web.Values{Version: "v1", Filesystems: filesystemValues(p, nil, now), Images: imageValues(images), Proxy: proxyValues(calls), Survey: surveyValues(p, now)}
		v.Containers, v.Pods = ownerValues(p)
		v.Reclaim = reclaimValues(&view.ReclaimStatus{}, now)
		return v
	}
}

func TestValuesOfOwners(t *testing.T) {
	t.Parallel()
	containers, pods := ownerValues(crowded(11))
	if len(containers) != 11 || len(pods) != 3 {
		t.Fatalf("%d containers, %d pods", len(containers), len(pods))
	}
	ptr := func(n uint64) *uint64 { return &n }
	uid := func(n int) string { return fmt.Sprintf("%08d-1111-2222-3333-444444444444", n) }
	// The first container includes its dead instance; the dead "job" has no series.
	want := web.Container{
		Namespace: "namespace-of-team-2", Pod: "deployment-with-a-name-2-7d9f8b6c5d-00002", UID: uid(2), Container: "container-0",
		RootFSBytes: ptr(10_000 + 5), LogsBytes: ptr(50), OpenDeletedBytes: ptr(3),
	}
	if diff := cmp.Diff(want, containers[0]); diff != "" {
		t.Error(diff)
	}
	for _, c := range containers {
		if c.Container == "job" {
			t.Errorf("one that has ended has series: %+v", c)
		}
	}
	if got := *pods[1].LogsBytes; got != 3+50+20 {
		t.Errorf("logs of a pod with a restarted and an ended container: %d", got)
	}
	wantPod := web.Pod{
		Namespace: "namespace-of-team-1", Pod: "deployment-with-a-name-1-7d9f8b6c5d-00001", UID: uid(1),
		HeldBytes: 5000 + 6000 + 7000 + 8000 + 9000 + 5*3 + 100 + 7, EmptyDirBytes: ptr(100), LogsBytes: ptr(3 + 5*50), KubeletBytes: ptr(35_000 + 5*50 + 100 + 7 + 3),
	}
	if diff := cmp.Diff(wantPod, pods[0]); diff != "" {
		t.Error(diff)
	}
}

// Unknown values have no series.
func TestValuesOfFilesystems(t *testing.T) {
	t.Parallel()
	p, now := crowded(5), time.Now()
	got := filesystemValues(p, nil, now)
	if len(got) != len(p.Layout.Places) {
		t.Fatalf("%+v", got)
	}
	f := got[0]
	if f.UnattributedBytes == nil || *f.UnattributedBytes != 12 || f.OpenDeletedBytes == nil || *f.OpenDeletedBytes != 5 || f.OldestSeconds == nil || *f.OldestSeconds < 3 || len(f.Classes) != 3 || f.Stuck {
		t.Errorf("%+v", f)
	}
	account := p.Accounts[p.Layout.Places[0].Filesystem.Device]
	account.Unmeasured = 1
	p.Accounts[p.Layout.Places[0].Filesystem.Device] = account
	p.Stuck = []fsstats.Standing{{Role: p.Layout.Places[0].Role, Problem: errors.New("hangs")}}
	if f := filesystemValues(p, nil, now)[0]; f.UnattributedBytes != nil || f.Unmeasured != 1 || !f.Stuck {
		t.Errorf("with something that is not measured: %+v", f)
	}
	p.ReadAt = time.Time{}
	if f := filesystemValues(p, nil, now)[0]; f.OpenDeletedBytes != nil || len(f.Classes) > 0 || f.CapacityBytes == 0 {
		t.Errorf("before anything is known: %+v", f)
	}
}

func TestShortWithAndWithoutEvictions(t *testing.T) {
	t.Parallel()
	p := crowded(0)
	for _, watched := range []bool{false, true} {
		disks := assessment.Disks{
			{Device: "8:1", State: assessment.Short, Capacity: 100, Available: 5, Line: 10, Watched: watched, Marks: []assessment.Mark{{Least: 10}}},
			{Device: "8:1", Inodes: true, Capacity: 100, Available: 55, Line: 5},
		}
		f := filesystemValues(p, disks, time.Now())[0]
		if !f.Short || f.KubeletEvicts != watched || !cmp.Equal(f.Room, map[string]float64{"bytes": -0.05, "inodes": 0.5}) {
			t.Errorf("watched by the kubelet: %t: %+v", watched, f)
		}
	}
}

func TestValuesOfReclaim(t *testing.T) {
	t.Parallel()
	now := time.Now()
	looked := now.Add(-10 * time.Second)
	threshold := func(s engine.Signal) engine.Threshold { return engine.Threshold{Signal: s} }
	s := &view.ReclaimStatus{
		LookedAt: &looked,
		Coming: []engine.Coming{
			{Threshold: threshold(engine.NodeFSAvailable), In: time.Minute}, {Threshold: threshold(engine.NodeFSAvailable), In: time.Hour}, {Threshold: threshold(engine.ImageFSAvailable), In: time.Second},
		},
		Counts: evict.Counts{
			Outcomes: map[engine.Outcome]int64{engine.Calm: 3}, Causes: map[engine.Cause]int64{"nodefs.available": 2}, EvictionsFailed: 1,
			Rules: []evict.RuleCount{{Kind: engine.UnusedImages, Rule: "GAP-25", Deleted: 4, Failed: 1, ExpectedBytes: 100, GainedBytes: 99}},
		},
	}
	want := &web.Reclaim{
		Decisions: map[string]int64{string(engine.Calm): 3}, EvictionsFailed: 1,
		// All series exist from the start, so that the first eviction of a kind is an increase.
		Evictions: map[string]int64{
			"nodefs.available": 2, "nodefs.inodesFree": 0, "imagefs.available": 0, "imagefs.inodesFree": 0, "containerfs.available": 0, "containerfs.inodesFree": 0,
			"emptydirfs.limit": 0, "ephemeralpodfs.limit": 0, "ephemeralcontainerfs.limit": 0,
		},
		Deletions: []web.Deletion{{Kind: string(engine.UnusedImages), Rule: "GAP-25", Count: 4, Failed: 1, ExpectedBytes: 100, GainedBytes: 99}},
		Forecast:  map[string]float64{"nodefs.available": 50, "imagefs.available": 0},
	}
	if diff := cmp.Diff(want, reclaimValues(s, now)); diff != "" {
		t.Error(diff)
	}
	s.Problem = "the kubelet is not there"
	if v := reclaimValues(s, now); !v.Blind || len(v.Forecast) > 0 {
		t.Errorf("blind: %+v", v)
	}
}

// A page of 500 containers is complete and not too large.
func TestMetricsOf500Containers(t *testing.T) {
	t.Parallel()
	handler, err := web.Metrics(node500())
	if err != nil {
		t.Fatal(err)
	}
	answer := httptest.NewRecorder()
	handler.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	text := answer.Body.String()
	if n := strings.Count(text, "cleave_container_rootfs_bytes{"); n != 500 {
		t.Errorf("%d containers", n)
	}
	if len(text) > 2<<20 {
		t.Errorf("%d bytes, want 2 MiB at most", len(text))
	}
}

// BenchmarkMetrics is one answer with 500 containers, from the node state to the text.
func BenchmarkMetrics(b *testing.B) {
	handler, err := web.Metrics(node500())
	if err != nil {
		b.Fatal(err)
	}
	var size int
	b.ReportAllocs()
	for b.Loop() {
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, httptest.NewRequestWithContext(b.Context(), http.MethodGet, "/metrics", nil))
		size = answer.Body.Len()
	}
	b.ReportMetric(float64(size), "page-bytes")
}

// Metrics are served where an address is configured, as soon as it is free, until the end.
func TestMetricsOnTheNetwork(t *testing.T) {
	t.Parallel()
	ports, err := tcpport.Reserve(1)
	if err != nil {
		t.Fatal(err)
	}
	before, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", fmt.Sprint("127.0.0.1:", ports[0]))
	if err != nil {
		t.Fatal(err)
	}
	address := before.Addr().String()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- Serve(ctx, address, node500(), zap.NewNop()) }()
	if err := before.Close(); err != nil { // as the previous process releases it
		t.Fatal(err)
	}
	deadline := time.Now().Add(time.Minute)
	for {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address+"/metrics", nil)
		if err != nil {
			t.Fatal(err)
		}
		answer, err := http.DefaultClient.Do(request)
		if err == nil {
			text, readErr := io.ReadAll(answer.Body)
			if err := errors.Join(readErr, answer.Body.Close()); err != nil || !strings.Contains(string(text), "cleave_container_rootfs_bytes{") {
				t.Errorf("%v:\n%.500s", err, text)
			}
			break
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
