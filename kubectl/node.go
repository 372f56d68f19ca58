package kubectl

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

// Pod names a pod, and its node if the API server is not to be asked for that.
type Pod struct{ Namespace, Name, Node string }

// reachChart is [Cluster.reach], but starts no pod in place of the chart's.
func (c *Cluster) reachChart(ctx context.Context, node string) (_ forward, end func(), _ error) {
	if pods, _ := c.gateways(ctx, node); len(pods) > 0 && !c.Debug.Always { //nolint:errcheck // the next call reports it
		return c.forwardTo(pods[0]), func() {}, nil
	}
	return c.reach(ctx, node, false)
}

// reach returns the way to the pod that answers for a node: the chart's, or else one that it starts. The caller has to call
// end, unless there is an error.
func (c *Cluster) reach(ctx context.Context, node string, forPage bool) (_ forward, end func(), _ error) {
	var noChart error
	if !c.Debug.Always {
		var pod *corev1.Pod
		if pod, noChart = c.chartPodFor(ctx, node); noChart != nil && !errors.Is(noChart, errMayNot) {
			return forward{}, nil, noChart
		}
		if pod != nil {
			// This needs the node's daemon, so an error is not about the user's question.
			if noChart = c.askGateway(ctx, *pod, gateway.DisksPath, new(json.RawMessage)); noChart == nil || ctx.Err() != nil {
				return c.forwardTo(*pod), func() {}, ctx.Err()
			}
			if !errors.Is(noChart, errMayNot) {
				fmt.Fprintf(c.Debug.Notice, "! %s: %s\nA short-lived pod is to answer in place of the chart's.\n", node, noChart)
			}
		}
	}
	f, end, err := c.startDebugPod(ctx, node, debugSpec{forPage: forPage})
	if errors.Is(err, errMayNot) && errors.Is(noChart, errMayNot) {
		err = fmt.Errorf("with cleave's chart: %w\nwithout it: %w", noChart, err)
	}
	return f, end, err
}

// report writes a node's answer, or as much of it as there is.
func (c *Cluster) report(ctx context.Context, w io.Writer, node, path string, query url.Values) error {
	f, end, err := c.reach(ctx, node, false)
	if err != nil {
		if path == gateway.StatusPath && !c.JSON && ctx.Err() == nil && (errors.Is(err, errNotStarted) || errors.Is(err, errNoMachine) || errors.Is(err, errMayNot)) {
			fmt.Fprint(w, c.kubeletsView(ctx, node, err))
		}
		return orOnTheNode(err, "cleave")
	}
	defer end()
	if err := c.writeReport(ctx, w, f.ask, c.advice(f.pod), path, query); err != nil {
		return fmt.Errorf("node %s: %w", node, err)
	}
	return nil
}

// orOnTheNode adds the way out to the error of a pod that did not start.
func orOnTheNode(err error, command string) error {
	if errors.Is(err, errNotStarted) {
		return fmt.Errorf("%w. On the node itself `%s` works even then", err, command)
	}
	return err
}

// duHint is in the answer of a search that has run out of time.
const duHint = " (--limit gives more, --entries-per-second looks at more in it)"

func (c *Cluster) writeReport(ctx context.Context, w io.Writer, ask asker, advice gateway.Advice, path string, query url.Values) error {
	text := func(w io.Writer, body []byte) error {
		var r gateway.Report
		if json.Unmarshal(body, &r) != nil {
			r = reportIn(string(body))
		}
		return advice.Report(r).WriteText(w)
	}
	limit, early := cmp.Or(c.Limit, DefaultLimit), func(body []byte) {
		fmt.Fprintln(c.Debug.Notice, "So far:")
		_ = text(c.Debug.Notice, body) //nolint:errcheck // like any notice
		fmt.Fprintln(c.Debug.Notice)
	}
	if query.Set("format", gateway.AsReport); c.JSON {
		query.Set("format", "json")
		early = nil
	}
	if path == gateway.DuPath { // the node keeps to the limit itself
		limit += callLimit
	}
	got, unfinished := c.follow(ctx, ask, path, query, limit, early)
	var err error
	switch {
	case len(got.body) == 0:
	case c.JSON && !json.Valid(got.body):
		err = errors.New("its cleave is too old for --output: upgrade the chart, or give --debug-pod")
	case path == gateway.DuPath && got.counted == "": // an older cleave has fixed limits
		_, err = w.Write(bytes.ReplaceAll(got.body, []byte(duHint), []byte(" (this node's cleave is too old for --limit; give --debug-pod)")))
	case c.JSON || path == gateway.DuPath:
		_, err = w.Write(got.body)
	default:
		err = text(w, got.body)
	}
	return cmp.Or(unfinished, err, ctx.Err())
}

func (c *Cluster) reportOf(ctx context.Context, w io.Writer, p Pod, path string, query url.Values) (err error) {
	if p.Node == "" {
		if p.Node, err = c.nodeOf(ctx, p.Namespace, p.Name); err != nil {
			return err
		}
	}
	return c.report(ctx, w, p.Node, path, query)
}

// Status writes `cleave status` of a node.
func (c *Cluster) Status(ctx context.Context, w io.Writer, node string, all bool) error {
	query := url.Values{}
	if all {
		query.Set("all", "1")
	}
	return c.report(ctx, w, node, gateway.StatusPath, query)
}

// Du writes `cleave du` of a pod, or of one of its containers. If the namespace has no such pod, the names of pod and
// container are taken for those of a namespace and a pod.
func (c *Cluster) Du(ctx context.Context, w io.Writer, p Pod, container string, top int, inodes bool) error {
	if container != "" {
		_, unknown := c.nodeOf(ctx, p.Namespace, p.Name)
		if _, err := c.nodeOf(ctx, p.Name, container); unknown != nil && (err == nil || p.Node == "" && (errors.Is(unknown, errNoPod) || errors.Is(unknown, errMayNot))) {
			p.Namespace, p.Name, container = p.Name, container, ""
		}
	}
	query := url.Values{"namespace": {p.Namespace}, "pod": {p.Name}, "container": {container}, "top": {strconv.Itoa(top)}}
	if inodes {
		query.Set("unit", "inodes")
	}
	if c.Limit != 0 {
		query.Set("limit", c.Limit.String())
	}
	if c.EntriesPerSecond != 0 {
		query.Set("entries-per-second", strconv.Itoa(c.EntriesPerSecond))
	}
	err := c.reportOf(ctx, w, p, gateway.DuPath, query)
	var gone corev1.Pod
	if err != nil && get(ctx, c.api.Get().Prefix("api", "v1").Namespace(p.Namespace).Resource("pods").Name(p.Name), &gone) == nil && gone.Status.Reason == "Evicted" {
		return fmt.Errorf("pod %[1]s/%[2]s was evicted, and its files are gone: `kubectl cleave explain %[1]s/%[2]s` says why", p.Namespace, p.Name)
	}
	return err
}

// View serves a node's page on a port of the loopback until ctx ends; 0 takes a free one. Other
// users of this machine reach that port too, so each request needs the token in the printed link.
func (c *Cluster) View(ctx context.Context, w io.Writer, node string, port int) error {
	f, end, err := c.reach(ctx, node, true)
	if err != nil {
		return err
	}
	defer end()
	if _, err := f.get(ctx, gateway.StatusPath, nil); err != nil {
		return fmt.Errorf("node %s: %w", node, err)
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:"+strconv.Itoa(port))
	if err != nil {
		return fmt.Errorf("serve the page: %w; choose another --port", err)
	}
	token := rand.Text()
	// Not localhost: a browser would try ::1 first, where another user may listen.
	fmt.Fprintf(w, "Serving the page of %s until Ctrl-C. Keep this link secret:\n\n  http://%s/?token=%s\n", node, l.Addr(), token)
	proxy := gateway.Proxy(advisedPage{f, c.advice(f.pod)}, func(err error) string { return err.Error() })
	return gateway.Run(ctx, l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.URL.Query().Get("token")), []byte(token)) != 1 {
			http.Error(w, "the token is missing or wrong: use the link that the plugin printed", http.StatusForbidden)
			return
		}
		if r.Host == l.Addr().String() { // the node's page accepts only localhost
			if r.Header.Get("Origin") == "http://"+r.Host {
				r.Header.Del("Origin")
			}
			r.Host = "localhost"
		}
		proxy.ServeHTTP(w, r)
	}))
}
