package index

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/cleave-cri/cleave/fsstats/pace"
)

// UsualReads and UsualRestingReads are limits that even a small cloud disk, with 3 000 requests a second, does not notice.
const UsualReads, UsualRestingReads = 250, 25

// A part may have changed if the usage without an owner on its filesystem differs by so much from that at its last measurement.
const unexplainedBytes, unexplainedInodes = 64 << 20, 10_000

// limiters share out the reads. Each walk waits for one read at a time, so they take turns. The first reads of a first
// measurement go ahead of the others: they count for busy, and wait only for ahead.
type limiters struct{ ahead, busy, resting *rate.Limiter }

func newLimiters(opt Options) limiters {
	limiter := func(perSecond int) *rate.Limiter {
		if perSecond <= 0 {
			return rate.NewLimiter(rate.Inf, 1)
		}
		return rate.NewLimiter(rate.Limit(perSecond), max(perSecond/10, 1))
	}
	return limiters{limiter(opt.ReadsPerSecond), limiter(opt.ReadsPerSecond), limiter(opt.RestingReadsPerSecond)}
}

// throttleOf is that of a job. It adds up for how many nanoseconds it has waited.
func (x *Index) throttleOf(j job, waited *atomic.Int64) pace.Throttle {
	if x.opt.ReadsPerSecond <= 0 {
		return nil
	}
	return func(ctx context.Context, reads int) error {
		for range reads {
			limiter := x.limiterOf(j) // a large tree takes hours, in which much can change
			if limiter == nil {
				return nil
			}
			if limiter == x.limiters.ahead {
				x.limiters.busy.Reserve()
			}
			if delay := limiter.Reserve().Delay(); delay > 0 {
				select {
				case <-ctx.Done():
					return ctx.Err()
				case <-time.After(delay):
					waited.Add(int64(delay))
				}
			}
		}
		return nil
	}
}

// limiterOf is the one for a job's next read; nil for none.
func (x *Index) limiterOf(j job) *rate.Limiter {
	short := x.opt.Short != nil && x.opt.Short(j.fs)
	x.mu.Lock()
	defer x.mu.Unlock()
	p, s := x.book.parts[j.subject.Key], x.book.spaces[j.fs]
	if p == nil || s == nil {
		return x.limiters.busy
	}
	m, running := p.running[j.why]
	if m.reads++; running {
		p.running[j.why] = m
	}
	if j.why == first && m.reads == fewReads {
		x.Kick() // its lane is free
	}
	switch p.advanced = time.Now(); {
	case j.why == refresh:
	case short, x.opt.Short == nil && (j.why.isUrgent() || !p.hurried.IsZero()):
		return nil
	case j.why == first && m.reads <= fewReads:
		return x.limiters.ahead
	case j.why == first, s.rest.differs(p.rest):
		return x.limiters.busy
	}
	return x.limiters.resting
}

// amount is usage of both kinds.
type amount struct{ bytes, inodes int64 }

func (a amount) minus(b amount) amount { return amount{a.bytes - b.bytes, a.inodes - b.inodes} }

func (a amount) differs(b amount) bool {
	return max(a.bytes-b.bytes, b.bytes-a.bytes) >= unexplainedBytes || max(a.inodes-b.inodes, b.inodes-a.inodes) >= unexplainedInodes
}
