package fleet

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/sys/atomicwriter"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/toolchain/distro"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

const prometheusAddress = "127.0.0.1:9090"

// prometheusConfig scrapes as the chart's PodMonitor does. Debian's Prometheus can't ask Kubernetes for targets, so the test lists them.
const prometheusConfig = `global: {scrape_interval: %s, evaluation_interval: %s}
rule_files: [alerts.yaml]
scrape_configs: [{job_name: cleave, honor_labels: true, file_sd_configs: [{files: [targets.json]}]}]
`

// prometheus runs on the control plane, with the shipped alerts.
type prometheus struct{ node *node }

func startPrometheus(t *testing.T, n *node, scrapeEvery, evaluateEvery time.Duration) prometheus {
	t.Helper()
	files, err := distro.Unpacked(t.Context(), "prometheus")
	check(t, err)
	check(t, n.Put(rootfs.Files{
		"/opt/prometheus/prometheus":     {From: files + "/usr/bin/prometheus"},
		"/opt/prometheus/prometheus.yml": {Content: fmt.Sprintf(prometheusConfig, scrapeEvery, evaluateEvery)},
		"/opt/prometheus/alerts.yaml":    {From: checkout + "/deploy/alerts.yaml"},
	}))
	n.sh(t, "systemd-run --unit=prometheus --working-directory=/opt/prometheus /opt/prometheus/prometheus --config.file=prometheus.yml "+
		"--storage.tsdb.path=data --web.listen-address="+prometheusAddress)
	p := prometheus{n}
	var listing sync.WaitGroup
	listing.Go(func() {
		for ; t.Context().Err() == nil; <-time.After(time.Second) {
			if err := p.listTargets(t.Context()); err != nil && t.Context().Err() == nil {
				t.Log("list Prometheus's targets:", err)
			}
		}
	})
	t.Cleanup(listing.Wait)
	if p.finds(t, 30*time.Second, "vector(1)"); t.Failed() {
		t.FailNow()
	}
	return p
}

// listTargets writes the addresses of the chart's pods, each with its node as the instance.
func (p prometheus) listTargets(ctx context.Context) error {
	pods, err := p.node.cluster.Client.CoreV1().Pods("cleave").List(ctx, metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=cleave", FieldSelector: "status.phase=Running"})
	if err != nil {
		return err
	}
	var targets []string
	for _, pod := range pods.Items {
		targets = append(targets, fmt.Sprintf(`{"targets": ["%s:9753"], "labels": {"instance": %q}}`, pod.Status.PodIP, pod.Spec.NodeName))
	}
	return atomicwriter.WriteFile(p.node.Path("/opt/prometheus/targets.json"), []byte("["+strings.Join(targets, ",")+"]"), 0o644)
}

// query returns the number of series of an expression, and the whole answer.
func (p prometheus) query(t *testing.T, expression string) (series int, answer string) {
	t.Helper()
	_, answer = p.node.fetch(t, "http://"+prometheusAddress+"/api/v1/query?query="+url.QueryEscape(expression))
	var parsed struct{ Data struct{ Result []any } }
	if json.Unmarshal([]byte(answer), &parsed) != nil {
		return 0, answer
	}
	return len(parsed.Data.Result), answer
}

// finds waits until each expression has exactly one series, all at the same time.
func (p prometheus) finds(t *testing.T, within time.Duration, expressions ...string) {
	t.Helper()
	for end := time.Now().Add(within); ; <-time.After(time.Second) {
		var wrong []string
		for _, e := range expressions {
			if series, _ := p.query(t, e); series != 1 {
				first, _, _ := strings.Cut(e, " ")
				_, answer := p.query(t, first)
				wrong = append(wrong, fmt.Sprintf("%s has %d series: %s", e, series, answer))
			}
		}
		if len(wrong) == 0 {
			return
		}
		if time.Now().After(end) {
			t.Errorf("after %s:\n%s\n%s", within, strings.Join(wrong, "\n"), p.node.sh(t, "journalctl --no-pager -n 3 -u prometheus"))
			return
		}
	}
}
