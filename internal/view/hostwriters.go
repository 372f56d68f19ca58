package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/history"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/page"
	"github.com/cleave-cri/cleave/kube/report"
)

const (
	// hostWriterAhead is how long before a forecast shortage a writer is named. Without a forecast it is
	// named when hostWriterReach times its growth of the last minutes would take the remaining room.
	hostWriterAhead, hostWriterReach = 6 * time.Hour, 4
	// A writer has stopped if it has not grown for fastPause, or for slowPause if it is named for its growth
	// over hours.
	fastPause, slowPause = 2 * time.Minute, 15 * time.Minute
	// listedWithin is the time in which a new container's pod becomes known.
	listedWithin = 10 * time.Second
	// fairShare says that a writer has to explain a quarter of what a filesystem has lost.
	fairShare = 4
	// longestPath bounds a path in a label or an event, in bytes.
	longestPath = 256
)

// HostWriter is a service or a process of the host that is filling a filesystem.
type HostWriter struct {
	Device string
	// Name is the writer's, and Path its largest file or folder; both are safe to print.
	Name, Path string
	Bytes      uint64
	Event      report.Event
}

// ofHost says whether a holder is a known writer that is no pod.
func ofHost(h node.Holder) bool {
	if h.UID != "" || h.Name == node.HolderUnknown || strings.HasSuffix(h.Name, node.AndOthers) || len(h.Parts) == 0 {
		return false
	}
	return h.Parts[0].Class == node.ClassHost || h.Parts[0].Class == node.ClassHostOpen
}

// isCleave says whether a holder is this process, or the other one in a handover. Their files are allocated
// once, and never grow.
func isCleave(h node.Holder) bool {
	return h.UID == "" && (h.Name == "process cleave" || h.Name == "cleave.service")
}

// largestPath is the file or folder in which a writer of the host has most of what is short; empty if unknown.
func (s Short) largestPath(h node.Holder) string {
	var all []node.KnownUsage
	for _, p := range h.Parts {
		all = append(all, p.Largest...)
	}
	if len(all) == 0 {
		return ""
	}
	path := page.Name(slices.MaxFunc(all, func(a, b node.KnownUsage) int {
		return cmp.Compare(s.Pick(a.Bytes, a.Inodes), s.Pick(b.Bytes, b.Inodes))
	}).Path)
	if len(path) > longestPath {
		return strings.ToValidUTF8(path[:longestPath], "") + "…"
	}
	return path
}

// HostWriters are the writers of the host that will make a filesystem short, or have done so: at most one
// for each. It goes by the forecasts of [Status.WithForecasts], and by recent growth, which needs no minutes.
func (s Status) HostWriters(t history.Trend, now time.Time) (out []HostWriter) {
	for _, f := range s.Filesystems {
		past := t[f.historyID()]
		for _, r := range rooms([]FilesystemStatus{f}, s.Kubelet.thresholds()) {
			h := r.filler(f, s.Holders, func(h node.Holder, pause time.Duration) bool {
				return r.stillWrites(h, history.Had(past, HolderName(h), now.Add(-pause)))
			})
			unlisted := strings.HasPrefix(h.Name, node.ContainerPrefix) && history.Had(past, HolderName(h), now.Add(-listedWithin)) == nil
			if !ofHost(h) || s.IsStuck(f) || unlisted {
				continue
			}
			w := HostWriter{Device: r.Device, Name: HolderName(h), Path: r.largestPath(h), Bytes: h.Bytes}
			note := fmt.Sprintf("%s is filling %s. It has %s%s", w.Name, r.text(f, s.Kubelet), describe(r, h), grown(r, h, now))
			if w.Path != "" {
				note += "; largest: " + w.Path
			}
			w.Event = report.Event{Reason: report.HostWriter, Warning: true, About: w.Device + " " + w.Name, Note: note + ". Evicting pods does not stop it."}
			out = append(out, w)
			break
		}
	}
	return out
}

// stillWrites says that a holder has grown at some point since it had the first of some amounts, or may have.
func (s Short) stillWrites(h node.Holder, had []history.Amount) bool {
	descending := func(a, b history.Amount) int {
		return cmp.Compare(s.Pick(clamp.Uint64(b.Bytes), clamp.Uint64(b.Inodes)), s.Pick(clamp.Uint64(a.Bytes), clamp.Uint64(a.Inodes)))
	}
	full := s.Available <= s.Capacity/200 // nothing can grow there
	return had == nil || full || !slices.IsSortedFunc(append(had, Amount(h.Bytes, h.Inodes)), descending)
}

// filler is the holder whose growth takes the room of a filesystem. It is zero if there is room enough, or if no
// holder that still writes explains a fair share.
func (s Short) filler(f FilesystemStatus, holders []node.Holder, writes func(h node.Holder, pause time.Duration) bool) node.Holder {
	var fastest node.Holder
	var all int64
	list := slices.DeleteFunc(s.Rank(holders, len(holders)), isCleave)
	for _, h := range list {
		if all += max(0, s.growthOf(h)); s.growthOf(h) > s.growthOf(fastest) {
			fastest = h
		}
	}
	grew := clamp.Uint64(s.growthOf(fastest))
	threatens := grew > s.Capacity/200 && s.Available <= s.least()+hostWriterReach*grew && writes(fastest, fastPause)
	if threatens && s.growthOf(fastest) >= all/fairShare {
		return fastest
	}
	if c := f.Forecast; c != nil && c.Inodes == s.Inodes && c.InSeconds < hostWriterAhead.Seconds() && c.GrowerPerHour > c.PerHour/fairShare {
		if i := slices.IndexFunc(list, func(h node.Holder) bool { return HolderName(h) == c.Grower }); i >= 0 && writes(list[i], slowPause) {
			return list[i]
		}
	}
	// There is no forecast once it is short, and a slow writer may have taken days for that.
	if !threatens && len(list) > 0 && s.Available < s.least() && s.amountOf(list[0]) >= (s.Capacity-min(s.Available, s.Capacity))/fairShare && writes(list[0], slowPause) {
		return list[0]
	}
	return node.Holder{}
}
