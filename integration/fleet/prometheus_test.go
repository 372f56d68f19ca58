package fleet

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/rootfs"
)

const prometheusAddress = "127.0.0.1:9090"

// prometheusConfig finds the chart's pods, and labels them as its PodMonitor does.
const prometheusConfig = `global: {scrape_interval: %s, evaluation_interval: %s}
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: cleave
    honor_labels: true
    kubernetes_sd_configs: [{role: pod, kubeconfig_file: /etc/kubernetes/admin.conf, namespaces: {names: [cleave]}}]
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: metrics, action: keep}
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: instance}
`

// prometheus runs on the control plane, with the shipped alerts.
type prometheus struct{ node *node }

func startPrometheus(t *testing.T, n *node, scrapeEvery, evaluateEvery time.Duration) prometheus {
	t.Helper()
	program, err := exec.LookPath("prometheus")
	check(t, err)
	check(t, n.Put(rootfs.Files{
		"/opt/prometheus/prometheus": {From: program}, "/opt/prometheus/prometheus.yml": {Content: fmt.Sprintf(prometheusConfig, scrapeEvery, evaluateEvery)},
		"/opt/prometheus/alerts.yaml": {From: checkout + "/deploy/alerts.yaml"},
	}))
	n.sh(t, "systemd-run --unit=prometheus --working-directory=/opt/prometheus /opt/prometheus/prometheus --config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address="+prometheusAddress)
	return prometheus{n}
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
