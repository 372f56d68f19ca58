package hostfiles

import (
	"context"
	"os"
	"path"
	"regexp"
	"slices"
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
// which is /var on a node. rotated, if given, replaces the names of rotated logs.
func usual(top string, class Class, rotated ...string) (out []Pattern) {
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
		if rotated == nil {
			rotated = []string{"*.gz", "*.xz", "*.zst", "*.[0-9]", "*-20[0-9][0-9][01][0-9][0-3][0-9]"}
		}
		add("log", 24*time.Hour, rotated...)
		entries, _ := os.ReadDir(path.Join(top, "log")) //nolint:errcheck // then there is less to find
		for _, e := range entries {
			if e.IsDir() && !audited(e.Name()) && !strings.ContainsAny(e.Name(), `*?[\{} `) {
				add(path.Join("log", e.Name()), 24*time.Hour, rotated...)
			}
		}
	}
	return out
}

// auditName matches the names of audit logs and their folders, which often have to be kept: those of auditd and the
// API server, and the records of logins.
var auditName = regexp.MustCompile(`(?i)audit|apiserver|^kube|^(auth\.log|secure|sudo|[bw]tmp|account)\b`)

func audited(name string) bool { return auditName.MatchString(name) }

// AuditJournal says whether a folder of journals is that of a namespace for auditing, such as MACHINE-ID.audit.
func AuditJournal(folder string) bool {
	_, namespace, _ := strings.Cut(path.Base(folder), ".")
	return audited(namespace)
}

// rotatedName matches a name that logrotate gives: a number, or a date with or without a time (dateformat), then what it
// keeps last (extension), and a compressor's suffix. The log's own name is its first and its second group.
var rotatedName = regexp.MustCompile(`^(.+?)(?:\.[0-9]{1,3}|[-_.]20[0-9]{2}[-_.]?[01][0-9][-_.]?[0-3][0-9](?:[-_.T]?[0-9]+)*)(\.log)?(?:\.(?:gz|xz|zst|bz2|lz4|lzo|Z))?$`)

// isRotated says that a file is an earlier part of a log that matches one of some patterns, and no audit log.
func isRotated(f File, logs []string) bool {
	dir, name := path.Split(f.Path)
	m := rotatedName.FindStringSubmatch(name)
	if m == nil || audited(name) || audited(m[1]+m[2]) {
		return false
	}
	log := dir + m[1] + m[2]
	if !slices.ContainsFunc(logs, func(pattern string) bool { return matches(pattern, log) }) {
		return false
	}
	// Without the log beside it, a name such as app.1.log may be a log of its own.
	current, err := os.Lstat(log)
	return err == nil && current.Mode().IsRegular() || strings.HasSuffix(m[1], ".log")
}

// FindUsual returns the files of a class that nothing has open, whatever their age. No operator has approved a pattern
// here, so a file has to be recognisable by its name.
func (s Scope) FindUsual(ctx context.Context, top string, class Class) []File {
	s.Patterns, s.readOnly = usual(top, class, "*.[0-9]*", "*20[0-9][0-9]*"), true // isRotated picks from these
	for i := range s.Patterns {
		s.Patterns[i].MinAge = 0
	}
	files := s.Find(ctx, true).Files
	switch class {
	case Journal:
		return slices.DeleteFunc(files, func(f File) bool { return AuditJournal(path.Dir(f.Path)) })
	case CoreDump:
		return files
	case RotatedLog:
	}
	// A subfolder may be a volume, so only logrotate's word counts there.
	logs := append(logrotatePaths(path.Join(top, "../etc/logrotate.d")), path.Join(top, "log/*"))
	return slices.DeleteFunc(files, func(f File) bool { return !isRotated(f, logs) })
}

// logrotatePaths are the patterns of the logs that the files in a folder name, as far as these can be read.
func logrotatePaths(folder string) (out []string) {
	entries, _ := os.ReadDir(folder) //nolint:errcheck // then less is deleted
	for _, e := range entries {
		if !e.Type().IsRegular() {
			continue
		}
		text, _ := os.ReadFile(path.Join(folder, e.Name())) //nolint:errcheck // the same
		for line := range strings.Lines(strings.NewReplacer(`"`, " ", "{", " ").Replace(string(text))) {
			if words := strings.Fields(line); len(words) > 0 && path.IsAbs(words[0]) {
				out = append(out, words...)
			}
		}
	}
	return out
}
