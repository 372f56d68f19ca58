package live

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
)

// reports adds the metrics, and the commands that only read, for `kubectl cleave`.
func (n *Node) reports(mux *http.ServeMux) {
	const text = "text/plain; charset=utf-8"
	add := func(path, contentType string, write func(w io.Writer, r *http.Request) error) {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, r *http.Request) {
			var body bytes.Buffer
			err := write(&body, r)
			send(w, contentType, asItIs, body.Bytes(), err)
		})
	}
	add(gateway.ReadyPath, text, func(io.Writer, *http.Request) error { return nil })
	add(gateway.InstalledPath, text, func(_ io.Writer, r *http.Request) error {
		s, err := ask.FetchStatus(r.Context(), n.peer)
		switch {
		case err != nil:
			return err
		case len(s.Undone) > 0:
			return errors.New(strings.Join(s.Undone, "; "))
		}
		return nil
	})
	add(gateway.MetricsPath, "text/plain; version=0.0.4; charset=utf-8", func(w io.Writer, r *http.Request) error {
		return n.peer.Ask(r.Context(), "ask for the metrics", http.MethodGet, gateway.MetricsPath, nil, w)
	})
	add(gateway.DisksPath, "application/json", func(w io.Writer, r *http.Request) error {
		ask.Prepare(r.Context(), n.peer)
		s, err := ask.FetchStatus(r.Context(), n.peer)
		if err != nil {
			return err
		}
		if s.Holders, err = ask.FetchHolders(r.Context(), n.peer); err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(s.Disks())
	})
	relay := func(path, what, route string) {
		add(path, "application/json", func(w io.Writer, r *http.Request) error {
			var answer json.RawMessage
			if err := n.peer.Ask(r.Context(), what, http.MethodGet, route, nil, &answer); err != nil {
				return err
			}
			_, err := w.Write(answer)
			return err
		})
	}
	relay(gateway.PodsPath, "ask for the usage of pods", api.PodsPath)
	relay(gateway.PeaksPath, "ask for the peaks of workloads", api.PeaksPath)
	long := func(path, contentType string, write func(context.Context, io.Writer, url.Values) error) {
		mux.Handle("GET "+path, n.searches.handler(contentType, write, nil))
	}
	mux.Handle("GET "+gateway.StatusPath, n.searches.handler(text, n.writeStatus, n.statusSoFar))
	long(gateway.DuPath, text, n.writeDu)
	long(gateway.EvictionsPath, "application/json", func(ctx context.Context, w io.Writer, q url.Values) error {
		facts, err := ask.FetchEvictions(ctx, n.peer, n.stateDir, view.EvictionsRequest{Pod: q.Get("pod")})
		if err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(facts)
	})
	long(gateway.ExplainPath, text, func(ctx context.Context, w io.Writer, q url.Values) error {
		report, err := ask.PodReport(ctx, n.peer, n.stateDir, q.Get("pod"))
		if err != nil {
			return err
		}
		return writeReport(w, q, report)
	})
}

func (n *Node) writeStatus(ctx context.Context, w io.Writer, q url.Values) error {
	if n.Brief != nil {
		n.Brief.Store(q.Get("format") != "json" && q.Get("all") == "")
	}
	s, err := ask.Look(ctx, n.peer)
	if err != nil {
		return err
	}
	return formatStatus(w, q, s)
}

// statusSoFar writes the status without waiting for the measurement. A running cleave answers at once, and this process with
// what it has when the time is up.
func (n *Node) statusSoFar(ctx context.Context, w io.Writer, q url.Values) (counted int64, _ error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	s, err := ask.FetchStatus(ctx, n.peer)
	if err != nil {
		return 0, err
	}
	return cmp.Or(s.Direct, &view.Direct{}).Counted, formatStatus(w, q, s)
}

func formatStatus(w io.Writer, q url.Values, s view.Status) error {
	switch {
	case q.Get("format") == "json":
		return termtext.JSON(w, s)
	case q.Get("all") == "":
		return writeReport(w, q, s.Brief(time.Now()))
	}
	return writeReport(w, q, s.Report(time.Now()))
}

func (n *Node) writeDu(ctx context.Context, w io.Writer, q url.Values) error {
	r := du.Request{Namespace: q.Get("namespace"), Pod: q.Get("pod"), Container: q.Get("container"), ByInodes: q.Get("unit") == "inodes"}
	r.Most, _ = strconv.Atoi(q.Get("top"))                            //nolint:errcheck // 0 is the default
	r.EntriesPerSecond, _ = strconv.Atoi(q.Get("entries-per-second")) //nolint:errcheck // as above
	r.Limit, _ = time.ParseDuration(q.Get("limit"))                   //nolint:errcheck // as above
	// A search in this process can be stopped at any time with what it has.
	if r.Limit == 0 && q.Has(gateway.SearchParameter) && measuresItself(n.peer) {
		r.Limit = du.MaxLimit
	}
	found, err := du.Fetch(ctx, n.peer, r)
	if err != nil {
		return err
	}
	if q.Get("format") == "json" {
		return termtext.JSON(w, found)
	}
	return found.WriteText(termtext.NewWriter(w), time.Now())
}

func measuresItself(peer api.Peer) bool {
	if flagged, ok := peer.(ask.FlaggedPeer); ok {
		peer = flagged.Peer
	}
	_, ok := peer.(api.Routes)
	return ok
}

func writeReport(w io.Writer, q url.Values, report gateway.Report) error {
	if q.Get("format") == gateway.AsReport {
		return json.NewEncoder(w).Encode(report)
	}
	return report.WriteText(w)
}
