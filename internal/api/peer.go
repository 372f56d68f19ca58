package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"time"
)

// Peer answers the requests of a command: the running cleave at its [Socket], or this process with [Routes].
type Peer interface {
	// Ask is [Send]. what says what is asked for, in errors: "ask for the status".
	Ask(ctx context.Context, what, method, path string, value, into any) error
}

// Socket is the path of the running cleave's control socket.
type Socket string

// Ask implements [Peer]. The error wraps [ErrNoCleave] if no process answers.
func (s Socket) Ask(ctx context.Context, what, method, path string, value, into any) error {
	return Asked(what, string(s), Send(ctx, string(s), method, path, value, into))
}

// pingWithin is how long a running cleave may take to show that it answers.
const pingWithin = 2 * time.Second

// Ping returns nil if a process answers. Errors are those of [Send].
func (s Socket) Ping(ctx context.Context) error {
	if err := limited(ctx, pingWithin, string(s), http.MethodGet, "/", nil, nil); !errors.Is(err, errStatus) {
		return err
	}
	return nil
}

// Routes are the functions that answer requests, by method and path.
type Routes map[string]Func

// Ask implements [Peer]. It has no time limit, and leaves the end of ctx to the function.
func (r Routes) Ask(ctx context.Context, what, method, path string, value, into any) error {
	do := r[method+" "+path]
	if do == nil {
		return fmt.Errorf("%s: %w", what, ErrNoCleave)
	}
	sent, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	answer, err := do(ctx, bytes.NewReader(sent))
	if err != nil {
		return err
	}
	// As over a socket, so that a command can't come to depend on more.
	text, err := json.Marshal(answer)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// ErrNoCleave says that no cleave answers on the control socket.
var ErrNoCleave = errors.New("cleave is not running")

// Asked describes why a request to the running cleave got no answer; nil if it got one. The error
// wraps [ErrNoCleave] if none runs.
func Asked(what, socket string, err error) error {
	var said refusal
	switch {
	case err == nil, errors.As(err, &said):
		return err
	case errors.Is(err, ErrNotRunning):
		return fmt.Errorf("%w, and this needs it: start `cleave serve`, or name another control socket than %s with --control", ErrNoCleave, socket)
	case errors.Is(err, ErrNoRoute):
		return older{what, socket}
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("only root may use %s: %w", socket, err)
	}
	return fmt.Errorf("%s on %s: %w", what, socket, err)
}

// refusal is the server's own error, which says enough.
type refusal string

func (r refusal) Error() string { return string(r) }

// older is [ErrNoRoute] for people.
type older struct{ what, socket string }

func (o older) Error() string {
	return o.what + ": the cleave on " + o.socket + " is older than this program, and can't answer that: `cleave handover` replaces it"
}

func (older) Unwrap() error { return ErrNoRoute }
