package hostfiles

import (
	"context"
	"os"
	"path"
	"strings"
	"time"
)

// Class is a kind of files that hosts usually collect.
type Class int

// The classes.
const (
	Journal Class = iota
	CoreDump
	RotatedLog
)

// usual are the patterns for the names that journald, systemd-coredump, apport and logrotate give below a folder,
// which is /var on a node.
func usual(top string, class Class) (out []Pattern) {
	add := func(folder string, minAge time.Duration, names ...string) {
		for _, name := range names {
			out = append(out, Pattern{Path: path.Join(top, folder, name), Folder: path.Join(top, folder), MinAge: minAge})
		}
	}
	switch class {
	case Journal:
		add("log/journal", 24*time.Hour, "*/*@*.journal", "*/*@*.journal~")
	case CoreDump:
		add("lib/systemd/coredump", time.Hour, "core.*")
		add("lib/apport/coredump", time.Hour, "core.*")
		add("crash", time.Hour, "*.crash")
	case RotatedLog:
		rotated := []string{"*.gz", "*.xz", "*.zst", "*.[0-9]", "*-20[0-9][0-9][01][0-9][0-3][0-9]"}
		add("log", 24*time.Hour, rotated...)
		entries, _ := os.ReadDir(path.Join(top, "log")) //nolint:errcheck // then there is less to find
		for _, e := range entries {
			if e.IsDir() && !mayBeAudit(e.Name()) && !strings.ContainsAny(e.Name(), `*?[\{} `) {
				add(path.Join("log", e.Name()), 24*time.Hour, rotated...)
			}
		}
	}
	return out
}

// FindUsual returns the files of a class that nothing has open, whatever their age. No operator has approved a pattern
// here, so a file has to be recognisable by its name. The error is [Found.Unchecked].
func (s Scope) FindUsual(ctx context.Context, top string, class Class) ([]File, error) {
	s.Patterns, s.readOnly = nil, true
	if class == RotatedLog {
		logs := rotatedBelow(path.Join(top, "log"), readLogrotate(path.Join(top, "../etc")))
		for folder := range logs {
			s.Patterns = append(s.Patterns, Pattern{Path: path.Join(folder, "*[0-9]*"), Folder: folder})
		}
		s.only = logs.has
	} else {
		for _, p := range usual(top, class) {
			s.Patterns = append(s.Patterns, Pattern{Path: p.Path, Folder: p.Folder})
		}
	}
	found := s.Find(ctx, true)
	return found.Files, found.Unchecked
}
