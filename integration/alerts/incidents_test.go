package alerts

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// scrapeEvery is the chart's default.
const scrapeEvery = 30 * time.Second

// scraped has the samples of series, one for each scrape.
type scraped map[string][]string

// during adds a series with one value for a period.
func (s scraped) during(from, until time.Duration, series string, value any) scraped {
	for at := from; at <= until; at += scrapeEvery {
		s.put(at, series, value)
	}
	return s
}

func (s scraped) put(at time.Duration, series string, value any) {
	i := int(at / scrapeEvery)
	for len(s[series]) <= i+1 {
		s[series] = append(s[series], "stale")
	}
	s[series][i] = fmt.Sprint(value)
}

// alerts are those that the shipped rules raise until a moment.
func (s scraped) alerts(t *testing.T, until time.Duration) []fired {
	t.Helper()
	load := "load " + scrapeEvery.String()
	for series, values := range s {
		load += "\n  " + series + " " + strings.Join(values, " ")
	}
	return evaluate(t, load, until, slices.Collect(maps.Values(shipped(t)))...)
}

// disk is that of a node without reclaim. A tenth of it has to be available.
type disk struct {
	capacity float64
	// evicts says that the kubelet has a threshold for it.
	evicts bool
	// available is a share of the capacity.
	available func(at time.Duration) float64
}

const (
	line   = 0.1
	ofDisk = `instance="n1",role="nodefs",device="8:1",mountpoint="/"`
)

// scrape has the disk's series until a moment. The forecast is that of cleave's history, or the rate of the moment if that
// is higher. Another pod grows fastest in each minute.
func (d disk) scrape(until time.Duration) scraped {
	const step = 10 * time.Second
	s, trend := scraped{}, history.Trend{}
	for at := time.Duration(0); at <= until; at += step {
		available := d.available(at)
		sample := history.Sample{At: time.Unix(0, 0).Add(at), ID: "nodefs", Available: history.Amount{Bytes: int64(available * d.capacity)}}
		if at%scrapeEvery == 0 {
			short, evicts := 0, 0
			if available < line {
				short = 1
			}
			if d.evicts {
				evicts = short
			}
			s.put(at, `cleave_build_info{instance="n1"}`, 1)
			s.put(at, "cleave_filesystem_available_bytes{"+ofDisk+"}", sample.Available.Bytes)
			s.put(at, "cleave_filesystem_inodes_free{"+ofDisk+"}", int(d.capacity/20_000))
			s.put(at, "cleave_filesystem_short{"+ofDisk+"}", short)
			s.put(at, "cleave_filesystem_kubelet_evicts{"+ofDisk+"}", evicts)
			s.put(at, "cleave_filesystem_room_ratio{"+ofDisk+`,resource="bytes"}`, available-line)
			s.put(at, "cleave_filesystem_room_ratio{"+ofDisk+`,resource="inodes"}`, 0.8)
			forecast := trend.Forecast(sample, history.Amount{Bytes: int64(line * d.capacity)})
			if taken := d.available(max(0, at-step)) - available; taken > 0 && short == 0 {
				if in := (available - line) / taken * step.Seconds(); in < history.Imminent.Seconds() {
					forecast = &history.Forecast{InSeconds: in}
				}
			}
			if forecast != nil {
				s.put(at, fmt.Sprintf(`cleave_filesystem_short_in_seconds{%s,grower="ci/job-%d"}`, ofDisk, int(at.Minutes())%3), forecast.InSeconds)
			}
		}
		trend = trend.With([]history.Sample{sample})
	}
	return s
}

func names(all []fired) (out []string) {
	for _, f := range all {
		out = append(out, f.name)
	}
	return out
}

func TestFillIsAnnouncedOnce(t *testing.T) {
	t.Parallel()
	const soon, hours = "CleaveFilesystemFillsSoon", "CleaveFilesystemShortWithinHours"
	for name, tc := range map[string]struct {
		quiet, takes, inStepsOf, ahead time.Duration
		want                           []string
	}{
		"six minutes":                  {quiet: time.Hour, takes: 6 * time.Minute, ahead: 90 * time.Second, want: []string{soon}},
		"six minutes, between scrapes": {quiet: time.Hour + time.Second, takes: 6 * time.Minute, ahead: 90 * time.Second, want: []string{soon}},
		"six minutes, on a new node":   {takes: 6 * time.Minute, ahead: 90 * time.Second, want: []string{soon}},
		"an hour":                      {quiet: time.Hour, takes: time.Hour, ahead: 15 * time.Minute, want: []string{hours, soon}},
		"a day":                        {takes: 24 * time.Hour, ahead: 5 * time.Hour, want: []string{hours, soon}},
		"a day, in steps":              {takes: 24 * time.Hour, inStepsOf: 2 * time.Minute, ahead: 5 * time.Hour, want: []string{hours, soon}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			short := tc.quiet + tc.takes
			got := disk{capacity: 100e9, evicts: true, available: func(at time.Duration) float64 {
				return 0.7 - (0.7-line)*float64(max(0, at-tc.quiet).Truncate(tc.inStepsOf))/float64(tc.takes)
			}}.scrape(short).alerts(t, short)
			if diff := cmp.Diff(tc.want, names(got)); diff != "" {
				t.Fatal(diff)
			}
			if t.Logf("%s ahead: %s", short-got[0].at, got[0].text); short-got[0].at < tc.ahead || !strings.Contains(got[0].text, " ci/job-") {
				t.Errorf("want it %s ahead, with the name of a pod", tc.ahead)
			}
		})
	}
}

// Each job takes nearly half of the room, and gives it back as the next one begins.
func TestJobsThatCleanUpRaiseNothing(t *testing.T) {
	t.Parallel()
	for _, job := range []time.Duration{50 * time.Second, 130 * time.Second, 4 * time.Minute, 11 * time.Minute, 17 * time.Minute, 25 * time.Minute, time.Hour} {
		t.Run(job.String(), func(t *testing.T) {
			t.Parallel()
			const until = 3 * time.Hour
			s := disk{capacity: 100e9, evicts: true, available: func(at time.Duration) float64 { return 0.7 - 0.29*float64(at%job)/float64(job) }}.scrape(until)
			if len(s["cleave_filesystem_short_in_seconds{"+ofDisk+`,grower="ci/job-1"}`]) == 0 {
				t.Fatal("there was no forecast")
			}
			if got := s.alerts(t, until); len(got) > 0 {
				t.Error(got)
			}
		})
	}
}

func TestCriticalOnlyIfSomethingIsAboutToHappen(t *testing.T) {
	t.Parallel()
	const low, critical, until = "CleaveFilesystemLow", "CleaveFilesystemShort", 30 * time.Minute
	still := func(time.Duration) float64 { return 0.099 }
	for name, tc := range map[string]struct {
		scraped
		want []string
	}{
		"198 GB of 2 TB are left": {disk{capacity: 2e12, available: still}.scrape(until), []string{low}},
		"and the kubelet evicts":  {disk{capacity: 2e12, available: still, evicts: true}.scrape(until), []string{critical}},
		"and they go in an hour":  {disk{capacity: 2e12, available: func(at time.Duration) float64 { return 0.099 * (1 - at.Hours()) }}.scrape(until), []string{low, critical}},
		"and hardly an inode":     {disk{capacity: 2e12, available: still}.scrape(until).during(0, until, "cleave_filesystem_inodes_free{"+ofDisk+"}", 900), []string{low, critical}},
		"10 GB of 100 GB":         {disk{capacity: 100e9, available: still}.scrape(until), []string{low, critical}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if diff := cmp.Diff(tc.want, slices.Sorted(slices.Values(names(tc.alerts(t, until))))); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestCleaveIsDown(t *testing.T) {
	t.Parallel()
	const end, until = 10 * time.Minute, 30 * time.Minute
	const up, state, expected = `up{instance="n1",job="cleave"}`, `cleave_rollout_state{instance="n1",state="done"}`, `cleave_daemon_expected{instance="n1"}`
	const pressure = `kube_node_status_condition{instance="ksm",node="n1",condition="DiskPressure",status="true"}`
	ran := func() scraped {
		return scraped{}.during(0, end, up, 1).during(0, end, state, 1).during(0, end, `cleave_build_info{instance="n1"}`, 1)
	}
	for name, tc := range map[string]struct {
		scraped
		want []string
	}{
		"it crashes, and its pod is replaced meanwhile": {
			ran().during(end, until, up, 1).during(0, until, expected, 1).during(end, end+3*time.Minute, state, 1).
				during(end+3*time.Minute, until, `cleave_rollout_state{instance="n1",state="queued"}`, 1), []string{"CleaveDown"},
		},
		"its gateway does not answer": {ran().during(end, until, up, 0), []string{"CleaveDown"}},
		"it is evicted": {
			ran().during(end, end, "cleave_filesystem_kubelet_evicts{"+ofDisk+"}", 1).during(end, until, pressure, 1), []string{"CleaveDown", "CleaveFilesystemShort"},
		},
		"its short node is removed": {ran().during(end, end, "cleave_filesystem_kubelet_evicts{"+ofDisk+"}", 1).during(end, end, pressure, 1), []string{"CleaveDown"}},
		"it is uninstalled":         {ran().during(end, until, state, 1).during(end, until, expected, 0), nil},
		"its node is removed": {
			ran().during(0, time.Minute, "cleave_filesystem_kubelet_evicts{"+ofDisk+"}", 1).during(time.Minute, end, "cleave_filesystem_kubelet_evicts{"+ofDisk+"}", 0), nil,
		},
		"another job is down": {scraped{}.during(0, until, `up{instance="n1",job="node"}`, 0), nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if diff := cmp.Diff(tc.want, slices.Sorted(slices.Values(names(tc.alerts(t, until))))); diff != "" {
				t.Error(diff)
			}
		})
	}
}

// A node joins every 3 min, and is first scraped 4 min later.
func TestNewNodesAreNotMissed(t *testing.T) {
	t.Parallel()
	const until = 45 * time.Minute
	s := scraped{}
	for i := range 15 {
		joined := time.Duration(i) * 3 * time.Minute
		s.during(joined, until, `kube_daemonset_status_desired_number_scheduled{daemonset="cleave"}`, i+1)
		for _, series := range []string{"cleave_rollout_state", "cleave_build_info"} {
			s.during(joined+4*time.Minute, until, fmt.Sprintf(`%s{instance="n%d"}`, series, i), 1)
		}
	}
	if got := s.alerts(t, until); len(got) > 0 {
		t.Error(got)
	}
}

// In each case a label has one value and then another, and the alert fires once.
func TestNoAlertStartsAnewForALabel(t *testing.T) {
	t.Parallel()
	const change, until = 40 * time.Minute, 80 * time.Minute
	for alert, tc := range map[string]struct {
		series, first, then string
		value               int
	}{
		"CleaveFilesystemFillsSoon":        {"cleave_filesystem_short_in_seconds{" + ofDisk + ",grower=%q}", "ci/a", "ci/b", 100},
		"CleaveFilesystemShortWithinHours": {"cleave_filesystem_short_in_seconds{" + ofDisk + ",grower=%q}", "ci/a", "", 9000},
		"CleaveHostFillsFilesystem":        {"cleave_filesystem_host_writer_bytes{" + ofDisk + `,writer="rsyslog.service",path=%q}`, "/var/log/syslog", "/var/log/syslog.1", 1},
		"CleaveFilesystemStuck":            {`cleave_filesystem_stuck{instance="n1",role="imagefs",mountpoint=%q}`, "/images", "/", 1},
		"CleaveKubeletEvicts":              {`cleave_kubelet_eviction_age_seconds{instance="n1",reason=%q}`, "node-space", "node-inodes", 20},
		"CleaveRolloutStopped":             {`cleave_rollout_state{instance="n1",state=%q}`, "stopped", "failed", 1},
		"CleaveRolloutLeavesNodes":         {`cleave_rollout_state{instance="n1",state=%q}`, "blocked", "unfit", 1},
		"CleaveClaimNearSize":              {`cleave_claim_used_bytes{instance=%q,namespace="shop",persistentvolumeclaim="db"}`, "n1", "n2", 90},
		"CleaveEvicts":                     {`cleave_evictions_total{instance="n1",reason=%q}`, "nodefs.available", "imagefs.available", 0},
		"CleaveFiguresOld":                 {`cleave_survey_age_seconds{instance="n1",pod=%q}`, "cleave-a", "cleave-b", 900},
		"CleaveDecidesNothing":             {`cleave_decider_blind{instance="n1",pod=%q}`, "cleave-a", "cleave-b", 1},
		"CleaveKubeletSeesWrongDisks":      {`cleave_kubelet_problems{instance="n1",pod=%q}`, "cleave-a", "cleave-b", 1},
	} {
		t.Run(alert, func(t *testing.T) {
			t.Parallel()
			s := scraped{}.during(0, until, `cleave_build_info{instance="n1"}`, 1)
			for _, node := range []string{"n1", "n2"} {
				s.during(0, until, `cleave_claim_size_bytes{instance="`+node+`",namespace="shop",persistentvolumeclaim="db"}`, 100)
			}
			for at := time.Duration(0); at <= until; at += scrapeEvery {
				label, value := tc.first, tc.value
				if at > change {
					label = tc.then
				}
				if strings.Contains(tc.series, "_total{") {
					value = int(at.Minutes())
				}
				s.put(at, fmt.Sprintf(tc.series, label), value)
			}
			got := slices.DeleteFunc(s.alerts(t, until), func(f fired) bool { return f.name != alert })
			if len(got) != 1 || got[0].at > change || got[0].until != until {
				t.Error(got)
			}
		})
	}
}
