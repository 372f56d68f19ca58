// Package gateway passes requests from a pod's network on to the socket of `cleave view`, and has
// the paths and types of the reports there. It is part of `kubectl cleave` too, so it builds on every
// system and imports nothing of ours.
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
	// MetricsAddress is where a pod serves metrics.
	MetricsAddress = ":9753"
	// ReportsPort is the port on a pod's loopback for everything else.
	ReportsPort = "9754"
)

// The paths beside the page. All but the first three answer with the text of the command of that
// name.
const (
	MetricsPath = "/metrics"
	// DisksPath answers with a list of [Disk] in JSON.
	DisksPath = "/disks"
	// PodsPath answers with a list of podusage.Pod in JSON.
	PodsPath = "/pods"
	// StatusPath takes the parameters all=1 and format=json.
	StatusPath = "/status"
	// DuPath takes the parameters namespace, pod, container, top, unit=inodes and format=json.
	DuPath = "/du"
	// ExplainPath takes the parameter pod, as namespace/name.
	ExplainPath = "/explain"
	// InstalledPath answers with nothing if cleave runs and all of its install is in effect.
	InstalledPath = "/installed"
	// ReadyPath answers with nothing.
	ReadyPath = "/ready"
)

// Disk is a filesystem of a node, by space or by inodes, whichever is closer to its threshold.
type Disk struct {
	Device string `json:"device"`
	// Holds names the kinds of data on it.
	Holds string `json:"holds"`
	// Inodes says that the figures count inodes instead of bytes.
	Inodes    bool   `json:"inodes,omitempty"`
	Available uint64 `json:"available"`
	Capacity  uint64 `json:"capacity"`
	// Threshold is what has to be available; 0 if there is none.
	Threshold uint64 `json:"threshold,omitempty"`
	// Room is the share of the disk that is available above the threshold; negative below it.
	Room  float64 `json:"room"`
	Short bool    `json:"short,omitempty"`
	// Largest is the pod or other holder that has most of it.
	Largest string `json:"largest,omitempty"`
	// ShortInSeconds is when it will be short at the rate of the last hours, Grower who grows most.
	ShortInSeconds *float64 `json:"shortInSeconds,omitempty"`
	Grower         string   `json:"grower,omitempty"`
	// Stuck says that it does not answer. Failing says that calls to the runtime have just failed for
	// lack of space or a pod's memory volume is full, and that this is the node's fullest disk.
	Stuck   bool `json:"stuck,omitempty"`
	Failing bool `json:"failing,omitempty"`
	// HeldPods is how many pods cleave keeps from starting on the node; only its fullest disk has it.
	HeldPods int `json:"heldPods,omitempty"`
}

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
