package incidents

import (
	"math"
	"math/rand/v2"
	"time"
)

// chance draws random numbers. The same seed gives the same numbers.
type chance struct{ *rand.Rand }

func newChance(seed, number uint64) chance {
	return chance{rand.New(rand.NewPCG(seed, number))}
}

// happens is true in the given share of cases.
func (c chance) happens(share float64) bool { return c.Float64() < share }

// even is any number from a to b, evenly distributed.
func (c chance) even(a, b float64) float64 { return a + (b-a)*c.Float64() }

// log is a number from a to b, evenly distributed on a logarithmic scale.
func (c chance) log(a, b float64) float64 { return math.Exp(c.even(math.Log(a), math.Log(b))) }

// normal is log-normally distributed around a median.
func (c chance) normal(median, sigma float64) float64 {
	return median * math.Exp(sigma*c.NormFloat64())
}

// whole is a whole number from a to b.
func (c chance) whole(a, b int) int { return a + c.IntN(b-a+1) }

// within is a time from a to b.
func (c chance) within(a, b time.Duration) time.Duration {
	return time.Duration(c.even(float64(a), float64(b))).Truncate(100 * time.Millisecond)
}

// one picks an index by weight.
func (c chance) one(weights ...float64) int {
	var sum float64
	for _, w := range weights {
		sum += w
	}
	at := c.even(0, sum)
	for i, w := range weights {
		if at -= w; at < 0 {
			return i
		}
	}
	return len(weights) - 1
}
