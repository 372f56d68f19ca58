package live

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/net/netutil"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/inpod"
	"github.com/cleave-cri/cleave/internal/lib/kernelcache"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

const (
	// mostConnections bounds the memory that callers without the token can take. More wait.
	mostConnections = 128
)

// ServeSocket serves the page on a unix socket that only root may use, until ctx ends.
func (n *Node) ServeSocket(ctx context.Context, out io.Writer, path string) error {
	if os.Geteuid() != 0 {
		return errors.New("serve the page: its socket and cleave's are root's: run it as root")
	}
	page, err := n.page(ctx, defaultPeriod, pastEvictions{}, nil)
	if err != nil {
		return err
	}
	if path, err = filepath.Abs(path); err != nil {
		return fmt.Errorf("serve the page: %w", err)
	}
	if err := unixsock.EnsureFolder(path); err != nil {
		return err
	}
	l, err := unixsock.Listen(path, unixsock.RootOnly)
	if err != nil {
		return fmt.Errorf("serve the page: %w; --socket names another path", err)
	}
	l.SetUnlinkOnClose(true)
	fmt.Fprintf(out, "Serving the page until Ctrl-C. On your own machine run\n\n  ssh -N -L %s %s\n\nand open http://localhost:8080/\n", shell.Quote("8080:"+path), shell.Quote("root@"+page.Title))
	return serve(ctx, l, n.handler(access{}))
}

// ServeGateway serves the page on such a socket until ctx ends.
func (n *Node) ServeGateway(ctx context.Context, path string) error {
	l, err := inpod.ListenForGateway(path)
	if err != nil {
		return err
	}
	return serve(ctx, l, n.handler(access{}))
}

// ServeTCP serves the page on a TCP address until ctx ends, to requests that have a new token.
func (n *Node) ServeTCP(ctx context.Context, out io.Writer, address string) error {
	host, _, err := net.SplitHostPort(address)
	if err != nil || host == "" || net.ParseIP(host).IsUnspecified() {
		return fmt.Errorf("serve the page on %q: give the host and port that the browser will use, such as localhost:8080", address)
	}
	if _, err := n.page(ctx, defaultPeriod, pastEvictions{}, nil); err != nil {
		return err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("serve the page: %w; choose another --address", err)
	}
	ip, port, err := net.SplitHostPort(l.Addr().String())
	if err != nil {
		return errors.Join(err, l.Close())
	}
	if strings.EqualFold(host, "localhost") {
		host = ip // a browser may try ::1 first, where another user may listen
	}
	a := access{address: net.JoinHostPort(host, port), token: rand.Text()}
	fmt.Fprintf(out, "Serving the page until Ctrl-C. Keep this link secret:\n\n  http://%s/?token=%s\n", a.address, a.token)
	if !net.ParseIP(ip).IsLoopback() {
		fmt.Fprintln(out, "\nThe connection is not encrypted. On an untrusted network use the socket with ssh.")
	}
	return serve(ctx, netutil.LimitListener(l, mostConnections), n.handler(a))
}

// ServeDebugPod serves the page and the reports on a port of loopback until ctx ends, to requests that have a token.
// stop ends the peer's measurement.
func (n *Node) ServeDebugPod(ctx context.Context, port int, token string, stop func()) error {
	l, err := gateway.ListenInPod(ctx, port)
	if err != nil {
		return err
	}
	return serve(ctx, netutil.LimitListener(l, mostConnections), n.inDebugPod(access{token: token}, stop, kernelcache.Drop))
}

// inDebugPod calls drop before each answer after which the plugin may have the pod killed. An answer ends when its handler returns.
func (n *Node) inDebugPod(a access, stop, drop func()) http.Handler {
	handler := n.handler(a)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.URL.Path == gateway.EndPath && a.refusal(r) == "" {
			stop()
			n.searches.stop()
			drop()
			return
		}
		limited, cancel := context.WithTimeout(r.Context(), gateway.AnswerWithin)
		defer cancel()
		handler.ServeHTTP(w, r.WithContext(limited))
		if !n.searches.running() { // their walks still need what they have cached
			drop()
		}
	})
}

func serve(ctx context.Context, l net.Listener, h http.Handler) error {
	server := &http.Server{
		Handler: h, MaxHeaderBytes: 64 << 10,
		ReadHeaderTimeout: api.Timeout, IdleTimeout: api.Timeout, ReadTimeout: time.Minute, WriteTimeout: time.Minute,
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() //nolint:errcheck // it is over
	return api.Serve(server, l)
}
