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
	Rollout = gateway.Rollout
	State   = gateway.State
)

// Disk has the fields that [gateway.Disk] was released with. That type has gained a list, and can no longer be compared.
type Disk struct {
	Device         string   `json:"device"`
	Holds          string   `json:"holds"`
	Inodes         bool     `json:"inodes,omitempty"`
	Available      uint64   `json:"available"`
	Capacity       uint64   `json:"capacity"`
	Threshold      uint64   `json:"threshold,omitempty"`
	Room           float64  `json:"room"`
	Short          bool     `json:"short,omitempty"`
	Largest        string   `json:"largest,omitempty"`
	ShortInSeconds *float64 `json:"shortInSeconds,omitempty"`
	Grower         string   `json:"grower,omitempty"`
	Stuck          bool     `json:"stuck,omitempty"`
	Failing        bool     `json:"failing,omitempty"`
	HeldPods       int      `json:"heldPods,omitempty"`
}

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
