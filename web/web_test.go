package web

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
)

func page(t *testing.T, v Values) string {
	t.Helper()
	handler, err := Metrics(func() Values { return v })
	if err != nil {
		t.Fatal(err)
	}
	answer := httptest.NewRecorder()
	handler.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	if answer.Code != http.StatusOK {
		t.Fatalf("answers %d: %s", answer.Code, answer.Body)
	}
	var lines []string
	for line := range strings.Lines(answer.Body.String()) {
		if !strings.HasPrefix(line, "#") {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return strings.Join(lines, "\n")
}

// leftOut is always present.
const leftOut = `cleave_series_left_out{kind="claim"} 0
cleave_series_left_out{kind="container"} 0
cleave_series_left_out{kind="emptyDir"} 0
cleave_series_left_out{kind="image"} 0
cleave_series_left_out{kind="limit"} 0
cleave_series_left_out{kind="pod"} 0`

func TestCausesAreBounded(t *testing.T) {
	t.Parallel()
	a := Assessment{Signal: "nodefs.available", RoomRatio: -0.01, Causes: []Cause{{UID: "a"}, {UID: "b"}, {UID: "c"}, {UID: "d"}}}
	got := page(t, Values{Assessments: []Assessment{a}})
	if strings.Count(got, "cause_ratio") != 3 || strings.Contains(got, "left_seconds") || !strings.Contains(got, `room_ratio{signal="nodefs.available"} -0.01`) {
		t.Error(got)
	}
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		v    Values
		want string
	}{
		{"another mode", Values{Version: "v1"}, "cleave_build_info{version=\"v1\"} 1\ncleave_install_undone 0\n" + leftOut},
		{"split and right", Values{Version: "v1", Kubelet: &Kubelet{Split: true, SummaryRight: new(true)}}, `cleave_build_info{version="v1"} 1
cleave_install_undone 0
cleave_kubelet_problems 0
cleave_kubelet_summary_right 1
cleave_kubelet_told_split 1
cleave_kubelet_unmeasured_containers 0
` + leftOut},
		{"wrong", Values{Version: "v1", Kubelet: &Kubelet{Problems: 2, SummaryRight: new(false), Unmeasured: 3}}, `cleave_build_info{version="v1"} 1
cleave_install_undone 0
cleave_kubelet_problems 2
cleave_kubelet_summary_right 0
cleave_kubelet_told_split 0
cleave_kubelet_unmeasured_containers 3
` + leftOut},
		{"not known", Values{Version: "v1", Kubelet: &Kubelet{Split: true}}, `cleave_build_info{version="v1"} 1
cleave_install_undone 0
cleave_kubelet_problems 0
cleave_kubelet_told_split 1
cleave_kubelet_unmeasured_containers 0
` + leftOut},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if diff := cmp.Diff(tc.want, page(t, tc.v)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// full has a value for everything.
func full() Values {
	return Values{
		Version: "v1", HeapBytes: new(uint64(5)), StorageBroken: new(true), Findings: map[Finding]int{{"read-only", "critical", "8:1"}: 1},
		Kubelet: &Kubelet{SummaryRight: new(true)}, KubeletEvictions: map[string]float64{"node-space": 20},
		Filesystems: []Filesystem{
			{
				Role: "nodefs", Device: "8:1", Mountpoint: "/", CapacityBytes: 100, AvailableBytes: 40, UsedBytes: 55, ReservedBytes: 5, Inodes: new(uint64(10)), InodesFree: new(uint64(4)),
				Classes: []Class{{"pods' logs", 7, 2}}, UnattributedBytes: new(int64(-3)), OpenDeletedBytes: new(uint64(6)), Unmeasured: 1, OldestSeconds: new(2.5),
				PrunableBytes: new(int64(12)), PrunableInodes: new(int64(0)), KubeletEvicts: true, Room: map[string]float64{"bytes": -0.1},
			},
			{Role: "imagefs", Device: "8:2", Mountpoint: "/odd\xff", CapacityBytes: 100, Stuck: true, ShortInSeconds: new(60.0), Grower: "shop/db", HostWriter: &HostWriter{"rsyslog.service", "/var/log/syslog", 7}},
		},
		Containers: []Container{{"default", "web", "u1", "app", new(uint64(8)), new(uint64(9)), nil}, {"default", "web", "u1", "new", nil, nil, new(uint64(1))}},
		Pods:       []Pod{{"default", "web", "u1", 17, new(uint64(3)), new(uint64(9)), nil}, {"default", "web", "u2", 17, nil, nil, new(uint64(4))}},
		Images:     []Image{{"registry.example/app:1", 1000}},
		Workloads: Workloads{
			Storage:   map[string]Storage{"u2": {new(uint64(1)), new(uint64(2)), new(uint64(8))}},
			Limits:    []Limit{{"default", "web", "u1", "emptyDir", "tmp", 0.5}},
			EmptyDirs: []Volume{{[]string{"default", "web", "u1", "tmp"}, new(uint64(3)), new(uint64(1)), new(uint64(6))}},
			Claims:    []Volume{{[]string{"shop", "db"}, new(uint64(7)), new(uint64(2)), new(uint64(9))}, {Labels: []string{"shop", "unknown"}}},
		},
		Proxy: &Proxy{
			InFlight: 1, Connections: 2, Bounds: []float64{0.1, 1},
			Methods:   []Method{{"Version", map[string]int64{"OK": 3, "none": 1}, 1.5, []int64{2, 3, 4}}, {"GetContainerEvents", map[string]int64{"none": 1}, 0, nil}},
			Fallbacks: []Fallback{{"ListContainers", "slow", 2}},
		},
		Assessments: []Assessment{{Signal: "nodefs.available", RoomRatio: 0.5, LeftSeconds: new(1.0), Causes: []Cause{{Kind: "host", Ratio: 0.25}}}},
		Reclaim: &Reclaim{
			HeldBack:  []Hold{{Namespace: "shop", Pod: "db", UID: "u3", LeftSeconds: 60}},
			Decisions: map[string]int64{"calm": 10, "pressure": 1}, Deletions: []Deletion{{"images", "GAP-25", 2, 1, 100, 90}},
			Evictions: map[string]int64{"nodefs.available": 1}, Waits: map[string]int64{"relieved": 2}, WaitSeconds: 4.5, Waiting: 1, EvictionsFailed: 0, Forecast: map[string]float64{"imagefs.available": 30}, Records: map[string]uint64{"written": 2, "dropped": 0, "failed": 0},
		},
		Survey: &Survey{Entries: map[string]int64{"first": 100, "refresh": 5}, Seconds: new(0.5), AgeSeconds: new(3.0)},
	}
}

func TestAllMetrics(t *testing.T) {
	t.Parallel()
	want := `cleave_assessment_cause_ratio{kind="host",namespace="",pod="",protection="",signal="nodefs.available",uid=""} 0.25
cleave_assessment_left_seconds{signal="nodefs.available"} 1
cleave_assessment_room_ratio{signal="nodefs.available"} 0.5
cleave_build_info{version="v1"} 1
cleave_claim_size_bytes{namespace="shop",persistentvolumeclaim="db"} 9
cleave_claim_used_bytes{namespace="shop",persistentvolumeclaim="db"} 7
cleave_claim_used_inodes{namespace="shop",persistentvolumeclaim="db"} 2
cleave_container_logs_bytes{container="app",namespace="default",pod="web",uid="u1"} 9
cleave_container_open_deleted_bytes{container="new",namespace="default",pod="web",uid="u1"} 1
cleave_container_rootfs_bytes{container="app",namespace="default",pod="web",uid="u1"} 8
cleave_decider_blind 0
cleave_decider_paused 0
cleave_decisions_total{outcome="calm"} 10
cleave_decisions_total{outcome="pressure"} 1
cleave_deletion_expected_bytes_total{kind="images",rule="GAP-25"} 100
cleave_deletion_gained_bytes_total{kind="images",rule="GAP-25"} 90
cleave_deletions_failed_total{kind="images",rule="GAP-25"} 1
cleave_deletions_total{kind="images",rule="GAP-25"} 2
cleave_empty_dir_size_limit_bytes{namespace="default",pod="web",uid="u1",volume="tmp"} 6
cleave_empty_dir_used_bytes{namespace="default",pod="web",uid="u1",volume="tmp"} 3
cleave_empty_dir_used_inodes{namespace="default",pod="web",uid="u1",volume="tmp"} 1
cleave_evictions_failed_total 0
cleave_evictions_total{reason="nodefs.available"} 1
cleave_filesystem_available_bytes{device="8:1",mountpoint="/",role="nodefs"} 40
cleave_filesystem_available_bytes{device="8:2",mountpoint="/odd�",role="imagefs"} 0
cleave_filesystem_capacity_bytes{device="8:1",mountpoint="/",role="nodefs"} 100
cleave_filesystem_capacity_bytes{device="8:2",mountpoint="/odd�",role="imagefs"} 100
cleave_filesystem_class_used_bytes{class="pods' logs",device="8:1",role="nodefs"} 7
cleave_filesystem_class_used_inodes{class="pods' logs",device="8:1",role="nodefs"} 2
cleave_filesystem_figures_age_seconds{device="8:1",mountpoint="/",role="nodefs"} 2.5
cleave_filesystem_host_writer_bytes{device="8:2",mountpoint="/odd�",path="/var/log/syslog",role="imagefs",writer="rsyslog.service"} 7
cleave_filesystem_inodes{device="8:1",mountpoint="/",role="nodefs"} 10
cleave_filesystem_inodes_free{device="8:1",mountpoint="/",role="nodefs"} 4
cleave_filesystem_kubelet_evicts{device="8:1",mountpoint="/",role="nodefs"} 1
cleave_filesystem_kubelet_evicts{device="8:2",mountpoint="/odd�",role="imagefs"} 0
cleave_filesystem_open_deleted_bytes{device="8:1",mountpoint="/",role="nodefs"} 6
cleave_filesystem_prunable_bytes{device="8:1",mountpoint="/",role="nodefs"} 12
cleave_filesystem_prunable_inodes{device="8:1",mountpoint="/",role="nodefs"} 0
cleave_filesystem_reserved_bytes{device="8:1",mountpoint="/",role="nodefs"} 5
cleave_filesystem_reserved_bytes{device="8:2",mountpoint="/odd�",role="imagefs"} 0
cleave_filesystem_room_ratio{device="8:1",mountpoint="/",resource="bytes",role="nodefs"} -0.1
cleave_filesystem_short{device="8:1",mountpoint="/",role="nodefs"} 0
cleave_filesystem_short{device="8:2",mountpoint="/odd�",role="imagefs"} 0
cleave_filesystem_short_in_seconds{device="8:2",grower="shop/db",mountpoint="/odd�",role="imagefs"} 60
cleave_filesystem_stuck{device="8:1",mountpoint="/",role="nodefs"} 0
cleave_filesystem_stuck{device="8:2",mountpoint="/odd�",role="imagefs"} 1
cleave_filesystem_unattributed_bytes{device="8:1",mountpoint="/",role="nodefs"} -3
cleave_filesystem_unmeasured{device="8:1",mountpoint="/",role="nodefs"} 1
cleave_filesystem_unmeasured{device="8:2",mountpoint="/odd�",role="imagefs"} 0
cleave_filesystem_used_bytes{device="8:1",mountpoint="/",role="nodefs"} 55
cleave_filesystem_used_bytes{device="8:2",mountpoint="/odd�",role="imagefs"} 0
cleave_findings{device="8:1",kind="read-only",severity="critical"} 1
cleave_forecast_seconds{signal="imagefs.available"} 30
cleave_heap_bytes 5
cleave_image_exclusive_bytes{image="registry.example/app:1"} 1000
cleave_install_undone 0
cleave_kubelet_eviction_age_seconds{reason="node-space"} 20
cleave_kubelet_problems 0
cleave_kubelet_summary_right 1
cleave_kubelet_told_split 0
cleave_kubelet_unmeasured_containers 0
cleave_kubelet_wait_seconds_total 4.5
cleave_kubelet_waiting 1
cleave_kubelet_waits_total{result="relieved"} 2
cleave_pod_empty_dir_bytes{namespace="default",pod="web",uid="u1"} 3
cleave_pod_held_bytes{namespace="default",pod="web",uid="u1"} 17
cleave_pod_held_bytes{namespace="default",pod="web",uid="u2"} 17
cleave_pod_hold_seconds{namespace="shop",pod="db",uid="u3"} 60
cleave_pod_kubelet_bytes{namespace="default",pod="web",uid="u2"} 4
cleave_pod_kubelet_inodes{namespace="default",pod="web",uid="u2"} 1
cleave_pod_limit_bytes{namespace="default",pod="web",uid="u2"} 8
cleave_pod_limit_used_ratio{kind="emptyDir",name="tmp",namespace="default",pod="web",uid="u1"} 0.5
cleave_pod_logs_bytes{namespace="default",pod="web",uid="u1"} 9
cleave_pod_request_bytes{namespace="default",pod="web",uid="u2"} 2
cleave_proxy_call_duration_seconds_bucket{method="Version",le="0.1"} 2
cleave_proxy_call_duration_seconds_bucket{method="Version",le="1"} 3
cleave_proxy_call_duration_seconds_bucket{method="Version",le="+Inf"} 4
cleave_proxy_call_duration_seconds_sum{method="Version"} 1.5
cleave_proxy_call_duration_seconds_count{method="Version"} 4
cleave_proxy_calls_in_flight 1
cleave_proxy_calls_total{code="OK",method="Version"} 3
cleave_proxy_calls_total{code="none",method="GetContainerEvents"} 1
cleave_proxy_calls_total{code="none",method="Version"} 1
cleave_proxy_connections 2
cleave_proxy_fallbacks_total{method="ListContainers",reason="slow"} 2
cleave_proxy_no_space_total 0
cleave_records_total{result="dropped"} 0
cleave_records_total{result="failed"} 0
cleave_records_total{result="written"} 2
cleave_series_left_out{kind="claim"} 0
cleave_series_left_out{kind="container"} 0
cleave_series_left_out{kind="emptyDir"} 0
cleave_series_left_out{kind="image"} 0
cleave_series_left_out{kind="limit"} 0
cleave_series_left_out{kind="pod"} 0
cleave_storage_broken 1
cleave_survey_age_seconds 3
cleave_survey_seconds 0.5
cleave_walk_entries_total{reason="first"} 100
cleave_walk_entries_total{reason="refresh"} 5`
	if diff := cmp.Diff(want, page(t, full())); diff != "" {
		t.Error(diff)
	}
}

// However much a node has, the number of series stays at the bound that docs/metrics.md states.
func TestSeriesAreCapped(t *testing.T) {
	t.Parallel()
	const each = 2005
	v, n := Values{Workloads: Workloads{Storage: map[string]Storage{}}, Reclaim: &Reclaim{}}, new(uint64(1))
	fixed := strings.Count(page(t, v), "\n")
	for i := range each {
		id := fmt.Sprint(i)
		v.Containers, v.Images = append(v.Containers, Container{"", "", "", id, n, n, n}), append(v.Images, Image{Image: id})
		v.Pods, v.Storage[id] = append(v.Pods, Pod{"", "", id, 1, n, n, n}), Storage{n, n, n}
		v.Limits, v.Reclaim.HeldBack = append(v.Limits, Limit{UID: id}), append(v.Reclaim.HeldBack, Hold{UID: id})
		v.EmptyDirs, v.Claims = append(v.EmptyDirs, Volume{[]string{"", "", "", id}, n, n, n}), append(v.Claims, Volume{[]string{"", id}, n, n, n})
	}
	got := page(t, v)
	series := strings.Count(got, "\n") - fixed
	if want := 19550; series != want {
		t.Errorf("got %d series, want %d", series, want)
	}
	for kind, most := range map[string]int{"container": MaxContainers, "pod": MaxPods, "image": MaxImages, "limit": MaxLimits, "emptyDir": MaxEmptyDirs, "claim": MaxClaims} {
		if line := fmt.Sprintf("cleave_series_left_out{kind=%q} %d", kind, each-most); !strings.Contains(got, line) {
			t.Errorf("%s is missing", line)
		}
	}
}

// One value that can't be shown, here because of duplicate labels, does not affect the others.
func TestOneBadValue(t *testing.T) {
	t.Parallel()
	v := full()
	v.Images = append(v.Images, v.Images[0])
	if got := page(t, v); !strings.Contains(got, "cleave_filesystem_available_bytes{") {
		t.Errorf("all is gone:\n%s", got)
	}
}

// The names and help texts pass Prometheus's own lint.
func TestMetricsPassTheLint(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewPedanticRegistry()
	if err := registry.Register(collector{metrics(), full}); err != nil {
		t.Fatal(err)
	}
	problems, err := testutil.GatherAndLint(registry)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
	// Each metric has a value in full, so that none is missed here.
	gathered, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	if len(gathered) != len(metrics()) {
		t.Errorf("%d metrics of %d have a value", len(gathered), len(metrics()))
	}
}

// docs/metrics.md has exactly the existing metrics. CLEAVE_WRITE_DOCS=1 writes its table.
func TestDocumentationHasEachMetric(t *testing.T) {
	t.Parallel()
	const path, begin, end = "../docs/metrics.md", "<!-- metrics: generated -->\n", "<!-- end of metrics -->\n"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, ok := strings.Cut(string(text), begin)
	got, after, okEnd := strings.Cut(rest, end)
	if !ok || !okEnd {
		t.Fatalf("%s has no %q and %q", path, begin, end)
	}
	var want strings.Builder
	if err := Document(&want); err != nil {
		t.Fatal(err)
	}
	if os.Getenv("CLEAVE_WRITE_DOCS") != "" {
		if err := os.WriteFile(path, []byte(before+begin+want.String()+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if diff := cmp.Diff(want.String(), got); diff != "" {
		t.Errorf("docs/metrics.md is not what cleave has; make docs writes it (-cleave +page):\n%s", diff)
	}
}

func TestServerHasMetricsOnly(t *testing.T) {
	t.Parallel()
	handler, err := Metrics(full)
	if err != nil {
		t.Fatal(err)
	}
	server := Server(handler)
	for _, tc := range []struct {
		method, path string
		want         int
	}{{http.MethodGet, "/metrics", http.StatusOK}, {http.MethodPost, "/metrics", http.StatusMethodNotAllowed}, {http.MethodGet, "/v1/status", http.StatusNotFound}, {http.MethodPost, "/v1/handover", http.StatusNotFound}} {
		answer := httptest.NewRecorder()
		server.Handler.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), tc.method, tc.path, nil))
		if answer.Code != tc.want {
			t.Errorf("%s %s: %d, want %d", tc.method, tc.path, answer.Code, tc.want)
		}
	}
}

func TestNamesHaveLabels(t *testing.T) {
	t.Parallel()
	for _, m := range metrics() {
		suffixes := []string{""}
		if m.kind == histogram {
			suffixes = []string{"_bucket", "_count", "_sum"}
		}
		for _, suffix := range suffixes {
			if _, err := LabelsOf(m.name + suffix); err != nil {
				t.Error(err)
			}
		}
	}
	if labels, err := LabelsOf("cleave_proxy_call_duration_seconds_bucket"); err != nil || !cmp.Equal(labels, []string{"le", "method"}) {
		t.Errorf("%v, %v", labels, err)
	}
	if _, err := LabelsOf("cleave_none"); err == nil {
		t.Error("any name has labels")
	}
}
