package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube/report"
)

// longestPath bounds a path in a label or an event, in bytes.
const longestPath = 256

// HostWriter is a service or a process of the host that is filling a filesystem.
type HostWriter struct {
	Device string
	// Name is the writer's, and Path its largest file or folder; both are safe to print.
	Name, Path string
	Bytes      uint64
	Event      report.Event
}

// largestPath is the file or folder in which a writer of the host has most of what is short; empty if unknown.
func (d Disk) largestPath(h node.Holder) string {
	var all []node.KnownUsage
	for _, p := range h.Parts {
		all = append(all, p.Largest...)
	}
	if len(all) == 0 {
		return ""
	}
	path := termtext.Name(slices.MaxFunc(all, func(a, b node.KnownUsage) int {
		return cmp.Compare(d.Pick(a.Bytes, a.Inodes), d.Pick(b.Bytes, b.Inodes))
	}).Path)
	if len(path) > longestPath {
		return strings.ToValidUTF8(path[:longestPath], "") + "…"
	}
	return path
}

// HostWriters words those of the assessment: at most one for each filesystem.
func (s Status) HostWriters(now time.Time) (out []HostWriter) {
	for _, d := range worded(s.Assessment) {
		i := slices.IndexFunc(s.Holders, func(h node.Holder) bool { return h.Device == d.Device && h.OwnerID() == d.HostWriter })
		if i < 0 || slices.ContainsFunc(out, func(w HostWriter) bool { return w.Device == d.Device }) {
			continue
		}
		h := s.Holders[i]
		w := HostWriter{Device: d.Device, Name: h.Label(), Path: d.largestPath(h), Bytes: h.Bytes}
		note := fmt.Sprintf("%s is filling %s. It has %s%s", w.Name, d.In(s), describe(d, h), grown(d, h, now))
		if w.Path != "" {
			note += "; largest: " + w.Path
		}
		w.Event = report.Event{Reason: report.HostWriter, Warning: true, About: w.Device + " " + w.Name, Note: note + ". Evicting pods does not stop it."}
		out = append(out, w)
	}
	return out
}
