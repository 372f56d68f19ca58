package metrics

import (
	"context"
	"net"
	"net/http"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/web"
)

// listenRetry is how often listening for metrics is retried while another process has the address.
const listenRetry = time.Second

// Serve serves metrics on the network until ctx ends. A failure is logged and ends nothing
// else; while another process has the address, such as the predecessor, it retries. It has a
// handler of its own: a client that connects here and does not read must not block the control
// socket, which is for root.
func Serve(ctx context.Context, address string, values func() web.Values, log *zap.Logger) error {
	handler, err := web.Metrics(values)
	if err != nil {
		return err
	}
	said := ""
	for ctx.Err() == nil {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
		if err == nil {
			if said != "" {
				log.Info("serving metrics on the network", zap.String("address", address))
			}
			err, said = serveOn(ctx, l, handler), ""
		}
		if err != nil && ctx.Err() == nil && err.Error() != said {
			said = err.Error()
			log.Warn("serving metrics on the network failed, retrying", zap.String("address", address), zap.Error(err))
		}
		wait.For(ctx, listenRetry, nil)
	}
	return nil
}

func serveOn(ctx context.Context, l net.Listener, handler http.Handler) error {
	server := web.Server(handler)
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() //nolint:errcheck // it is over
	return api.Serve(server, l)
}
