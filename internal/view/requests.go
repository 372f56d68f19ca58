package view

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node/peaks"
)

// Requests are the ephemeral storage that this node's workloads request, what they use, and what
// they should request.
type Requests []Request

// Request is one workload's.
type Request struct {
	peaks.Workload
	Suggestion peaks.Suggestion `json:"suggestion"`
	// Growing says that its usage still rises.
	Growing bool `json:"growing,omitempty"`
}

// WriteText prints them for people.
func (r Requests) WriteText(w io.Writer, now time.Time) error {
	out := termtext.NewWriter(w)
	if len(r) == 0 {
		out.Printf("No workload seen yet.\n")
		return out.Err()
	}
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	line := func(columns ...string) { fmt.Fprintln(table, strings.Join(columns, "\t")) }
	line("WORKLOAD", "PODS", "REQUEST", "LIMIT", "PEAK", "SEEN FOR", "SUGGESTION")
	amount := func(n *int64) string {
		if n == nil {
			return "-"
		}
		return termtext.Bytes(clamp.Uint64(*n))
	}
	for _, x := range r {
		request, limit := amount(x.RequestBytes), amount(x.LimitBytes)
		if x.Suggestion.Verdict == peaks.Unknown {
			request, limit = "?", "?"
		}
		line(termtext.Name(x.Name), fmt.Sprint(x.Pods), request, limit, termtext.Bytes(x.PeakBytes), span(max(0, x.LastSeen.Sub(x.FirstSeen))), x.advice()+x.caveat())
		if x.Suggestion.Verdict == peaks.Keep || len(x.Containers) < 2 {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(x.Containers)) {
			line("  container "+termtext.Name(name), "", "", "", termtext.Bytes(x.Containers[name]), "", "")
		}
	}
	if err := table.Flush(); err != nil {
		return err
	}
	for row := range strings.Lines(text.String()) {
		out.Printf("%s\n", strings.TrimRight(row, " \n"))
	}
	return out.Err()
}

func (x Request) advice() string {
	request := "request " + termtext.Bytes(clamp.Uint64(x.Suggestion.RequestBytes))
	if l := x.Suggestion.LimitBytes; l != nil && *l != *x.LimitBytes {
		request += ", limit " + termtext.Bytes(clamp.Uint64(*l))
	}
	switch x.Suggestion.Verdict {
	case peaks.Set:
		return request + ": without one it is among the first to go"
	case peaks.Raise:
		return request + ": it used more than it requests"
	case peaks.RaiseLimit:
		return request + ": it came near its limit"
	case peaks.Lower:
		return request + " would do"
	case peaks.Unknown:
		return request + ", unless it requests more"
	default:
		return "fits"
	}
}

func (x Request) caveat() string {
	if x.Growing {
		return "; it still grows"
	}
	return ""
}

// span formats a duration in one unit.
func span(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%dd", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%dm", d/time.Minute)
	default:
		return fmt.Sprintf("%ds", d/time.Second)
	}
}
