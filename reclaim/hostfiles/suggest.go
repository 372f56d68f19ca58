package hostfiles

import (
	"cmp"
	"context"
	"os"
	"path"
	"slices"
	"strings"
	"time"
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
	for _, p := range usual(top) {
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

// usual are the patterns for the names that journald, logrotate, systemd-coredump and apport give.
func usual(top string) (out []Pattern) {
	add := func(folder string, minAge time.Duration, names ...string) {
		for _, name := range names {
			out = append(out, Pattern{Path: path.Join(top, folder, name), Folder: path.Join(top, folder), MinAge: minAge})
		}
	}
	add("log/journal", 24*time.Hour, "*/*@*.journal", "*/*@*.journal~")
	add("lib/systemd/coredump", time.Hour, "core.*")
	add("lib/apport/coredump", time.Hour, "core.*")
	add("crash", time.Hour, "*.crash")
	rotated := []string{"*.gz", "*.xz", "*.zst", "*.[0-9]", "*-20[0-9][0-9][01][0-9][0-3][0-9]"}
	add("log", 24*time.Hour, rotated...)
	entries, _ := os.ReadDir(path.Join(top, "log")) //nolint:errcheck // then there is less to suggest
	for _, e := range entries {
		// Audit logs often have to be kept.
		if e.IsDir() && !strings.Contains(e.Name(), "audit") && !strings.HasPrefix(e.Name(), "kube") && !strings.ContainsAny(e.Name(), `*?[\{} `) {
			add(path.Join("log", e.Name()), 24*time.Hour, rotated...)
		}
	}
	return out
}
