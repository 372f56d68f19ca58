package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
)

// Handover is the answer to a request for a successor.
type Handover struct {
	// PID is the new process.
	PID int `json:"pid"`
}

// AskHandover has the running cleave hand over to a new process of its program, with the present
// configuration, and returns the new PID once that process answers calls. If the handover fails,
// the error says why, and the old process continues.
func AskHandover(ctx context.Context, socket string) (pid int, _ error) {
	var h Handover
	err := Ask(ctx, socket, http.MethodPost, HandoverPath, &h)
	if errors.Is(err, ErrNotRunning) {
		err = fmt.Errorf("%w: no answer on its control socket; if control.endpoint was changed, restart cleave instead", ErrNoCleave)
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
	err := Ask(ctx, socket, http.MethodGet, MetricsPath, &text)
	return text.String(), Asked("ask for the metrics", socket, err)
}
