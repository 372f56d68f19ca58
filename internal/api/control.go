// Package api is the protocol between cleave's commands and its running processes: HTTP and
// JSON on unix sockets that only root may use. It names the routes of the daemon, and has the server and
// the client that the snapshotter uses too.
package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/proxy/unixsock"
)

const (
	// Timeout bounds how long a client may take to send its request and to read
	// the answer, and how long it waits for one.
	Timeout = 10 * time.Second
	// WorkTimeout is the timeout for POST requests, which do something and answer
	// when it is done: a clean-up of many thousand folders.
	WorkTimeout = 10 * time.Minute
	// duTimeout is that for [DuPath], whose request has a limit of up to an hour.
	duTimeout = time.Hour + time.Minute
	// maxAnswerBytes is the largest answer that is read.
	maxAnswerBytes = 16 << 20
	// maxSentBytes is the largest request body that is read.
	maxSentBytes = 64 << 10
	// errorBytes is how much of an invalid answer goes into a message.
	errorBytes = 500
)

// ErrNotRunning says that no process answers on a socket.
var ErrNotRunning = errors.New("it is not running")

// Func answers a request. It gets the request's body, limited in size, and need not read it.
type Func func(ctx context.Context, sent io.Reader) (any, error)

// Without is the Func for requests without a body.
func Without(do func(context.Context) (any, error)) Func {
	return func(ctx context.Context, _ io.Reader) (any, error) { return do(ctx) }
}

// With is the Func for requests with a value as JSON body. Unknown fields are an error.
func With[T any](do func(context.Context, T) (any, error)) Func {
	return func(ctx context.Context, sent io.Reader) (any, error) {
		var value T
		d := json.NewDecoder(io.LimitReader(sent, maxSentBytes))
		d.DisallowUnknownFields()
		if err := d.Decode(&value); err != nil {
			return nil, fmt.Errorf("read what is sent along, which has to be %T in JSON: %w", value, err)
		}
		if _, err := d.Token(); !errors.Is(err, io.EOF) {
			return nil, errors.New("read what is sent along: there is something behind its end")
		}
		return do(ctx, value)
	}
}

// Server answers requests by pattern, as of [http.ServeMux]: with the result of a function of
// routes, as JSON. Nil is no content; an error gives status 409. POST requests have [WorkTimeout].
func Server(routes map[string]Func) *http.Server {
	mux := http.NewServeMux()
	for pattern, do := range routes {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				// The server's own timeouts would end the work as well as the answer.
				until, conn := time.Now().Add(workTimeout(r.URL.Path)), http.NewResponseController(w)
				if err := errors.Join(conn.SetReadDeadline(until), conn.SetWriteDeadline(until)); err != nil {
					http.Error(w, err.Error(), http.StatusInternalServerError)
					return
				}
			}
			answer(w, r, do)
		})
	}
	return &http.Server{
		Handler:           mux,
		ReadHeaderTimeout: Timeout,
		ReadTimeout:       Timeout,
		WriteTimeout:      Timeout,
		IdleTimeout:       Timeout,
		MaxHeaderBytes:    16 << 10,
	}
}

func workTimeout(path string) time.Duration {
	if path == DuPath {
		return duTimeout
	}
	return WorkTimeout
}

func answer(w http.ResponseWriter, r *http.Request, do Func) {
	value, err := do(r.Context(), r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	if value == nil {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	body, err := json.Marshal(value)
	if err != nil {
		http.Error(w, "encode the answer: "+err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(body) //nolint:errcheck // the client is gone
}

// Serve answers on a listener until the server is closed. The error says why it stopped.
func Serve(server *http.Server, l net.Listener) error {
	err := server.Serve(unixsock.Accepting(l, nil))
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return fmt.Errorf("serve the socket %s: %w", l.Addr(), err)
}

// Ask makes a request on a socket and decodes the answer into a value, unless that is nil; to an
// [io.Writer] it is written unchanged. It returns [ErrNotRunning] if no process answers there.
func Ask(ctx context.Context, socket, method, path string, into any) error {
	return Send(ctx, socket, method, path, nil, into)
}

// Send is Ask with a value as JSON body, unless it is nil.
func Send(ctx context.Context, socket, method, path string, value, into any) error {
	limit := Timeout
	if method == http.MethodPost {
		// Work may take long, but whether a process answers at all is known soon.
		if err := limited(ctx, Timeout, socket, http.MethodGet, "/", nil, nil); err != nil && !errors.Is(err, errStatus) {
			return err
		}
		limit = workTimeout(path)
	}
	return limited(ctx, limit, socket, method, path, value, into)
}

// errStatus says that the server answered, but with an error.
var errStatus = errors.New("it answers")

func limited(ctx context.Context, limit time.Duration, socket, method, path string, value, into any) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var sent io.Reader
	if value != nil {
		body, err := json.Marshal(value)
		if err != nil {
			return fmt.Errorf("encode the request: %w", err)
		}
		sent = bytes.NewReader(body)
	}
	err := ask(ctx, socket, method, path, sent, into)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		return ErrNotRunning
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: run it as root", fs.ErrPermission)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("it is there and does not answer within %s; look at its log: %w", limit, context.DeadlineExceeded)
	}
	return err
}

func ask(ctx context.Context, socket, method, path string, sent io.Reader, into any) (err error) {
	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", socket)
		},
	}}
	request, err := http.NewRequestWithContext(ctx, method, "http://cleave"+path, sent)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, response.Body.Close()) }()
	if response.StatusCode >= http.StatusMultipleChoices {
		// The body is for the message; that it can't be read changes nothing.
		body, _ := io.ReadAll(io.LimitReader(response.Body, errorBytes)) //nolint:errcheck // see above
		text := strings.TrimSpace(string(plain(body)))
		if response.StatusCode == http.StatusConflict && text != "" {
			return refusal(text)
		}
		if response.StatusCode == http.StatusNotFound {
			return fmt.Errorf("%w %w: %s", errStatus, ErrNoRoute, text)
		}
		return fmt.Errorf("%w %s: %s", errStatus, response.Status, text)
	}
	if into == nil {
		return nil
	}
	if text, ok := into.(io.Writer); ok {
		_, err := io.Copy(text, io.LimitReader(response.Body, maxAnswerBytes))
		return err
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxAnswerBytes))
	if err == nil {
		err = json.NewDecoder(bytes.NewReader(plain(body))).Decode(into)
	}
	if err != nil {
		return fmt.Errorf("read the answer: %w", err)
	}
	return nil
}

// ErrNoRoute says that the running cleave does not have a route: it is older, or the feature is off.
var ErrNoRoute = errors.New("404 Not Found")
