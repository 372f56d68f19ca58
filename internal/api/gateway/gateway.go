// Package gateway passes requests from a pod's network on to the socket of `cleave view`, and has
// the paths and types of the reports there. It is part of `kubectl cleave` too, so it builds on every
// system.
package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// DefaultSocket is that of `cleave view`. It has a folder of its own, which can be shared without cleave's other sockets.
	DefaultSocket = "/run/cleave-view/view.sock"
	// MetricsAddress is where a pod serves metrics.
	MetricsAddress = ":9753"
	// ReportsPort is the port on a pod's loopback for everything else.
	ReportsPort = "9754"
)

// The paths beside the page. All but the first four answer with the text of the command of that
// name.
const (
	MetricsPath = "/metrics"
	// DisksPath answers with a list of [Disk] in JSON.
	DisksPath = "/disks"
	// PodsPath answers with a list of podusage.Pod in JSON.
	PodsPath = "/pods"
	// PeaksPath answers with a sizing.NodeUsage in JSON.
	PeaksPath = "/peaks"
	// StatusPath takes the parameters all=1 and format=json.
	StatusPath = "/status"
	// DuPath takes the parameters namespace, pod, container, top, unit=inodes, limit, entries-per-second and format=json.
	DuPath = "/du"
	// ExplainPath takes the parameter pod, as namespace/name.
	ExplainPath = "/explain"
	// EvictionsPath takes the same, and answers with episode.Facts in JSON.
	EvictionsPath = "/evictions"
	// InstalledPath answers with nothing if cleave runs and all of its install is in effect.
	InstalledPath = "/installed"
	// ReadyPath answers with nothing.
	ReadyPath = "/ready"
)

// Proxy passes GET requests on through a transport, with their host name and all else that the page
// checks. failed words an error of the transport.
func Proxy(transport http.RoundTripper, failed func(error) string) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /", &httputil.ReverseProxy{
		Transport: transport,
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", "localhost" },
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, failed(err), http.StatusServiceUnavailable)
		},
	})
	return mux
}

// Relay passes GET requests on to the socket of `cleave view`. state is as for [Serve].
func Relay(socket, state string) http.Handler {
	return Proxy(toSocket(socket), func(err error) string {
		if state != "" {
			r := readRollout(state)
			return fmt.Sprintf("cleave does not answer on this node. %s: %s", r.State, r.Message)
		}
		return fmt.Sprintf("cleave-view.service does not answer on this node (%v): see the log of this pod's container rollout", err)
	})
}

// Serve passes requests on to a socket until ctx ends: those for metrics from one address, and all
// from another. state is the file with the node's [Rollout]; empty if there is none.
func Serve(ctx context.Context, socket, metrics, reports, state string) error {
	proxy := Relay(socket, state)
	open := http.NewServeMux()
	open.HandleFunc("GET /healthz", func(http.ResponseWriter, *http.Request) {})
	if state != "" {
		serveRollout(open, socket, state)
	} else {
		open.HandleFunc("GET "+MetricsPath, func(w http.ResponseWriter, r *http.Request) {
			r.Host = "localhost"
			proxy.ServeHTTP(w, r)
		})
	}
	group, ctx := errgroup.WithContext(ctx)
	serve := func(address string, h http.Handler) {
		group.Go(func() error {
			l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
			if err != nil {
				return err
			}
			return Run(ctx, l, h)
		})
	}
	serve(metrics, open)
	serve(reports, proxy)
	return group.Wait()
}

// Run serves on a listener until ctx ends.
func Run(ctx context.Context, l net.Listener, h http.Handler) error {
	server := &http.Server{
		Handler: h, ConnState: new(connections).track, MaxHeaderBytes: 64 << 10,
		ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 10 * time.Second, WriteTimeout: 2 * time.Minute,
	}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() //nolint:errcheck // it is over
	if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
