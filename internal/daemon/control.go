package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/prune"
	"github.com/cleave-cri/cleave/internal/statefile"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/internal/view/top"
)

// pathHandover hands over to a new process.
const pathHandover = "/v1/handover"

// endGrace is how long requests in flight may take at shutdown.
const endGrace = 2 * time.Second

// pathMetrics returns the metrics.
const pathMetrics = "/metrics"

// controlServer serves the control socket, for `cleave status`, for programs that collect metrics
// and for any other client, which has to be root.
func controlServer(routes map[string]api.Func, metrics http.Handler) *http.Server {
	server := api.Server(routes)
	mux := http.NewServeMux()
	mux.Handle("GET "+pathMetrics, metrics)
	mux.Handle("/", server.Handler)
	server.Handler = mux
	return server
}

// routes are all routes that answer in JSON. Reclaim routes fail if reclaim is disabled.
func (a *agent) routes() map[string]api.Func {
	in := a.inspector
	return map[string]api.Func{
		"GET " + view.StatusPath: api.Without(func(ctx context.Context) (any, error) { return a.status(ctx, a.state(ctx)), nil }),
		"POST " + view.SearchPath: api.With(func(ctx context.Context, r view.SearchRequest) (any, error) {
			in.searchDescribed(ctx, r)
			return a.status(ctx, a.state(ctx)), nil
		}),
		"GET " + top.Path: api.Without(func(ctx context.Context) (any, error) {
			p := a.state(ctx)
			return top.NodeOf(a.status(ctx, p), p), nil
		}),
		"GET " + view.PastPath:       api.Without(func(ctx context.Context) (any, error) { return in.past(ctx), nil }),
		"GET " + node.UsagePath:      api.Without(func(context.Context) (any, error) { return a.observer.State().Usage(), nil }),
		"GET " + view.PodsPath:       api.Without(func(ctx context.Context) (any, error) { return in.searches.pods.Pods(ctx), nil }),
		"GET " + view.NearLimitsPath: api.Without(in.nearLimits),
		"GET " + view.HoldersPath:    api.Without(in.holders),
		"POST " + view.BalancePath:   api.With(a.balance),
		"POST " + view.FoldersPath:   api.With(in.folders),
		"POST " + view.ExplainPath:   api.With(in.explain),
		"POST " + du.Path:            api.With(du.NewFinder(in.node.State, func(container string) []int { return in.observer.Processes(container) }, in.node.FilesystemOf).Find),
		"POST " + pathHandover:       api.Without(a.requestHandover),
		"GET " + view.SurveyPath:     api.Without(in.surveyGarbage),
		"GET " + view.PlanPath:       api.Without(in.plan),
		"GET " + view.RequestsPath:   api.Without(a.reclaim.requests),
		"POST " + view.CollectPath:   api.With(a.reclaim.collect),
		"POST " + prune.RecordPath:   api.With(in.notePrune),
		"POST " + view.PausePath:     api.With(a.reclaim.pause),
	}
}

// serveControl serves the control socket until the server is closed. A failure is logged and does
// not end the proxy.
func serveControl(server *http.Server, l net.Listener, log *zap.Logger) {
	if err := api.Serve(server, l); err != nil {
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
	err := api.Ask(ctx, socket, http.MethodPost, pathHandover, &h)
	if errors.Is(err, api.ErrNotRunning) {
		err = fmt.Errorf("%w: no answer on its control socket; if control.endpoint was changed, restart cleave instead", api.ErrNoCleave)
	}
	if err != nil {
		return 0, fmt.Errorf("hand over to a new cleave on %s: %w", socket, err)
	}
	return h.PID, nil
}

// FetchMetrics asks the running cleave for its metrics, as they are for Prometheus. It returns
// [api.ErrNoCleave] if none answers on the socket.
func FetchMetrics(ctx context.Context, socket string) (string, error) {
	var text strings.Builder
	err := api.Ask(ctx, socket, http.MethodGet, pathMetrics, &text)
	return text.String(), api.Asked("ask for the metrics", socket, err)
}

// AskPause begins or ends a pause of reclaim and evictions on this node. If no cleave runs, the
// pause holds for the next one.
func AskPause(ctx context.Context, cfg config.Config, pause bool) (out view.Paused, _ error) {
	socket := cfg.Control.Endpoint.Path()
	err := api.Send(ctx, socket, http.MethodPost, view.PausePath, view.PauseRequest{Pause: pause}, &out)
	if !errors.Is(err, api.ErrNotRunning) {
		return out, api.Asked("pause or resume", socket, err)
	}
	lock, err := statefile.LockFolder(cfg.StateDir)
	if err != nil {
		return out, fmt.Errorf("cleave does not answer on %s, and its state can't be changed: %w", socket, err)
	}
	defer lock.Close() //nolint:errcheck // it ends with the process at the latest
	var p evict.PauseState
	if p.Pause, _, err = memory.ReadPause(cfg.StateDir); err != nil {
		return out, err
	}
	p = p.Set(pause, time.Now())
	if err := memory.WritePause(cfg.StateDir, p.Pause); err != nil {
		return out, err
	}
	return view.Paused{Why: view.PauseReason(p), Asked: pause, Stopped: true}, nil
}
