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
// goes by the longest period in which the filesystem grew steadily, so that one large file is no trend.
func (t Trend) Forecast(now Sample, line Amount) (soonest *Forecast) {
	all := append(slices.Clip(t[now.ID]), now)
	for _, inodes := range []bool{false, true} {
		l, room := steadyEnd(all, inodes), now.Available.Minus(line).Of(inodes)
		if l == nil || room < 0 {
			continue
		}
		rates, horizon := l.Rates(3), Imminent
		if unsteady*l.Last(l.Span()/6).Rate() < rates[0] { // it has stopped
			continue
		}
		if l.Span() >= sustained {
			horizon = min(reach*l.Span(), farthest)
		}
		f := &Forecast{InSeconds: float64(room) / rates[1], Inodes: inodes, PerHour: int64(rates[1] * 3600), Since: l[0].At}
		if f.InSeconds <= horizon.Seconds() && (soonest == nil || f.InSeconds < soonest.InSeconds) {
			owner, by := grower(all[len(all)-len(l):], inodes)
			f.Grower, f.GrowerID, f.GrowerPerHour = owner.Name, owner.ID, min(int64(PerSecond(by, f.Since, now.At)*3600), f.PerHour)
			soonest = f
		}
	}
	return soonest
}

// steadyEnd is the longest end of some samples in whose thirds the available amount fell at similar rates; nil if there is none.
func steadyEnd(all []Sample, inodes bool) Levels {
	l := make(Levels, len(all))
	for i, s := range all {
		l[i] = Level{s.At, s.Available.Of(inodes)}
	}
	for ; l.Span() >= shortestTrend; l = l[1:] {
		if l[0].Available <= l[len(l)-1].Available {
			continue // most disks stand still
		}
		if rates := l.Rates(3); rates[0] > 0 && rates[2] <= unsteady*rates[0] {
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
