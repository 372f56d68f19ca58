package history

import (
	"cmp"
	"slices"
	"time"
)

// PerSecond spreads a change over the time between two measurements; 0 unless the second one is later.
func PerSecond(change int64, from, to time.Time) float64 {
	if !to.After(from) {
		return 0
	}
	return float64(change) / to.Sub(from).Seconds()
}

// Level is how much of a filesystem's space or inodes was available at one moment.
type Level struct {
	At        time.Time
	Available int64
}

// Levels are in the order of their times.
type Levels []Level

// Add appends a level, and drops those that a window does not need.
func (l Levels) Add(now Level, window time.Duration) Levels { return append(l, now).Last(window) }

// Last is the shortest end that spans a window, or else all.
func (l Levels) Last(window time.Duration) Levels {
	for len(l) > 1 && l[1:].Span() >= window {
		l = l[1:]
	}
	return l
}

// Span is the time from the first level to the last.
func (l Levels) Span() time.Duration {
	if len(l) == 0 {
		return 0
	}
	return l[len(l)-1].At.Sub(l[0].At)
}

// Rates divides the span into equal parts, and says how much was taken per second in each, the lowest first. One large file
// raises only the last of them. All are 0 if there are too few levels.
func (l Levels) Rates(parts int) []float64 {
	out := make([]float64, parts)
	if len(l) <= parts {
		return out
	}
	from := l[0]
	for i := range out {
		end := l[0].At.Add(l.Span() * time.Duration(i+1) / time.Duration(parts))
		to := slices.MinFunc(l, func(a, b Level) int { return cmp.Compare(a.At.Sub(end).Abs(), b.At.Sub(end).Abs()) })
		if !to.At.After(from.At) {
			return make([]float64, parts)
		}
		out[i], from = PerSecond(from.Available-to.Available, from.At, to.At), to
	}
	slices.Sort(out)
	return out
}

// Rate is how much was taken per second over the whole span.
func (l Levels) Rate() float64 { return l.Rates(1)[0] }
