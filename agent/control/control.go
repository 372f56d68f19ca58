// Package control forwards to internal/api, for programs that import it by this path.
package control

import (
	"context"
	"net"
	"net/http"

	"github.com/cleave-cri/cleave/internal/api"
)

const (
	Timeout     = api.Timeout
	WorkTimeout = api.WorkTimeout
)

var (
	ErrNoCleave   = api.ErrNoCleave
	ErrNoRoute    = api.ErrNoRoute
	ErrNotRunning = api.ErrNotRunning
)

type (
	Func   = api.Func
	Peer   = api.Peer
	Routes = api.Routes
	Socket = api.Socket
)

// Ask calls [api.Ask].
func Ask(ctx context.Context, socket, method, path string, into any) error {
	return api.Ask(ctx, socket, method, path, into)
}

// Asked calls [api.Asked].
func Asked(what, socket string, err error) error { return api.Asked(what, socket, err) }

// Send calls [api.Send].
func Send(ctx context.Context, socket, method, path string, value, into any) error {
	return api.Send(ctx, socket, method, path, value, into)
}

// Serve calls [api.Serve].
func Serve(server *http.Server, l net.Listener) error { return api.Serve(server, l) }

// Server calls [api.Server].
func Server(routes map[string]Func) *http.Server { return api.Server(routes) }

// With calls [api.With].
func With[T any](do func(context.Context, T) (any, error)) Func { return api.With(do) }

// Without calls [api.Without].
func Without(do func(context.Context) (any, error)) Func { return api.Without(do) }
