package record

import "github.com/cleave-cri/cleave/engine"

// Postponed returns r decided again without candidates for eviction, if r evicts early and its
// reclaim would be enough; else r. plan picks the items of one kind of reclaim, and changes nothing.
//
// Deprecated: reclaim, and then ask [engine.Config.Resolved].
func (r Record) Postponed(plan func(kind engine.Reclaim, needBytes int64) []Item) Record {
	if !r.Decision.Early(r.Next) || r.Decision.NeedBytes == nil {
		return r
	}
	left := *r.Decision.NeedBytes
	for _, kind := range r.Decision.Reclaim {
		for _, item := range plan(kind, left) {
			if item.ExpectedBytes != nil {
				left -= *item.ExpectedBytes
			}
		}
		if left <= 0 {
			r.Input.Pods = nil
			r.Next, r.Decision = r.Config.Sync(r.State, r.Input)
			break
		}
	}
	return r
}
