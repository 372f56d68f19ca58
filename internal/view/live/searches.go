package live

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// mostSearches bounds the memory that callers can take.
const mostSearches = 32

// searches are the reports that outlast a request, as [gateway.SearchParameter] describes. The zero value is ready.
type searches struct {
	// every is [gateway.ProgressEvery] if it is 0.
	every time.Duration

	mu   sync.Mutex
	byID map[string]*search // guarded by mu
}

type search struct {
	stop func()
	// abandoned ends and removes it once no one asks for it.
	abandoned *time.Timer
	// done is closed when body and err are set.
	done chan struct{}
	body bytes.Buffer
	err  error
}

// handler answers with what write writes. Until then it answers with what soFar writes, which may be nil.
func (all *searches) handler(contentType string, write func(context.Context, io.Writer, url.Values) error,
	soFar func(context.Context, io.Writer, url.Values) (counted int64, _ error),
) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var body bytes.Buffer
		q := r.URL.Query()
		if !q.Has(gateway.SearchParameter) {
			err := write(r.Context(), &body, q)
			send(w, contentType, asItIs, body.Bytes(), err)
			return
		}
		w.Header().Set(gateway.CountedHeader, "0")
		id := r.URL.Path + " " + q.Get(gateway.SearchParameter)
		s, err := all.join(r.Context(), id, func(ctx context.Context, w io.Writer) error { return write(ctx, w, q) })
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		if q.Has(gateway.StopParameter) {
			s.stop()
		}
		if wait.For(r.Context(), cmp.Or(all.every, gateway.ProgressEvery), s.done); s.ended() {
			all.remove(id)
			send(w, contentType, asItIs, s.body.Bytes(), s.err)
			return
		}
		if soFar != nil {
			if counted, err := soFar(r.Context(), &body, q); err == nil {
				w.Header().Set(gateway.CountedHeader, strconv.FormatInt(counted, 10))
			}
		}
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(http.StatusAccepted)
		_, _ = body.WriteTo(w) //nolint:errcheck // the plugin asks again
	}
}

// join returns the search of an ID, and starts it if there is none.
func (all *searches) join(ctx context.Context, id string, write func(context.Context, io.Writer) error) (*search, error) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s := all.byID[id]; s != nil {
		s.abandoned.Reset(gateway.Silence)
		return s, nil
	}
	if len(all.byID) >= mostSearches {
		return nil, errors.New("too many questions are being answered: ask again in a minute")
	}
	if all.byID == nil {
		all.byID = map[string]*search{}
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	s := &search{stop: stop, done: make(chan struct{}), abandoned: time.AfterFunc(gateway.Silence, func() { all.remove(id) })}
	all.byID[id] = s
	go func() { // ends with ctx
		defer close(s.done)
		defer func() {
			if r := recover(); r != nil { // as the server would: this may be the daemon's process
				s.err = fmt.Errorf("panic: %v", r)
			}
		}()
		s.err = write(ctx, &s.body)
	}()
	return s, nil
}

func (all *searches) remove(id string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s := all.byID[id]; s != nil {
		s.stop()
		s.abandoned.Stop()
		delete(all.byID, id)
	}
}

// running says whether any has not ended.
func (all *searches) running() bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, s := range all.byID {
		if !s.ended() {
			return true
		}
	}
	return false
}

// stop ends all.
func (all *searches) stop() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, s := range all.byID {
		s.stop()
	}
}

func (s *search) ended() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}
