package peaks

import "github.com/cleave-cri/cleave/internal/assessment/sizing"

// Verdict says in a word how to change a workload's request.
type Verdict string

// The verdicts.
const (
	// Set: there is no request, so that any usage exceeds it.
	Set Verdict = "set"
	// Raise: pods have used more than they request.
	Raise Verdict = "raise"
	// RaiseLimit: pods have come near their limit, above which they are evicted, however much is
	// free.
	RaiseLimit Verdict = "raise limit"
	// Lower: the request, without what devices add, is more than twice the suggestion.
	Lower Verdict = "lower"
	// Keep: the request fits.
	Keep Verdict = "keep"
	// Unknown: the request of the newest pod was not read, so the suggestion is the least that it should be.
	Unknown Verdict = "unknown"
)

// Suggestion is what a workload should request.
type Suggestion struct {
	Verdict Verdict `json:"verdict"`
	// RequestBytes is the peak and a fifth more, or the present request if that is to stay.
	// LimitBytes is the present limit, or twice the peak if pods have come near the limit and that
	// is more; nil without a limit: a pod that has none needs none.
	RequestBytes int64  `json:"requestBytes"`
	LimitBytes   *int64 `json:"limitBytes,omitempty"`
}

// Suggest returns the suggestion for the workload.
func (w Workload) Suggest() Suggestion {
	s := Suggestion{Verdict: Keep, RequestBytes: sizing.Above(w.PeakBytes, sizing.RequestPercent)}
	peak := int64(min(w.PeakBytes, 1<<62))
	near := false
	if w.LimitBytes != nil {
		near = peak > *w.LimitBytes/10*9
		limit := *w.LimitBytes
		if near {
			limit = max(limit, sizing.Above(w.PeakBytes, sizing.LimitPercent))
		}
		// The API server rejects a request above the limit.
		limit = max(limit, s.RequestBytes)
		s.LimitBytes = &limit
	}
	switch {
	case w.SpecUnknown:
		s.Verdict = Unknown
	case w.RequestBytes == nil:
		s.Verdict = Set
	case peak > *w.RequestBytes:
		s.Verdict = Raise
	case near:
		s.Verdict, s.RequestBytes = RaiseLimit, *w.RequestBytes
	case *w.RequestBytes-w.ExtraRequestBytes > 2*s.RequestBytes && w.LastSeen.Sub(w.FirstSeen) >= sizing.Typical:
		s.Verdict = Lower
	default:
		s.RequestBytes = *w.RequestBytes
	}
	return s
}
