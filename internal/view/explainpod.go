package view

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/flight"
	"github.com/cleave-cri/cleave/internal/gateway"
	"github.com/cleave-cri/cleave/internal/page"
)

// FetchOrder asks where a pod ranks and why; without one, which pods would be evicted first.
func FetchOrder(ctx context.Context, peer api.Peer, pod string) (answer Explained, err error) {
	err = peer.Ask(ctx, "ask for the eviction order", http.MethodPost, api.ExplainPath, ExplainRequest{Pod: pod}, &answer)
	return answer, err
}

// ExplainPod writes where a pod ranks and why, or why it was evicted, by cleave or by the kubelet.
// Without a pod it writes which one would be evicted first from each disk.
func ExplainPod(ctx context.Context, w io.Writer, peer api.Peer, stateDir, pod string) error {
	r, err := PodReport(ctx, peer, stateDir, pod)
	return errors.Join(err, r.WriteText(w))
}

// PodReport is what [ExplainPod] writes. It may have a verdict in spite of an error.
func PodReport(ctx context.Context, peer api.Peer, stateDir, pod string) (r gateway.Report, _ error) {
	w := &strings.Builder{}
	answer, err := FetchOrder(ctx, peer, pod)
	if pod == "" || err == nil {
		if s, err := Look(ctx, peer); err == nil && (len(s.Short) > 0 || pod == "" && len(s.HeldBack()) > 0) {
			r.Verdict = s.VerdictLines(time.Now())
			fmt.Fprintln(w)
		}
	}
	switch {
	case err == nil:
		if pod != "" && writeEvictions(ctx, w, peer, stateDir, pod) { // a StatefulSet reuses names
			fmt.Fprintln(w)
		}
		err = answer.WriteText(w, time.Now())
	case pod != "":
		recorded := explain.Explain(w, filepath.Join(stateDir, flight.FileName), pod) == nil
		if writeEvictions(ctx, w, peer, stateDir, pod) || recorded {
			err = nil
		}
	}
	r.Rest = w.String()
	return r, err
}

// writeEvictions lists the evictions of pods with a name, and says whether there are any.
func writeEvictions(ctx context.Context, w io.Writer, peer api.Peer, stateDir, pod string) (known bool) {
	past, _ := ReadPast(ctx, peer, stateDir)
	for _, e := range (explain.Timeline{}).With(past.Events, time.Time{}, pod).Events {
		if e.What == evict.HoldKind { // the answer has a hold that still lasts
			continue
		}
		known = true
		what := "was " + e.What
		if e.What == explain.Held {
			what = "had"
		}
		fmt.Fprintf(w, "%s: %s %s %s\n", e.At.UTC().Format(time.RFC3339), page.Name(e.Pod), what, page.Name(e.Text))
	}
	return known
}
