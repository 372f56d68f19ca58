package engine

import (
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Outcome says in a word how a pass ended.
type Outcome string

const (
	// Off: there is nothing to watch (SYN-2).
	Off Outcome = "off"
	// LayoutUnknown: how filesystems are shared can't be detected (LAY-8).
	LayoutUnknown Outcome = "layout unknown"
	// Refused: the layout is a split that the kubelet's gate forbids (LAY-14).
	Refused Outcome = "layout refused"
	// Blind: nothing could be measured, so nothing was decided (OBS-7).
	Blind Outcome = "blind"
	// Calm: no threshold is due (SYN-19).
	Calm Outcome = "calm"
	// OverLimit: pods above their own limits are evicted; thresholds wait for the next pass
	// (SYN-18).
	OverLimit Outcome = "over limit"
	// Pressure: a threshold is due; see Reclaim and Victim.
	Pressure Outcome = "pressure"
	// Foreseen: a hard threshold will be met soon; see Coming and Reclaim. No pod is evicted for
	// it.
	Foreseen Outcome = "foreseen"
)

// Decision is what a pass wants done. It is a plan: its executor checks each item again just before
// acting.
type Decision struct {
	Outcome Outcome
	// Rule is the rule that ended the pass.
	Rule string
	// Overwritten are signals whose configured thresholds were replaced, because containerfs has
	// none of its own (THR-20). Only the pass that detects the layout reports them.
	Overwritten []Signal
	// Limits are the pods to evict because of their own limits, in the order of their UIDs; the
	// kubelet has no order (LSE-2).
	Limits []Eviction
	// Due are the thresholds that are met, whose grace is over and for which there are new figures,
	// in the engine's order.
	Due []Threshold
	// Threshold is the one of Due that is handled (SYN-21). The kubelet could have taken any of
	// Choices (SYN-20).
	Threshold Threshold
	Choices   []Threshold
	// Reclaim is to be done first, in this order. Then everything is measured again, and Resolved
	// says whether Victim may live. If no pod can be evicted for the most urgent threshold, its
	// reclaim comes first, whatever Threshold is.
	Reclaim []Reclaim
	// NeedBytes is how much the reclaim is to free under the option StopAtTarget; nil for as much
	// as possible.
	NeedBytes *int64 `json:",omitempty"`
	// Coming are the thresholds that the option Forecast expects to be met soon; reclaim begins for
	// the first.
	Coming []Coming `json:",omitempty"`
	// Ranking is the order in which pods would be evicted, by figures from before the reclaim
	// (SYN-25).
	Ranking []Ranked
	// Victim is evicted if the reclaim was not enough. It is nil if no pod can be evicted.
	Victim *Eviction
	// NoVictim is the rule or the option because of which Victim is nil, [Measuring], [LeftToKubelet], or "Protected" if the
	// causes are pods of Barred. Records of earlier engines also have "Spike" and "Priority".
	NoVictim string
	// Further are evicted together with Victim, under the option Batch.
	Further []Eviction `json:",omitempty"`
	// Hold says how much of the growth is unattributed, if HoldFire looked at it.
	Hold *Hold `json:",omitempty"`
	// Barred are pods that BreakStorms passed over or waits for, or causes that may not be evicted.
	Barred []Bar `json:",omitempty"`
	// AwaitedBytes were freed and are not available yet; because of them NoVictim is AwaitFreed.
	// For a threshold of inodes it is their number.
	AwaitedBytes int64 `json:",omitempty"`
	// Disks are the assessments of all filesystems under cleave's policy, short or not; bytes before inodes.
	Disks []Assessment `json:",omitempty"`
}

// Measuring is the reason for no victim in the first seconds of a shortage: it may end by itself, and the latest writes have no owner yet.
const Measuring = "Measuring"

// LeftToKubelet is the reason for no victim under [Config.KubeletLag].
const LeftToKubelet = "LeftToKubelet"

// Early says that d would evict a pod for a threshold that is not met yet. s is the state that Sync
// returned with d.
func (d Decision) Early(s State) bool {
	return d.Outcome == Pressure && d.Victim != nil && !s.isMet(d.Threshold)
}

// UsageOf is what a pod uses of the handled threshold's signal, in its unit; nil if the pod is not
// ranked.
func (d Decision) UsageOf(uid string) *int64 {
	for i := range d.Ranking {
		if r := &d.Ranking[i]; r.UID == uid {
			return new(r.Usage.Value())
		}
	}
	return nil
}

// Eviction is one pod to evict, and why.
type Eviction struct {
	UID, Namespace, Name string
	// Owner is Pod.Owner.
	Owner string `json:",omitempty"`
	// Cause is the threshold's signal or the limit that the pod is above.
	Cause Cause
	// GraceSeconds is the requested grace period; the pod worker and the runtime have minimums of
	// their own, see EffectiveGrace.
	GraceSeconds int64
	// Subject is the volume or container that is above its limit; empty for the pod as a whole. For a
	// threshold it is empty, or the [LastingData] that the pod is evicted for.
	Subject string
	// Limit is what Subject or the pod exceeds, in bytes; for a threshold the amount that has to be
	// available, in the signal's unit.
	Limit resource.Quantity
	// Available is what was left of the signal, in its unit; for thresholds only.
	Available int64
	// Explained says that there are figures for the pod, so that Offenders is complete (SYN-40).
	Explained bool
	// Offenders are the containers that use more than they request (SYN-39).
	Offenders []Offender
	// PodOffends is the pod as a whole: only for memory with pod-level requests.
	PodOffends *Offender
	// Disrupts says that the pod gets the condition DisruptionTarget (SYN-36).
	Disrupts bool
	// WithinRequest says that cleave's policy evicts the pod although it uses less than it requests.
	WithinRequest bool `json:",omitempty"`
	// InPass says that the pod goes only while a pass of the kubelet waits, if one can be made to.
	InPass bool `json:",omitempty"`
	// WithPressure says that the kubelet has to see the shortage, so that the node reports DiskPressure and takes no new pods.
	WithPressure bool `json:",omitempty"`
	// Deferred says that the kubelet's next pass is unlikely to cost another pod: the shortage may end before it, or the kubelet
	// picks this pod too, as far as its figures of layers are current.
	// Where no pass can wait, the pod stays until the kubelet has had one.
	Deferred bool `json:",omitempty"`
	// Divert says that the node reports DiskPressure while the pod's replacement is scheduled, so that it goes elsewhere.
	// HoldReplacement keeps one from starting that has found no other node; see [Config.TurnedAway].
	Divert, HoldReplacement bool `json:",omitempty"`
	// RetryAt is set only in records of earlier engines.
	//
	// Deprecated: use HoldReplacement.
	RetryAt int64 `json:",omitempty"`
}

// Cause is why a pod is evicted: a Signal's name or one of the limits (LSE-11).
type Cause string

// The limits; the kubelet's metric has the same names.
const (
	EmptyDirLimit  Cause = "emptydirfs.limit"
	PodLimit       Cause = "ephemeralpodfs.limit"
	ContainerLimit Cause = "ephemeralcontainerfs.limit"
	// CameBack is the cause for a pod that is sent back to the scheduler before it has started: it has come back
	// despite [Eviction.Divert], or its image does not fit.
	CameBack Cause = "cameback"
)

// Offender is a container or pod that uses more of a resource than it requests.
type Offender struct {
	Name           string
	Usage, Request resource.Quantity
}

// EffectiveGrace returns the least number of seconds that the runtime waits when a pod with a grace
// period of its own (30 by default) is evicted with overrideSeconds: the pod worker only shortens
// and never goes below 1 (SYN-30), and stopping a container takes at least 2 (SYN-31).
func EffectiveGrace(overrideSeconds, podSeconds int64) (worker, runtime int64) {
	worker = max(1, min(overrideSeconds, podSeconds))
	return worker, max(2, worker)
}

// KillTimeout is how long the kubelet waits for a pod to end before it reports that the grace
// period was exceeded; the eviction counts all the same (SYN-35).
func KillTimeout(graceSeconds int64) time.Duration {
	return time.Duration(max(10, graceSeconds+graceSeconds/2)) * time.Second
}

// NextPass is how long the kubelet waits after a pass. It polls for evicted pods once a second for
// up to 30 s and starts the next pass as soon as all have ended (SYN-37); otherwise it rests for
// its interval, 10 s (SYN-1). gone is how long the clean-up takes.
func NextPass(evicted int, gone, interval time.Duration) time.Duration {
	const poll, patience = time.Second, 30 * time.Second
	switch {
	case evicted == 0:
		return interval
	case gone > patience-poll:
		return patience
	default:
		return max(poll, (gone + poll - 1).Truncate(poll))
	}
}
