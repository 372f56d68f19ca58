package history

import (
	"slices"
	"time"
)

const (
	// Imminent is how far a rate of seconds may be projected.
	Imminent = 10 * time.Minute
	// A forecast needs shortestTrend, and sustained to look beyond Imminent.
	shortestTrend, sustained = 30 * time.Second, 3 * time.Minute
	// reach is how many times its period it may then look ahead, up to farthest.
	reach, farthest = 40, 7 * 24 * time.Hour
	// unsteady is by what factor the growth in the thirds of a period may differ.
	unsteady = 4
	// uneven is that factor for a period with one rate, such as that of a single writer.
	uneven = 1.25
)

// Forecast says when a filesystem will be short if it goes on growing as it has.
type Forecast struct {
	InSeconds float64 `json:"inSeconds"`
	// Inodes says that these run out first. PerHour is how many of them, or how many bytes, are taken.
	Inodes  bool  `json:"inodes,omitempty"`
	PerHour int64 `json:"perHour"`
	// Since is the beginning of the period that it is based on.
	Since time.Time `json:"since"`
	// Grower is the owner that grew most, by GrowerPerHour; empty if none is known.
	Grower        string `json:"grower,omitempty"`
	GrowerPerHour int64  `json:"growerPerHour,omitempty"`
	// GrowerID is its [Part.ID].
	GrowerID string `json:"-"`
}

// Forecast says when a filesystem will have less available than line; nil if that is not in sight. It
// goes by the longest period in which the filesystem grew steadily, so that one large file is no trend. That period may
// reach back before the present writer began, so a later one with an even rate counts too, for the next minutes only.
func (t Trend) Forecast(now Sample, line Amount) (soonest *Forecast) {
	all := append(slices.Clip(t[now.ID]), now)
	for _, inodes := range []bool{false, true} {
		room := now.Available.Minus(line).Of(inodes)
		if room < 0 {
			continue
		}
		f := project(all, steadyEnd(all, inodes, unsteady), inodes, room)
		if lately := project(all, steadyEnd(all, inodes, uneven), inodes, room); lately.replaces(f) {
			f = lately
		}
		if f != nil && (soonest == nil || f.InSeconds < soonest.InSeconds) {
			soonest = f
		}
	}
	return soonest
}

// replaces reports whether a forecast from a recent even rate takes the place of the one from a longer period: it must be
// imminent, and not clearly later. Either may be nil.
func (f *Forecast) replaces(longer *Forecast) bool {
	if f == nil || f.InSeconds > Imminent.Seconds() {
		return false
	}
	return longer == nil || f.InSeconds <= uneven*longer.InSeconds
}

// project says when room is used up at the rate of l, the levels of the last samples. It returns nil if l is nil, if the
// growth has stopped, or if l is too short to look so far ahead.
func project(all []Sample, l Levels, inodes bool, room int64) *Forecast {
	if l == nil {
		return nil
	}
	rates, horizon := l.Rates(3), Imminent
	if unsteady*l.Last(l.Span()/6).Rate() < rates[0] { // it has stopped
		return nil
	}
	if l.Span() >= sustained {
		horizon = min(reach*l.Span(), farthest)
	}
	f := &Forecast{InSeconds: float64(room) / rates[1], Inodes: inodes, PerHour: int64(rates[1] * 3600), Since: l[0].At}
	if f.InSeconds > horizon.Seconds() {
		return nil
	}
	owner, by := grower(all[len(all)-len(l):], inodes)
	f.Grower, f.GrowerID = owner.Name, owner.ID
	f.GrowerPerHour = min(int64(PerSecond(by, f.Since, l[len(l)-1].At)*3600), f.PerHour)
	return f
}

// steadyEnd is the longest end of some samples in whose thirds the available amount fell at rates that differ by at most
// a factor; nil if there is none.
func steadyEnd(all []Sample, inodes bool, factor float64) Levels {
	l := make(Levels, len(all))
	for i, s := range all {
		l[i] = Level{s.At, s.Available.Of(inodes)}
	}
	for ; l.Span() >= shortestTrend; l = l[1:] {
		if l[0].Available <= l[len(l)-1].Available {
			continue // most disks stand still
		}
		if rates := l.Rates(3); rates[0] > 0 && rates[2] <= factor*rates[0] {
			return l
		}
	}
	return nil
}

// grower is the owner that grew most from sample to sample. What one has when it first shows is no
// part of a steady growth: it may have had no owner before.
func grower(all []Sample, inodes bool) (most Part, by int64) {
	for _, owner := range all[len(all)-1].Largest(recentOwners).Owners {
		var grew int64
		before, was := all[0].had(owner)
		for _, s := range all[1:] {
			has, is := s.had(owner)
			if was && is {
				grew += has.Minus(before.Amount).Of(inodes)
			}
			before, was = has, is
		}
		if grew > by {
			most, by = owner, grew
		}
	}
	return most, by
}
