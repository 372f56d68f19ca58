package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/agent/control"
	"github.com/cleave-cri/cleave/agent/evict"
	"github.com/cleave-cri/cleave/agent/observe"
	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/agent/view/du"
)

// pathHandover hands over to a new process.
const pathHandover = "/v1/handover"

// endGrace is how long requests in flight may take at shutdown.
const endGrace = 2 * time.Second

// pathMetrics returns the metrics.
const pathMetrics = "/metrics"

// answers are the sources of the control socket's answers.
type answers struct {
	status   func(context.Context) view.Status
	past     func(context.Context) view.Past
	holders  func(context.Context) (any, error)
	folders  func(context.Context, view.FoldersRequest) (any, error)
	explain  func(context.Context, evict.ExplainRequest) (any, error)
	usage    func() observe.Usage
	handOver func(context.Context) (any, error)
	metrics  http.Handler
	largest  func(context.Context, du.Request) (any, error)
	// evictor is nil where cleave does not reclaim.
	evictor *evict.Evictor
}

// controlServer serves the control socket, for `cleave status`, for programs that collect metrics
// and for any other client, which has to be root.
func controlServer(a answers) *http.Server {
	server := control.Server(a.routes())
	mux := http.NewServeMux()
	mux.Handle("GET "+pathMetrics, a.metrics)
	mux.Handle("/", server.Handler)
	server.Handler = mux
	return server
}

// routes are all routes that answer in JSON.
func (a answers) routes() map[string]control.Func {
	routes := map[string]control.Func{
		"GET " + view.StatusPath:    control.Without(func(ctx context.Context) (any, error) { return a.status(ctx), nil }),
		"GET " + view.PastPath:      control.Without(func(ctx context.Context) (any, error) { return a.past(ctx), nil }),
		"GET " + observe.UsagePath:  control.Without(func(context.Context) (any, error) { return a.usage(), nil }),
		"GET " + view.HoldersPath:   control.Without(a.holders),
		"POST " + view.FoldersPath:  control.With(a.folders),
		"POST " + pathHandover:      control.Without(a.handOver),
		"POST " + evict.ExplainPath: control.With(a.explain),
		"POST " + du.Path:           control.With(a.largest),
	}
	maps.Copy(routes, a.evictor.Routes())
	return routes
}

// serveControl serves the control socket until the server is closed. A failure is logged and does
// not end the proxy.
func serveControl(server *http.Server, l net.Listener, log *zap.Logger) {
	if err := control.Serve(server, l); err != nil {
		log.Error("control socket failed; calls are still served, SIGHUP creates a new one", zap.Error(err))
	}
}

// endControl closes the server when ctx ends. A pending handover request still gets its answer.
func endControl(ctx context.Context, server *http.Server) {
	<-ctx.Done()
	limit, cancel := context.WithTimeout(context.WithoutCancel(ctx), endGrace)
	defer cancel()
	if server.Shutdown(limit) != nil {
		_ = server.Close() //nolint:errcheck // it is over
	}
}

// AskHandover has the running cleave hand over to a new process of its program, with the present
// configuration, and returns the new PID once that process answers calls. If the handover fails,
// the error says why, and the old process continues.
func AskHandover(ctx context.Context, socket string) (pid int, _ error) {
	var h Handover
	err := control.Ask(ctx, socket, http.MethodPost, pathHandover, &h)
	if errors.Is(err, control.ErrNotRunning) {
		err = fmt.Errorf("%w: no answer on its control socket; if control.endpoint was changed, restart cleave instead", control.ErrNoCleave)
	}
	if err != nil {
		return 0, fmt.Errorf("hand over to a new cleave on %s: %w", socket, err)
	}
	return h.PID, nil
}

// FetchMetrics asks the running cleave for its metrics, as they are for Prometheus. It returns
// [ErrNoCleave] if none answers on the socket.
func FetchMetrics(ctx context.Context, socket string) (string, error) {
	var text strings.Builder
	err := control.Ask(ctx, socket, http.MethodGet, pathMetrics, &text)
	return text.String(), control.Asked("ask for the metrics", socket, err)
}
