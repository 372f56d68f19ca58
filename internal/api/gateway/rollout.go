package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"
)

// EventSource is the component of the roll-out's events. Their reason is a [State].
const EventSource = "cleave-rollout"

// State is how far a node is in the chart's roll-out.
type State string

// The states.
const (
	// Queued: it waits for a lease. Stopped: it gets none, since a node has failed.
	Queued  State = "Queued"
	Stopped State = "Stopped"
	// Changing: it has a lease.
	Changing State = "Changing"
	// Done: it has what the values say, and was seen to work.
	Done State = "Done"
	// Blocked: something is in the way. Its cleave is unchanged, and it tries again.
	Blocked State = "Blocked"
	// Failed: it did not work with the values, and was rolled back if possible.
	Failed State = "Failed"
	// Undone: it was done, and cleave is no longer active there.
	Undone State = "Undone"
	// Unfit: it can't have cleave. Unmanaged: it has one that is not the chart's.
	Unfit     State = "Unfit"
	Unmanaged State = "Unmanaged"
)

// Rollout is what the container rollout says of its node.
type Rollout struct {
	State   State  `json:"state"`
	Message string `json:"message"`
	// NoDaemon says that no cleave is meant to run on the node: it is not installed yet, can't be, or is being removed.
	NoDaemon bool `json:"noDaemon,omitempty"`
}

// Ready says that the roll-out has nothing left to do on the node.
func (r Rollout) Ready() bool { return r.State == Done || r.State == Unfit || r.State == Unmanaged }

// Write replaces the file that the gateway reads.
func (r Rollout) Write(file string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.WriteFile(file+".new", text, 0o640); err != nil { // the gateway has only the group
		return err
	}
	return os.Rename(file+".new", file)
}

func readRollout(file string) Rollout {
	var r Rollout
	if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &r) != nil {
		return Rollout{State: Queued, Message: "the pod is starting"}
	}
	return r
}

// toSocket sends all requests to a unix socket.
func toSocket(socket string) http.RoundTripper {
	return &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", socket)
	}}
}

// fetch copies the answer for a path on the socket of `cleave view`.
func fetch(ctx context.Context, w io.Writer, socket, path string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost"+path, nil)
	if err != nil {
		return err
	}
	answer, err := toSocket(socket).RoundTrip(r)
	if err != nil {
		return fmt.Errorf("cleave-view.service does not answer: %w", err)
	}
	defer answer.Body.Close() //nolint:errcheck // only read
	if answer.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(answer.Body, 4096)) //nolint:errcheck // only for the message
		return errors.New(strings.TrimSpace(string(text)))
	}
	_, err = io.Copy(w, answer.Body)
	return err
}

// Installed asks the socket of `cleave view` for [InstalledPath].
func Installed(ctx context.Context, socket string) error {
	return fetch(ctx, io.Discard, socket, InstalledPath)
}

// serveRollout answers the readiness probe from the state in a file, and adds that to the node's metrics, if there are any.
func serveRollout(mux *http.ServeMux, socket, file string) {
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if r := readRollout(file); !r.Ready() {
			http.Error(w, string(r.State), http.StatusServiceUnavailable)
		}
	})
	mux.HandleFunc("GET "+MetricsPath, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		node, expected := readRollout(file), 1
		if node.NoDaemon {
			expected = 0
		}
		fmt.Fprintf(w, "# TYPE cleave_rollout_state gauge\ncleave_rollout_state{state=%q} 1\n", strings.ToLower(string(node.State)))
		fmt.Fprintf(w, "# TYPE cleave_daemon_expected gauge\ncleave_daemon_expected %d\n", expected)
		_ = fetch(r.Context(), w, socket, MetricsPath) //nolint:errcheck // the state says why
	})
}
