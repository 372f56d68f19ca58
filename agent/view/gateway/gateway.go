// Package gateway forwards to internal/api/gateway, for programs that import it by this path.
package gateway

import (
	"context"
	"io"
	"net"
	"net/http"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

const (
	DebugCommand    = gateway.DebugCommand
	DebugHost       = gateway.DebugHost
	HeartbeatPrefix = gateway.HeartbeatPrefix
	Silence         = gateway.Silence
	AnswerWithin    = gateway.AnswerWithin
	EventSource     = gateway.EventSource
	MetricsAddress  = gateway.MetricsAddress
	ReportsPort     = gateway.ReportsPort
	MetricsPath     = gateway.MetricsPath
	DisksPath       = gateway.DisksPath
	StatusPath      = gateway.StatusPath
	DuPath          = gateway.DuPath
	ExplainPath     = gateway.ExplainPath
	InstalledPath   = gateway.InstalledPath
	ReadyPath       = gateway.ReadyPath
	Queued          = gateway.Queued
	Stopped         = gateway.Stopped
	Changing        = gateway.Changing
	Done            = gateway.Done
	Blocked         = gateway.Blocked
	Failed          = gateway.Failed
	Undone          = gateway.Undone
	Unfit           = gateway.Unfit
	Unmanaged       = gateway.Unmanaged
)

type (
	Disk    = gateway.Disk
	Rollout = gateway.Rollout
	State   = gateway.State
)

// Attached calls [gateway.Attached].
func Attached(ctx context.Context, stdin io.Reader) (_ context.Context, token string, _ error) {
	return gateway.Attached(ctx, stdin, func(string) {})
}

// Installed calls [gateway.Installed].
func Installed(ctx context.Context, socket string) error { return gateway.Installed(ctx, socket) }

// Proxy calls [gateway.Proxy].
func Proxy(transport http.RoundTripper, failed func(error) string) http.Handler {
	return gateway.Proxy(transport, failed)
}

// Run calls [gateway.Run].
func Run(ctx context.Context, l net.Listener, h http.Handler) error { return gateway.Run(ctx, l, h) }

// Serve calls [gateway.Serve].
func Serve(ctx context.Context, socket, metrics, reports, state string) error {
	return gateway.Serve(ctx, socket, metrics, reports, state)
}
