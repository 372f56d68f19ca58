// Package web provides cleave's metrics for programs, in the text format of Prometheus. It does not
// depend on the sources of the values: internal/view/metrics computes them. Only cleave itself may
// import it. It imports nothing else of this module but internal/lib/clamp.
//
// Every metric's name begins with cleave_. docs/metrics.md lists them all, which a test checks.
package web

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Kubelet is the view of the disks of a kubelet in mode crio.
type Kubelet struct {
	// Split says that two disks were reported to the kubelet.
	Split bool
	// SummaryRight says whether its summary shows the disks as they are; nil while unknown.
	SummaryRight *bool
	// Problems is how many things keep the kubelet from seeing the disks as they are; `cleave
	// status` names them.
	Problems int
	// Unmeasured is how many containers it does not measure until they are recreated.
	Unmeasured int
}

// collector gets new values for each request.
type collector struct {
	metrics []metric
	values  func() Values
}

var _ prometheus.Collector = collector{}

// Describe implements [prometheus.Collector].
func (c collector) Describe(to chan<- *prometheus.Desc) {
	for _, m := range c.metrics {
		to <- m.description
	}
}

// Collect implements [prometheus.Collector].
func (c collector) Collect(to chan<- prometheus.Metric) {
	v := c.values()
	for _, m := range c.metrics {
		put := func(got prometheus.Metric, err error) {
			if err != nil {
				got = prometheus.NewInvalidMetric(m.description, err)
			}
			to <- got
		}
		value := prometheus.GaugeValue
		if m.kind == counter {
			value = prometheus.CounterValue
		}
		m.collect(&v, putter{
			value: func(x float64, labels ...string) {
				put(prometheus.NewConstMetric(m.description, value, x, valid(labels)...))
			},
			histogram: func(count uint64, sum float64, buckets map[float64]uint64, labels ...string) {
				put(prometheus.NewConstHistogram(m.description, count, sum, buckets, valid(labels)...))
			},
		})
	}
}

// valid makes labels valid UTF-8, because a single invalid one would spoil all metrics. Names in
// Kubernetes are valid; paths need not be.
func valid(labels []string) []string {
	for i, l := range labels {
		labels[i] = strings.ToValidUTF8(l, "\ufffd")
	}
	return labels
}

// scrapesAtOnce is how many responses are made at a time; further clients get an error and have to
// retry.
const scrapesAtOnce = 2

// Metrics serves the metrics of what values returns, which is called for each request and must not
// block. It has its own registry: what libraries register globally is not in it.
func Metrics(values func() Values) (http.Handler, error) {
	registry := prometheus.NewRegistry()
	if err := registry.Register(collector{metrics(), values}); err != nil {
		return nil, fmt.Errorf("register metrics: %w", err)
	}
	// If one value can't be shown, the others still are.
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: scrapesAtOnce}), nil
}

// serveTimeout limits each phase of a request over the network.
const serveTimeout = 10 * time.Second

// Server serves metrics, and nothing else, to every client that can connect.
func Server(metrics http.Handler) *http.Server {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", metrics)
	return &http.Server{
		Handler: mux, ReadHeaderTimeout: serveTimeout, ReadTimeout: serveTimeout, WriteTimeout: serveTimeout, IdleTimeout: time.Minute,
		MaxHeaderBytes: 16 << 10,
	}
}

// Document writes the table of all metrics in docs/metrics.md.
func Document(w io.Writer) error {
	lines := []string{"| metric | kind | labels | meaning |", "| --- | --- | --- | --- |"}
	for _, m := range metrics() {
		labels := "–"
		if len(m.labels) > 0 {
			labels = "`" + strings.Join(m.labels, "`, `") + "`"
		}
		lines = append(lines, fmt.Sprintf("| `%s` | %s | %s | %s |", m.name, m.kind, labels, m.help))
	}
	_, err := io.WriteString(w, strings.Join(lines, "\n")+"\n")
	return err
}

// LabelsOf are the labels of a metric, by its name in queries: a histogram has three series.
func LabelsOf(name string) ([]string, error) {
	switch name { // the Helm chart's gateway adds these
	case "cleave_rollout_state":
		return []string{"state"}, nil
	case "cleave_daemon_expected":
		return nil, nil
	}
	for _, m := range metrics() {
		switch {
		case m.name == name:
			return m.labels, nil
		case m.kind == histogram && name == m.name+"_bucket":
			return append([]string{"le"}, m.labels...), nil
		case m.kind == histogram && (name == m.name+"_count" || name == m.name+"_sum"):
			return m.labels, nil
		}
	}
	return nil, fmt.Errorf("there is no such metric: %s", name)
}
