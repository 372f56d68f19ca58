package reclaim

import (
	"fmt"
	"maps"
	"sync"
	"time"
)

// refusals are the items that could not be deleted. They are left out of plans for a while, or each plan would end at
// the same one. It is safe for concurrent use.
type refusals struct {
	mu   sync.Mutex
	byID map[string]refusal // guarded by mu
}

type refusal struct {
	at, until time.Time
	why       error
}

func (rs *refusals) add(id string, why error, lasts time.Duration) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.byID == nil {
		rs.byID = map[string]refusal{}
	}
	now := time.Now()
	maps.DeleteFunc(rs.byID, func(_ string, r refusal) bool { return !now.Before(r.until) })
	rs.byID[id] = refusal{now, now.Add(lasts), why}
}

// of is why an item is left out; nil if it is not.
func (rs *refusals) of(id string) error {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if r := rs.byID[id]; time.Now().Before(r.until) {
		return fmt.Errorf("it could not be deleted at %s: %w", r.at.UTC().Format(time.TimeOnly), r.why)
	}
	return nil
}
