package alerts

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/rules"

	"github.com/cleave-cri/cleave/web"
)

const (
	alertsFile    = "../../deploy/alerts.yaml"
	dashboardFile = "../../deploy/dashboard.json"
)

// rule is evaluated at its group's interval, or at Prometheus's default.
type rule struct {
	rulefmt.Rule
	every time.Duration
}

func shipped(t *testing.T) map[string]rule {
	t.Helper()
	groups, errs := rulefmt.ParseFile(alertsFile, false, model.LegacyValidation, parser.NewParser(parser.Options{}), slog.Default())
	for _, err := range errs {
		t.Fatal(err)
	}
	out := map[string]rule{}
	for _, g := range groups.Groups {
		for _, r := range g.Rules {
			if _, twice := out[r.Alert]; twice || r.Alert == "" {
				t.Errorf("rule %q is there twice, or is not an alert", r.Alert)
			}
			out[r.Alert] = rule{r, cmp.Or(time.Duration(g.Interval), time.Minute)}
		}
	}
	return out
}

// usesWhatThereIs fails if an expression uses a metric that cleave does not have, or a label that
// the metric does not have.
func usesWhatThereIs(t *testing.T, what, expr string) {
	t.Helper()
	parsed, err := parser.NewParser(parser.Options{}).ParseExpr(expr)
	if err != nil {
		t.Errorf("%s: %v", what, err)
		return
	}
	all := map[string]bool{}
	parser.Inspect(parsed, func(n parser.Node, _ []parser.Node) error {
		selector, ok := n.(*parser.VectorSelector)
		if !ok || selector.Name == "up" || strings.HasPrefix(selector.Name, "kube_") { // of Prometheus, and of kube-state-metrics
			return nil
		}
		has, err := web.LabelsOf(selector.Name)
		if err != nil {
			t.Errorf("%s: %v", what, err)
			return nil
		}
		has = append(has, "instance", labels.MetricName) // Prometheus adds the first one
		for _, l := range has {
			all[l] = true
		}
		for _, m := range selector.LabelMatchers {
			if !slices.Contains(has, m.Name) {
				t.Errorf("%s: %s has no label %s", what, selector.Name, m.Name)
			}
		}
		return nil
	})
	if len(all) == 0 {
		t.Errorf("%s: it asks for nothing of cleave's", what)
	}
	parser.Inspect(parsed, func(n parser.Node, _ []parser.Node) error {
		if by, ok := n.(*parser.AggregateExpr); ok {
			for _, l := range by.Grouping {
				if !all[l] {
					t.Errorf("%s: grouped by %s, which no metric in it has", what, l)
				}
			}
		}
		return nil
	})
}

func TestAlertsUseExistingMetrics(t *testing.T) {
	t.Parallel()
	for name, r := range shipped(t) {
		usesWhatThereIs(t, name, r.Expr)
		if !slices.Contains([]string{"info", "warning", "critical"}, r.Labels["severity"]) || r.Annotations["summary"] == "" || r.Annotations["description"] == "" {
			t.Errorf("%s: a rule has a severity, a summary and a description", name)
		}
	}
}

// trial has series for which an alert fires, and series for which it does not. Both are loaded for
// an hour, one sample a minute.
type trial struct {
	fires, silent string
	// says is a text in the summary.
	says string
}

func trials() map[string]trial {
	return map[string]trial{
		"CleaveUndone": {
			fires:  `cleave_install_undone{instance="n1"} 1x60`,
			silent: `cleave_install_undone{instance="n1"} 0x60` + "\n  " + `cleave_rollout_state{instance="n1",state="done"} 1x60`,
			says:   "on n1",
		},
		"CleavePodNearLimit": {
			fires:  `cleave_pod_limit_used_ratio{instance="n1",namespace="shop",pod="web",uid="u",kind="emptyDir",name="cache"} 0.1x58 0.81`, // at once
			silent: `cleave_pod_limit_used_ratio{instance="n1",namespace="shop",pod="web",uid="u",kind="pod"} 0.79x60`,
			says:   "shop/web uses 81% of the limit of its emptyDir cache",
		},
		"CleaveClaimNearSize": {
			fires: `cleave_claim_used_bytes{instance="n1",namespace="shop",persistentvolumeclaim="db"} 90x60
  cleave_claim_size_bytes{instance="n1",namespace="shop",persistentvolumeclaim="db"} 100x60`,
			silent: `cleave_claim_used_bytes{instance="n1",namespace="shop",persistentvolumeclaim="db"} 70x60
  cleave_claim_size_bytes{instance="n1",namespace="shop",persistentvolumeclaim="db"} 100x60
  cleave_claim_used_bytes{instance="n1",namespace="shop",persistentvolumeclaim="size-unknown"} 90x60`,
			says: "shop/db uses 90%",
		},
		"CleaveStorageBroken": {
			fires: `cleave_storage_broken{instance="n1"} 0x57 1x3
  cleave_findings{instance="n1",kind="read-only",severity="critical",device="8:1"} _x58 1x3`,
			silent: `cleave_storage_broken{instance="n1"} 1x57 0x3
  cleave_findings{instance="n1",kind="short",severity="error",device="8:1"} 1x60`,
			says: "Storage on n1 is broken: read-only",
		},
		"CleavePodsCannotStart": {
			fires: `cleave_findings{instance="n1",kind="runtime-down",severity="critical"} 1x60
  cleave_storage_broken{instance="n1"} 0x60`,
			silent: `cleave_findings{instance="n1",kind="read-only",severity="critical",device="8:1"} 1x60
  cleave_storage_broken{instance="n1"} 1x60
  cleave_findings{instance="n2",kind="pods-wait",severity="warning"} 1x60`,
			says: "start on n1: runtime-down",
		},
		"CleaveFilesystemErrors": {
			fires:  `cleave_findings{instance="n1",kind="filesystem-errors",severity="error",device="8:1"} 1x60`,
			silent: `cleave_findings{instance="n1",kind="filesystem-errors",severity="warning",device="8:1"} 1x60`,
			says:   "Device 8:1 on n1 has filesystem errors",
		},
		"CleaveHoldsPod": {
			fires:  `cleave_pod_hold_seconds{instance="n1",namespace="shop",pod="db-0",uid="u"} 240x60`,
			silent: `cleave_pod_hold_seconds{instance="n1",namespace="shop",pod="db-0",uid="u"} 240 stale`,
			says:   "keeps shop/db-0 from starting on n1 for another 4m",
		},
		"CleaveRolloutStopped": {
			fires:  `cleave_rollout_state{instance="n1",state="failed"} 1x60` + "\n  " + `cleave_rollout_state{instance="n2",state="stopped"} 1x60`,
			silent: `cleave_rollout_state{instance="n1",state="queued"} 1x60`,
			says:   "keeps 2 nodes",
		},
		"CleaveRolloutLeavesNodes": {
			fires: `cleave_rollout_state{instance="n1",state="unfit"} 1x60`, silent: `cleave_rollout_state{instance="n1",state="done"} 1x60`, says: "leaves 1 nodes unchanged",
		},
		"CleaveFilesystemFillsSoon": {
			fires:  `cleave_filesystem_short_in_seconds{instance="n1",role="nodefs",device="8:1",mountpoint="/",grower=""} 240x60`,
			silent: `cleave_filesystem_short_in_seconds{instance="n1",role="nodefs",device="8:1",mountpoint="/",grower=""} 3000x60`,
			says:   "8:1 on n1 will be short in 4m",
		},
		"CleaveFilesystemLow": {
			fires:  `cleave_filesystem_short{instance="n1",device="8:1"} 1x60` + "\n  " + `cleave_filesystem_kubelet_evicts{instance="n1",device="8:1"} 0x60`,
			silent: `cleave_filesystem_short{instance="n1",device="8:1"} 0x60` + "\n  " + `cleave_filesystem_kubelet_evicts{instance="n1",device="8:1"} 0x60`,
			says:   "8:1 on n1",
		},
		"CleaveKubeletEvicts": {
			fires:  `cleave_kubelet_eviction_age_seconds{instance="n1",reason="node-space"} _x56 20 stale`, // cleave's pod was next
			silent: `cleave_kubelet_eviction_age_seconds{instance="n1",reason="node-space"} 0+60x60`,
			says:   "The kubelet on n1",
		},
		"CleaveDown": {
			fires:  `cleave_rollout_state{instance="n1",state="done"} 1x60`,
			silent: `cleave_rollout_state{instance="n1",state="done"} 1x60` + "\n  " + `cleave_build_info{instance="n1"} 1x56 stale`, // a restart
			says:   "cleave on n1 is down",
		},
		"CleaveKeepsFailing": {
			fires:  `cleave_daemon_expected{instance="n1"} 1x60` + "\n  " + `cleave_build_info{instance="n1"}` + strings.Repeat(" 1 stale _ _", 15),
			silent: `cleave_daemon_expected{instance="n1"} 1x60` + "\n  " + `cleave_build_info{instance="n1"} 1x20 stale _x29 1x9`, // one outage
			says:   "cleave on n1 is down most",
		},
		"CleavePodsMissing": {
			fires:  `kube_daemonset_status_desired_number_scheduled{daemonset="cleave"} 3x60` + "\n  " + `cleave_rollout_state{instance="n1",state="done"} 1x20 stale`,
			silent: `kube_daemonset_status_desired_number_scheduled{daemonset="cleave"} 1x60` + "\n  " + `cleave_rollout_state{instance="n1",state="blocked"} 1x60`,
			says:   "missing on 3 nodes",
		},
		"CleaveFilesystemShortWithinHours": {
			fires:  `cleave_filesystem_short_in_seconds{instance="n1",role="nodefs",device="8:1",mountpoint="/",grower="shop/db"} 7200x60`,
			silent: `cleave_filesystem_short_in_seconds{instance="n1",role="nodefs",device="8:1",mountpoint="/",grower="shop/db"} 90000x60`,
			says:   "8:1 on n1 will be short in 2h",
		},
		"CleaveHostFillsFilesystem": {
			fires:  `cleave_filesystem_host_writer_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/",writer="rsyslog.service",path="/var/log/syslog"} _x58 1000x1`,
			silent: `cleave_filesystem_host_writer_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/",writer="rsyslog.service",path="/var/log/syslog"} 1000x30 stale`,
			says:   "rsyslog.service is filling device 8:1 on n1 with /var/log/syslog",
		},
		"CleaveFilesystemShort": {
			fires:  `cleave_filesystem_short{instance="n1",role="state",device="0:25",mountpoint="/run"} 1x60`,
			silent: `cleave_filesystem_short{instance="n1",role="state",device="0:25",mountpoint="/run"} 0x57 1x2`, // not for long enough
			says:   "0:25 on n1",
		},
		"CleaveCallsFailForSpace": {
			fires: `cleave_proxy_no_space_total{instance="n1"} 0x55 1x4`, silent: `cleave_proxy_no_space_total{instance="n1"} 3x60`, says: "on n1",
		},
		"CleaveFilesystemStuck": {
			fires:  `cleave_filesystem_stuck{instance="n1",role="imagefs",device="8:1",mountpoint="/images"} 1x60`,
			silent: `cleave_filesystem_stuck{instance="n1",role="imagefs",device="8:1",mountpoint="/images"} 0x60`,
			says:   "imagefs on n1",
		},
		"CleaveInodesShort": {
			fires: `cleave_filesystem_inodes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 1000x60
  cleave_filesystem_inodes_free{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 40x60`,
			silent: `cleave_filesystem_inodes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 1000x60
  cleave_filesystem_inodes_free{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 60x60`,
			says: "8:1 on n1 has 4%",
		},
		"CleaveBytesOfNobody": {
			fires: `cleave_filesystem_capacity_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 1000x60
  cleave_filesystem_unattributed_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 300x60`,
			silent: `cleave_filesystem_capacity_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 1000x60
  cleave_filesystem_unattributed_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} -300x60`,
			says: "30% of device 8:1",
		},
		"CleaveDeletedFilesOpen": {
			fires: `cleave_filesystem_capacity_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 1000x60
  cleave_filesystem_open_deleted_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 100x60`,
			silent: `cleave_filesystem_capacity_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 1000x60
  cleave_filesystem_open_deleted_bytes{instance="n1",role="nodefs",device="8:1",mountpoint="/"} 0x40 100x9`, // not for long enough
			says: "10% of device 8:1",
		},
		"CleaveFiguresOld": {
			fires: `cleave_survey_age_seconds{instance="n1"} 0+60x60`, silent: `cleave_survey_age_seconds{instance="n1"} 10x60`, says: "cleave on n1",
		},
		"CleaveDecidesNothing": {
			fires: `cleave_decider_blind{instance="n1"} 1x60`, silent: `cleave_decider_blind{instance="n1"} 0x60`, says: "cleave on n1",
		},
		"CleaveEvicts": {
			fires:  `cleave_evictions_total{instance="n1",reason="nodefs.available"} 0x55 1x4`, // the first after a start
			silent: `cleave_evictions_total{instance="n1",reason="nodefs.available"} 2x60`,
			says:   "on n1 for nodefs.available",
		},
		"CleaveEvictionsFail": {
			fires: `cleave_evictions_failed_total{instance="n1"} 0x55 1x4`, silent: `cleave_evictions_failed_total{instance="n1"} 1x60`, says: "on n1",
		},
		"CleaveDeletionsFreeTooLittle": {
			fires: `cleave_deletion_expected_bytes_total{instance="n1",kind="images",rule="GAP-25"} 0+100000000x60
  cleave_deletion_gained_bytes_total{instance="n1",kind="images",rule="GAP-25"} 0+10000000x60`,
			silent: `cleave_deletion_expected_bytes_total{instance="n1",kind="images",rule="GAP-25"} 0+100000000x60
  cleave_deletion_gained_bytes_total{instance="n1",kind="images",rule="GAP-25"} 0+99000000x60`,
			says: "on n1",
		},
		"CleaveAnswersUncorrected": {
			fires:  `cleave_proxy_fallbacks_total{instance="n1",method="ListContainers",reason="slow"} 0+5x60`,
			silent: `cleave_proxy_fallbacks_total{instance="n1",method="ListContainers",reason="slow"} 0+0.5x60`,
			says:   "ListContainers on n1",
		},
		"CleaveRuntimeAway": {
			fires: `cleave_proxy_calls_total{instance="n1",method="Version",code="OK"} 100x60
  cleave_proxy_calls_total{instance="n1",method="Version",code="Unavailable"} 0+60x60`,
			silent: `cleave_proxy_calls_total{instance="n1",method="Version",code="OK"} 0+600x60
  cleave_proxy_calls_total{instance="n1",method="ImageFsInfo",code="Unavailable"} 0+100x60
  cleave_proxy_calls_total{instance="n1",method="Version",code="Unavailable"} 0+1x60`,
			says: "on n1",
		},
		"CleaveKubeletSeesWrongDisks": {
			fires:  `cleave_kubelet_summary_right{instance="n1"} 0x60`,
			silent: "cleave_kubelet_summary_right{instance=\"n1\"} 1x60\n  cleave_kubelet_problems{instance=\"n1\"} 0x60",
			says:   "The kubelet on n1",
		},
		"CleaveRecordsLost": {
			fires:  `cleave_records_total{instance="n1",result="dropped"} 0x55 3x4`,
			silent: `cleave_records_total{instance="n1",result="written"} 0+3x60`,
			says:   "on n1",
		},
	}
}

// Each rule fires for its problem and not for a healthy node, evaluated by Prometheus's own engine.
func TestEachAlertFiresAndRests(t *testing.T) {
	t.Parallel()
	all := trials()
	for name, r := range shipped(t) {
		tc, ok := all[name]
		if !ok {
			t.Errorf("%s is not tried", name)
			continue
		}
		delete(all, name)
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if summary, ok := firing(t, r, tc.fires); !ok {
				t.Error("it does not fire")
			} else if !strings.Contains(summary, tc.says) {
				t.Errorf("it says %q, want %q in it", summary, tc.says)
			}
			if summary, ok := firing(t, r, tc.silent); ok {
				t.Errorf("it fires where all is well: %s", summary)
			}
		})
	}
	for name := range all {
		t.Errorf("%s is tried and not shipped", name)
	}
}

// firing evaluates a rule for an hour, and says whether it fires at the end, and with which summary.
func firing(t *testing.T, r rule, series string) (summary string, _ bool) {
	t.Helper()
	const until = 59 * time.Minute
	for _, f := range evaluate(t, "load 1m\n  "+series, until, r) {
		if f.until == until {
			return f.summary, true
		}
	}
	return "", false
}

// fired is an alert from its first firing to its last. text is its first summary and description, summary its last one.
type fired struct {
	name, text, summary string
	at, until           time.Duration
}

// evaluate runs rules on the series of a load command, each at its interval, and returns their alerts in order.
func evaluate(t *testing.T, load string, until time.Duration, all ...rule) (out []fired) {
	t.Helper()
	store := promqltest.LoadedStorage(t, load)
	defer store.Close() //nolint:errcheck // it is in memory
	query := rules.EngineQueryFunc(promqltest.NewTestEngine(t, false, 5*time.Minute, 100_000), store)
	for _, r := range all {
		expr, err := parser.NewParser(parser.Options{}).ParseExpr(r.Expr)
		if err != nil {
			t.Fatal(err)
		}
		rule := rules.NewAlertingRule(r.Alert, expr, time.Duration(r.For), time.Duration(r.KeepFiringFor), labels.FromMap(r.Labels), labels.FromMap(r.Annotations), labels.EmptyLabels(), "", true, slog.Default())
		seen := map[string]int{}
		for at := time.Duration(0); at <= until; at += r.every {
			if _, err := rule.Eval(t.Context(), 0, time.Unix(0, 0).Add(at), query, nil, 0); err != nil {
				t.Fatal(err)
			}
			for _, a := range rule.ActiveAlerts() {
				if a.State != rules.StateFiring {
					continue
				}
				key, summary := fmt.Sprint(a.Labels, a.FiredAt), a.Annotations.Get("summary")
				text := summary + ". " + a.Annotations.Get("description")
				if strings.Contains(text, "<error") || strings.Contains(text, "<no value>") {
					t.Fatalf("%s says: %s", r.Alert, text)
				}
				if _, ok := seen[key]; !ok {
					seen[key], out = len(out), append(out, fired{name: r.Alert, text: text, at: at})
				}
				out[seen[key]].until, out[seen[key]].summary = at, summary
			}
		}
	}
	slices.SortStableFunc(out, func(a, b fired) int { return cmp.Compare(a.at, b.at) })
	return out
}

// The dashboard uses existing metrics.
func TestDashboardUsesExistingMetrics(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(dashboardFile)
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct {
			ID      int    `json:"id"`
			Title   string `json:"title"`
			Type    string `json:"type"`
			Targets []struct {
				Expr string `json:"expr"`
			} `json:"targets"`
		} `json:"panels"`
		Templating struct {
			List []struct {
				Name string `json:"name"`
			} `json:"list"`
		} `json:"templating"`
	}
	if err := json.Unmarshal(text, &dashboard); err != nil {
		t.Fatal(err)
	}
	ids, queries := map[int]bool{}, 0
	for _, p := range dashboard.Panels {
		if ids[p.ID] || p.Title == "" {
			t.Errorf("panel %d, %q: each has a number and a title of its own", p.ID, p.Title)
		}
		ids[p.ID] = true
		if p.Type != "row" && len(p.Targets) == 0 {
			t.Errorf("%s asks for nothing", p.Title)
		}
		for _, target := range p.Targets {
			queries++
			usesWhatThereIs(t, p.Title, strings.NewReplacer("$__rate_interval", "5m", "$instance", ".*").Replace(target.Expr))
		}
	}
	if queries < 20 {
		t.Errorf("only %d queries", queries)
	}
}
