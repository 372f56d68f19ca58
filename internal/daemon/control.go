package daemon

import (
	"context"
	"net"
	"net/http"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/api"
)

// endGrace is how long requests in flight may take at shutdown.
const endGrace = 2 * time.Second

// controlServer serves the control socket, for `cleave status`, for programs that collect metrics
// and for any other client, which has to be root.
func controlServer(routes map[string]api.Func, metrics http.Handler) *http.Server {
	server := api.Server(routes)
	mux := http.NewServeMux()
	mux.Handle("GET "+api.MetricsPath, metrics)
	mux.Handle("/", server.Handler)
	server.Handler = mux
	return server
}

// routes are all routes that answer in JSON.
func (p *process) routes() api.Routes {
	routes := p.inspector.Routes(p.describe)
	routes["POST "+api.HandoverPath] = api.Without(p.requestHandover)
	return routes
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
