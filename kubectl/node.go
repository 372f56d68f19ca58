package kubectl

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"

	"github.com/cleave-cri/cleave/agent/view/gateway"
)

// Pod names a pod, and its node if the API server is not to be asked for that.
type Pod struct{ Namespace, Name, Node string }

func (c *Cluster) gatewayOf(ctx context.Context, node string) (forward, error) {
	pods, err := c.gateways(ctx, node)
	if err != nil {
		return forward{}, err
	}
	return forward{c, pods[0]}, nil
}

// report writes a node's answer.
func (c *Cluster) report(ctx context.Context, w io.Writer, node, path string, query url.Values) error {
	f, err := c.gatewayOf(ctx, node)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	body, err := f.get(ctx, path, query)
	if err != nil {
		return fmt.Errorf("node %s: %w", node, err)
	}
	_, err = w.Write(body)
	return err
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
func (c *Cluster) Status(ctx context.Context, w io.Writer, node string) error {
	return c.report(ctx, w, node, gateway.StatusPath, nil)
}

// Du writes `cleave du` of a pod, or of one of its containers.
func (c *Cluster) Du(ctx context.Context, w io.Writer, p Pod, container string, top int, inodes bool) error {
	query := url.Values{"namespace": {p.Namespace}, "pod": {p.Name}, "container": {container}, "top": {strconv.Itoa(top)}}
	if inodes {
		query.Set("unit", "inodes")
	}
	return c.reportOf(ctx, w, p, gateway.DuPath, query)
}

// Explain writes `cleave explain` of a pod.
func (c *Cluster) Explain(ctx context.Context, w io.Writer, p Pod) error {
	return c.reportOf(ctx, w, p, gateway.ExplainPath, url.Values{"pod": {p.Namespace + "/" + p.Name}})
}

// View serves a node's page on a port of the loopback until ctx ends; 0 takes a free one. Other
// users of this machine reach that port too, so each request needs the token in the printed link.
func (c *Cluster) View(ctx context.Context, w io.Writer, node string, port int) error {
	if err := c.Status(ctx, io.Discard, node); err != nil {
		return err
	}
	f, err := c.gatewayOf(ctx, node)
	if err != nil {
		return err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", "127.0.0.1:"+strconv.Itoa(port))
	if err != nil {
		return fmt.Errorf("serve the page: %w; choose another --port", err)
	}
	_, taken, _ := net.SplitHostPort(l.Addr().String()) //nolint:errcheck // a listener's address has both
	token := rand.Text()
	fmt.Fprintf(w, "Serving the page of %s until Ctrl-C. Keep this link secret:\n\n  http://localhost:%s/?token=%s\n", node, taken, token)
	proxy := gateway.Proxy(f, func(err error) string { return err.Error() })
	return gateway.Run(ctx, l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.URL.Query().Get("token")), []byte(token)) != 1 {
			http.Error(w, "the token is missing or wrong: use the link that `kubectl cleave view` printed", http.StatusForbidden)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
}
