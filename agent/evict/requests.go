package evict

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/agent/control"
	"github.com/cleave-cri/cleave/agent/evict/input"
	"github.com/cleave-cri/cleave/agent/evict/peaks"
	"github.com/cleave-cri/cleave/agent/observe"
	"github.com/cleave-cri/cleave/agent/observe/ephemeral"
	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/usage"
)

// pathRequests returns [Requests].
const pathRequests = "/v1/requests"

const (
	// peaksEvery is how often pods' usage is checked: as often as the figure of a writing pod can
	// change.
	peaksEvery = time.Second
	// savePeaksEvery is how often peaks are saved, if there are new ones.
	savePeaksEvery = 30 * time.Second
)

// watchPeaks records the peaks of pods' usage until ctx ends.
func (d *Evictor) watchPeaks(ctx context.Context) {
	look, save := time.NewTicker(peaksEvery), time.NewTicker(savePeaksEvery)
	defer look.Stop()
	defer save.Stop()
	var last *observe.NodeState
	for {
		select {
		case <-ctx.Done():
			if err := d.peaks.Save(); err != nil {
				d.log.Warn("saving the peak usage of workloads failed", zap.Error(err))
			}
			return
		case now := <-look.C:
			if p := d.node.State(); p != last {
				last = p
				d.peaks.Add(uses(p.Held, d.cluster.Load().view()), now)
			}
		case <-save.C:
			if err := d.peaks.Save(); err != nil {
				d.log.Warn("saving the peak usage of workloads failed", zap.Error(err))
			}
		}
	}
}

// uses combines pods' usage with their specifications. Pods that are unknown or not measured are
// left out.
func uses(held []ephemeral.PodParts, view kube.View) (out []peaks.Use) {
	for _, pod := range held {
		known, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
		measured := ephemeral.Of(pod)
		if !ok || len(known.Pod.Faults) > 0 || measured.Kubelet == nil {
			continue
		}
		spec := input.Pod(known.Pod, false)
		u := peaks.Use{Workload: cmp.Or(known.Pod.Owner, "Pod "+known.Pod.String()), Bytes: measured.Kubelet.Bytes, Containers: map[string]uint64{}}
		if requests(&spec) {
			request := spec.Request(engine.EphemeralStorage)
			bytes := request.Value()
			u.RequestBytes = &bytes
		}
		if limit := spec.Limit(); limit != nil {
			bytes := limit.Value()
			u.LimitBytes = &bytes
		}
		for _, c := range pod.Containers {
			for _, part := range []*usage.Usage{c.Layer, c.LogFiles} {
				if part != nil && c.Running {
					u.Containers[c.Name] += part.Bytes
				}
			}
		}
		out = append(out, u)
	}
	return out
}

// requests says whether any container requests ephemeral storage.
func requests(p *engine.Pod) bool {
	return slices.ContainsFunc(slices.Concat(p.Containers, p.InitContainers), func(c engine.Container) bool { return c.Requests.EphemeralStorage != nil })
}

// Requests are the ephemeral storage that this node's workloads request, what they use, and what
// they should request.
type Requests []Request

// Request is one workload's.
type Request struct {
	peaks.Workload
	Suggestion peaks.Suggestion `json:"suggestion"`
}

func (d *Evictor) requests(context.Context) (any, error) {
	if err := d.works(); err != nil {
		return nil, err
	}
	out := Requests{}
	for _, w := range d.peaks.List() {
		out = append(out, Request{Workload: w, Suggestion: w.Suggest()})
	}
	return out, nil
}

// FetchRequests asks the running cleave for workloads' requests. It returns [ErrNoCleave] if none
// answers on the socket.
func FetchRequests(ctx context.Context, socket string) (r Requests, err error) {
	err = control.Ask(ctx, socket, http.MethodGet, pathRequests, &r)
	return r, control.Asked("ask what workloads request and use", socket, err)
}

// WriteText prints them for people.
func (r Requests) WriteText(w io.Writer, now time.Time) error {
	out := page.NewWriter(w)
	if len(r) == 0 {
		out.Printf("No workload seen yet, or no API server configured.\n")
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
		return page.Bytes(positive(*n))
	}
	for _, x := range r {
		line(page.Name(x.Name), fmt.Sprint(x.Pods), amount(x.RequestBytes), amount(x.LimitBytes), page.Bytes(x.PeakBytes), span(max(0, x.LastSeen.Sub(x.FirstSeen))), x.advice())
		if x.Suggestion.Verdict == peaks.Keep || len(x.Containers) < 2 {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(x.Containers)) {
			line("  container "+page.Name(name), "", "", "", page.Bytes(x.Containers[name]), "", "")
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
	request := "request " + page.Bytes(positive(x.Suggestion.RequestBytes))
	if l := x.Suggestion.LimitBytes; l != nil && *l != *x.LimitBytes {
		request += ", limit " + page.Bytes(positive(*l))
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
	default:
		return "fits"
	}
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
