package record

import "github.com/cleave-cri/cleave/engine"

// Postponed returns r decided again without candidates for eviction, if r evicts early and its
// reclaim would be enough; else r. Only an eviction needs [engine.EvictionLead]. Deleting for all
// that may be written in that time deletes too much whenever the writer stops. plan picks the items
// of one kind of reclaim, and changes nothing.
//
// The next pass continues with the Next of r, not of the result, which has seen no pods.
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
