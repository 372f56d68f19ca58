package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/kube/report"
)

const (
	// hostWriterAhead is how long before a forecast shortage a writer is named. Without a forecast it is
	// named when hostWriterReach times its growth of the last minutes would take the remaining room.
	hostWriterAhead, hostWriterReach = 6 * time.Hour, 4
	// A writer has stopped if it has not grown for fastPause, or for slowPause if it is named for its growth
	// over hours.
	fastPause, slowPause = 2 * time.Minute, 15 * time.Minute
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
// idle says for how long a holder has not grown.
func (s Status) HostWriters(now time.Time, idle func(node.Holder) time.Duration) (out []HostWriter) {
	for _, f := range s.Filesystems {
		for _, r := range rooms([]FilesystemStatus{f}, s.Kubelet.thresholds()) {
			h, ok := r.filler(f, s.Holders, idle)
			if !ok || !ofHost(h) || s.IsStuck(f) {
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

// filler is the holder whose growth takes the room of a filesystem; ok is false if there is room enough, or
// if no holder explains a fair share and is still growing.
func (s Short) filler(f FilesystemStatus, holders []node.Holder, idle func(node.Holder) time.Duration) (_ node.Holder, ok bool) {
	list := slices.DeleteFunc(s.Rank(holders, len(holders)), isCleave)
	if len(list) == 0 {
		return node.Holder{}, false
	}
	grows := func(h node.Holder, pause time.Duration) bool {
		return idle(h) < pause || s.Available <= s.Capacity/200 // nothing can grow on a full disk
	}
	fastest, fair := s.fastest(list)
	if s.threatenedBy(positive(s.growthOf(fastest))) {
		if fair && grows(fastest, fastPause) {
			return fastest, true
		}
		if s.Available < s.least() {
			return node.Holder{}, false
		}
	}
	if c := f.Forecast; c != nil && c.Inodes == s.Inodes && c.InSeconds < hostWriterAhead.Seconds() && c.GrowerPerHour > c.PerHour/fairShare {
		if i := slices.IndexFunc(list, func(h node.Holder) bool { return HolderName(h) == c.Grower }); i >= 0 {
			return list[i], grows(list[i], slowPause)
		}
	}
	// There is no forecast once it is short, and a slow writer may have taken days for that.
	used := s.Capacity - min(s.Available, s.Capacity)
	return list[0], s.Available < s.least() && s.amountOf(list[0]) >= used/fairShare && grows(list[0], slowPause)
}

// threatenedBy says that a growth of the last minutes is large, and will soon take the room if it goes on.
func (s Short) threatenedBy(grew uint64) bool {
	return grew > s.Capacity/200 && s.Available <= s.least()+hostWriterReach*grew
}

// fastest is the one of some holders that has grown most in the last minutes. fair says that it explains a
// fair share of the growth of all.
func (s Short) fastest(list []node.Holder) (h node.Holder, fair bool) {
	var all int64
	for _, other := range list {
		all += max(0, s.growthOf(other))
		if s.growthOf(other) > s.growthOf(h) {
			h = other
		}
	}
	return h, all > 0 && s.growthOf(h) >= all/fairShare
}
