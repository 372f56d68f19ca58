package hostfiles

import (
	"cmp"
	"context"
	"slices"
)

// leastSuggestedBytes is what a pattern has to free to be worth an entry.
const leastSuggestedBytes = 1 << 20

// Suggestion is a pattern that is not configured, with the size of its old files.
type Suggestion struct {
	Pattern
	Bytes int64
}

// Suggest searches the usual places of rotated logs, archived journals and core dumps below a folder, which
// is /var on a node. It leaves out the files that the scope's own patterns match.
func (s Scope) Suggest(ctx context.Context, top string) (out []Suggestion) {
	for _, p := range slices.Concat(usual(top, Journal), usual(top, CoreDump), usual(top, RotatedLog)) {
		trial, suggestion := s, Suggestion{Pattern: p}
		trial.Patterns = []Pattern{p}
		for _, f := range trial.list(ctx, false).candidates {
			if !slices.ContainsFunc(s.Patterns, func(own Pattern) bool { return matches(own.Path, f.Path) }) {
				suggestion.Bytes += f.Bytes()
			}
		}
		if suggestion.Bytes >= leastSuggestedBytes {
			out = append(out, suggestion)
		}
	}
	slices.SortStableFunc(out, func(a, b Suggestion) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return out
}
