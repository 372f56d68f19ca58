package live

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/gateway"
	"github.com/cleave-cri/cleave/internal/page"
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
			send(w, contentType, func(b []byte) ([]byte, error) { return b, nil }, body.Bytes(), err)
		})
	}
	add(gateway.ReadyPath, text, func(io.Writer, *http.Request) error { return nil })
	add(gateway.InstalledPath, text, func(_ io.Writer, r *http.Request) error {
		s, err := view.FetchStatus(r.Context(), n.peer)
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
		view.Prepare(r.Context(), n.peer)
		s, err := view.FetchStatus(r.Context(), n.peer)
		if err != nil {
			return err
		}
		if s.Holders, err = view.FetchHolders(r.Context(), n.peer); err != nil {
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
	add(gateway.StatusPath, text, func(w io.Writer, r *http.Request) error {
		s, err := view.Look(r.Context(), n.peer)
		if err != nil {
			return err
		}
		if r.URL.Query().Get("format") == "json" {
			return page.JSON(w, s)
		}
		if r.URL.Query().Get("all") == "" {
			return writeReport(w, r, s.Brief(time.Now()))
		}
		return writeReport(w, r, s.Report(time.Now()))
	})
	add(gateway.DuPath, text, func(w io.Writer, r *http.Request) error {
		q := r.URL.Query()
		most, _ := strconv.Atoi(q.Get("top")) //nolint:errcheck // 0 is the default
		found, err := du.Fetch(r.Context(), n.peer, du.Request{
			Namespace: q.Get("namespace"), Pod: q.Get("pod"), Container: q.Get("container"), Most: most, ByInodes: q.Get("unit") == "inodes",
		})
		if err != nil {
			return err
		}
		if q.Get("format") == "json" {
			return page.JSON(w, found)
		}
		return found.WriteText(page.NewWriter(w), time.Now())
	})
	add(gateway.EvictionsPath, "application/json", func(w io.Writer, r *http.Request) error {
		facts, err := view.FetchEvictions(r.Context(), n.peer, n.stateDir, view.EvictionsRequest{Pod: r.URL.Query().Get("pod")})
		if err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(facts)
	})
	add(gateway.ExplainPath, text, func(w io.Writer, r *http.Request) error {
		report, err := view.PodReport(r.Context(), n.peer, n.stateDir, r.URL.Query().Get("pod"))
		if err != nil {
			return err
		}
		return writeReport(w, r, report)
	})
}

func writeReport(w io.Writer, r *http.Request, report gateway.Report) error {
	if r.URL.Query().Get("format") == gateway.AsReport {
		return json.NewEncoder(w).Encode(report)
	}
	return report.WriteText(w)
}
