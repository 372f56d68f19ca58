package history

import (
	"cmp"
	"slices"
	"time"
)

const (
	// TrendPeriod is how far a forecast looks back, shortestTrend the least that it needs.
	TrendPeriod, shortestTrend = 6 * time.Hour, 3 * time.Minute
	// trendStep is the shortest time between two samples of a Trend. Older ones are thinned out to a
	// twentieth of their age.
	trendStep = 20 * time.Second
	// reach is how many times its period a forecast may look ahead, up to farthest.
	reach, farthest = 40, 7 * 24 * time.Hour
	// unsteady is by what factor the growth in the thirds of a period may differ.
	unsteady = 4
)

// Trend has the last hours of each filesystem, by ID, the oldest sample first. It is immutable.
type Trend map[string][]Sample

// With returns the trend with newer samples.
func (t Trend) With(samples []Sample) Trend {
	out := Trend{}
	for _, s := range samples {
		list, begun := out[s.ID]
		if !begun {
			list = t[s.ID]
		}
		if n := len(list); n > 0 && (list[n-1].Capacity.Bytes != s.Capacity.Bytes || s.At.Before(list[n-1].At)) {
			list = nil // another disk, or the clock was set back
		} else if n > 0 && s.At.Sub(list[n-1].At) < trendStep {
			out[s.ID] = list
			continue
		}
		var kept []Sample
		for _, old := range list {
			if age := s.At.Sub(old.At); age <= TrendPeriod && (kept == nil || old.At.Sub(kept[len(kept)-1].At) >= age/20) {
				kept = append(kept, old)
			}
		}
		s.Kinds = nil
		out[s.ID] = append(kept, s.Largest(KeptOwners))
	}
	return out
}

// Had is what an owner has had since a time, in the order of the samples; nil if they do not reach back so far.
func Had(samples []Sample, owner string, since time.Time) (had []Amount) {
	for _, s := range slices.Backward(samples) {
		amount, known := Find(s.Owners, owner)
		if had = slices.Insert(had, 0, amount); known && !s.At.After(since) {
			return had
		}
	}
	return nil
}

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
}

// Forecast says when a filesystem will have less available than line; nil if that is not in sight. It
// goes by the longest period in which the filesystem grew steadily, so that one large file is no trend.
func (t Trend) Forecast(now Sample, line Amount) (soonest *Forecast) {
	for _, inodes := range []bool{false, true} {
		of := func(a Amount) int64 {
			if inodes {
				return a.Inodes
			}
			return a.Bytes
		}
		all := append(slices.Clip(t[now.ID]), now)
		for len(all) > 3 && now.At.Sub(all[0].At) >= shortestTrend && !steady(all, of) {
			all = all[1:]
		}
		period := now.At.Sub(all[0].At)
		if len(all) <= 3 || period < shortestTrend || !steady(all, of) || stopped(all, of) || of(now.Available) < of(line) {
			continue
		}
		perHour := speeds(all, of)[1] * 3600 // the median, which one large file does not change
		f := &Forecast{InSeconds: float64(of(now.Available)-of(line)) / perHour * 3600, Inodes: inodes, PerHour: int64(perHour), Since: all[0].At}
		if f.InSeconds <= min(reach*period, farthest).Seconds() && (soonest == nil || f.InSeconds < soonest.InSeconds) {
			var by int64
			f.Grower, by = grower(all, of)
			f.GrowerPerHour, soonest = min(int64(float64(by)/period.Hours()), f.PerHour), f
		}
	}
	return soonest
}

// steady says whether the available amount fell in each third of a period, at similar speeds.
func steady(all []Sample, of func(Amount) int64) bool {
	s := speeds(all, of)
	return s[0] > 0 && s[2] <= unsteady*s[0]
}

// stopped says that the available amount has hardly fallen in the last sixth of a period.
func stopped(all []Sample, of func(Amount) int64) bool {
	now := all[len(all)-1]
	begin := now.At.Add(-now.At.Sub(all[0].At) / 6)
	from := all[slices.IndexFunc(all, func(s Sample) bool { return s.At.After(begin) })-1]
	return unsteady*float64(of(from.Available)-of(now.Available))/now.At.Sub(from.At).Seconds() < speeds(all, of)[0]
}

// speeds are by how much the available amount fell per second in each third of a period, the lowest first;
// zero if there are too few samples.
func speeds(all []Sample, of func(Amount) int64) (out [3]float64) {
	from, period := all[0], all[len(all)-1].At.Sub(all[0].At)
	for third := range time.Duration(3) {
		end := all[0].At.Add(period * (third + 1) / 3)
		to := slices.MinFunc(all, func(a, b Sample) int { return cmp.Compare(a.At.Sub(end).Abs(), b.At.Sub(end).Abs()) })
		if !to.At.After(from.At) {
			return [3]float64{}
		}
		out[third], from = float64(of(from.Available)-of(to.Available))/to.At.Sub(from.At).Seconds(), to
	}
	slices.Sort(out[:])
	return out
}

// grower is the owner that grew most from sample to sample. What one has when it first shows is no
// growth: it may have had no owner before.
func grower(all []Sample, of func(Amount) int64) (name string, by int64) {
	grew := map[string]int64{}
	for i, s := range all[1:] {
		for _, p := range s.Owners {
			if had, ok := Find(all[i].Owners, p.Name); ok {
				grew[p.Name] += of(p.Minus(had))
			}
		}
	}
	for _, p := range all[len(all)-1].Owners {
		if grew[p.Name] > by {
			name, by = p.Name, grew[p.Name]
		}
	}
	return name, by
}
