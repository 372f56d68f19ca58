package explain

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/policy"
)

// amount formats a number in a signal's unit.
func amount(s engine.Signal, n int64) string {
	switch s.Resource() {
	case engine.Inodes:
		return termtext.Count(n, "inode")
	case engine.PIDs:
		return fmt.Sprintf("%d processes", n)
	default:
		if n < 0 {
			return "-" + size(-n)
		}
		return size(n)
	}
}

// size formats bytes; less than none are none.
func size(bytes int64) string { return termtext.Bytes(uint64(max(0, bytes))) }

// figure is an amount in a sentence that has named inodes or processes before.
func figure(s engine.Signal, n int64) string {
	if r := s.Resource(); r == engine.Inodes || r == engine.PIDs {
		return strconv.FormatInt(n, 10)
	}
	return amount(s, n)
}

// Free says how much of a signal is available: "1.2Gi free of 80.0Gi".
func Free(s engine.Signal, o engine.Observation) string {
	return amount(s, o.Available) + " free of " + figure(s, o.Capacity)
}

var exactBytes = regexp.MustCompile(`fs\.available < [0-9]{4,}[kKMG]?i?\b`)

// Rounded makes the thresholds in a text readable: "nodefs.available < 91187284" becomes
// "nodefs.available < 87.0Mi". Programs get the exact form of [engine.Threshold.String].
func Rounded(thresholds string) string {
	return exactBytes.ReplaceAllStringFunc(thresholds, func(text string) string {
		signal, value, _ := strings.Cut(text, " < ")
		q, err := engine.ParseQuantity(value)
		if err != nil {
			return text
		}
		return signal + " < " + size(q.Value())
	})
}

// configured finds the threshold of a record's configuration that t stands for. For an early
// eviction the engine raises it by what will be written meanwhile. ok is false for a disk without
// a threshold, where cleave only reclaims.
func configured(r record.Record, t engine.Threshold) (_ engine.Threshold, ok bool) {
	all := r.Config.Thresholds
	if l := cmp.Or(r.Next.Layout, r.Input.Layout); l != nil {
		layout := l.Layout()
		if r.Config.Options.ThirdDisk {
			layout = l.WithThirdDisk()
		}
		all, _ = engine.WithContainerFS(all, layout)
	}
	if slices.ContainsFunc(all, t.Same) {
		return t, true
	}
	for _, c := range all {
		if c.Signal == t.Signal && c.Grace == t.Grace && !c.Inert {
			return c, true
		}
	}
	return t, false
}

// shortage says how much was free, and what the threshold of a decision is. It begins with the
// signal and a colon.
func shortage(r record.Record) string {
	d := r.Decision
	t, evicts := configured(r, d.Threshold)
	var seen engine.Observations
	if r.Input.Summary != nil {
		seen = r.Input.Summary.Observe()
	}
	o, ok := seen[t.Signal]
	if !ok {
		return fmt.Sprintf("%s: not measured; the threshold is %s", t.Signal, t.Value)
	}
	acts, least := "pods are evicted", t.Value.Of(o.Capacity)
	if !evicts && d.Outcome == engine.Foreseen {
		acts = "cleave reclaims"
	}
	free := Free(t.Signal, o)
	if t.Signal.Resource() == engine.EphemeralStorage {
		free += termtext.Gap(uint64(max(o.Available, 0)), uint64(max(least.Value(), 0)))
	}
	text := fmt.Sprintf("%s: %s; %s below %s", t.Signal, free, acts, figure(t.Signal, least.Value()))
	if !t.Hard() {
		text += " after " + t.Grace.String()
	}
	switch {
	case d.Outcome == engine.Foreseen && len(d.Coming) > 0 && d.Coming[0].In >= time.Second:
		text += ", expected in " + d.Coming[0].In.Round(time.Second).String()
	case o.Available < least.Value():
	case d.Outcome == engine.Foreseen:
		text += ", expected soon"
	case !t.Same(d.Threshold):
		text += ", which is still ahead: cleave acts early"
	case t.MinReclaim != nil && slices.ContainsFunc(r.Next.Met, func(m engine.MetThreshold) bool { return m.Threshold.Same(t) }):
		more := t.MinReclaim.Of(o.Capacity)
		text += ", plus a minimum reclaim of " + figure(t.Signal, more.Value())
	}
	return text
}

// situation says what a decision was about.
func situation(r record.Record) string {
	switch d := r.Decision; d.Outcome {
	case engine.Pressure, engine.Foreseen:
		return shortage(r)
	case engine.OverLimit:
		return termtext.Count(len(d.Limits), "pod") + " exceeded a storage limit"
	default:
		return Outcome(d.Outcome)
	}
}

// Outcome says in words how a pass ended.
func Outcome(o engine.Outcome) string {
	return cmp.Or(map[engine.Outcome]string{
		engine.Off:           "no thresholds are set",
		engine.LayoutUnknown: "the filesystem layout is unknown",
		engine.Refused:       "a split filesystem needs the feature gate KubeletSeparateDiskGC",
		engine.Blind:         "the disks could not be measured",
		engine.Calm:          "no deletion or eviction is due yet",
		engine.OverLimit:     "pods exceed their storage limits",
		engine.Pressure:      "a disk is short",
		engine.Foreseen:      "a disk will be short soon",
	}[o], string(o))
}

// Nobody is the former name of [NoVictim].
//
// Deprecated: use NoVictim.
func Nobody(d engine.Decision) string { return NoVictim(d) }

// WhyNoVictim is [NoVictim] with the first pod that is spared, and what protects it.
func WhyNoVictim(r record.Record) string {
	switch d := r.Decision; {
	case causeIsLeaving(r):
		return Barred(r)
	case d.Victim == nil && len(d.Barred) > 0:
		return NoVictim(d) + "; " + Barred(r)
	default:
		return NoVictim(d)
	}
}

// causeIsLeaving says that the only pod that a decision would have evicted has been evicted already.
func causeIsLeaving(r record.Record) bool {
	d := r.Decision
	return d.Victim == nil && len(d.Barred) == 1 && r.Leaving(d.Barred[0].UID)
}

// NoVictim says why a decision has no victim; empty if it has one.
func NoVictim(d engine.Decision) string {
	if d.Victim != nil {
		return ""
	}
	switch policy.Reason(d.NoVictim) {
	case policy.NoPods:
		return "there is no pod to rank"
	case policy.AllCritical:
		return "all pods are static or critical"
	case policy.HostIsCause:
		if d.Hold.OnlyLate() {
			return "the latest writes are not measured yet"
		}
		return "most of the growth belongs to no pod"
	case policy.Releasing:
		if d.AwaitedBytes == 0 {
			return "the space of deleted files or of an evicted pod has yet to come back"
		}
		return fmt.Sprintf("%s of deleted files or of an evicted pod has yet to come back", amount(d.Threshold.Signal, d.AwaitedBytes))
	case policy.NoCause:
		return "none of the running pods is known to have caused the shortage"
	case "Priority":
		return "a pod of lower priority than the largest writer has written, too, so the kubelet's order decides"
	case policy.CauseProtected:
		return "the pod that has caused the shortage may not be evicted"
	case "JudgeOwnFilesystem":
		return "the disk is above the threshold again"
	case policy.NoHistory:
		return "there is too little usage history since the start"
	case policy.EvictionLimit:
		for _, b := range slices.Backward(d.Barred) {
			if protection(b.Why) == "" {
				return pause(b)
			}
		}
		return "the eviction rate limit is reached"
	case policy.Forecast:
		return "the threshold is not reached yet"
	case policy.Measuring:
		return "the line was crossed a moment ago: the shortage may end by itself, and the latest writes are being measured"
	case policy.KubeletIsRight:
		return "that is left to the kubelet, which picks the same pod as with current figures"
	case "Spike":
		return "others have written in the last seconds, and the shortage may end without an eviction"
	default:
		return d.NoVictim // a clause, or of a later engine
	}
}

// pause says why the next eviction has to wait; [RateLimit] has the figures.
func pause(b engine.Bar) string {
	switch {
	case b.Node:
		return "this node has reached its limit of evictions in an hour"
	case b.Why == engine.BackOff:
		return "a pod of the same owner was evicted a moment ago"
	}
	return "the pod's owner has reached its limit of evictions in an hour"
}

// protection says what keeps a cause from being evicted; it is empty for a rate limit.
func protection(b engine.Bound) string {
	return map[engine.Bound]string{
		engine.CriticalPod:      "static and critical pods are never evicted",
		engine.WithinRequest:    "it uses no more than it requests",
		engine.HigherPriority:   "its priority is higher than that of other pods",
		engine.OthersHoldMore:   "pods that are further above their requests go first",
		engine.DisruptionBudget: "its disruption budget forbids the eviction",
		engine.SparedData:       "reclaim.spareHostPathWriters keeps it from being evicted",
		engine.FreesTooLittle:   "evicting it would free less than is missing, or than others are about to write", //nolint:staticcheck // earlier records have it
		engine.FreesNothing:     "its data would stay, and it has stopped writing or is not the largest writer",
	}[b]
}

// RateLimit says what protects a pod: its kind, request, priority or budget, or a rate limit and until when.
func RateLimit(b engine.Bar) string {
	if why := protection(b.Why); why != "" {
		return "it fills the disk, but " + why
	}
	of := cmp.Or(b.Owner, "this owner")
	if b.Node {
		of = "this node"
	}
	return fmt.Sprintf("%s of %s evicted in the last hour, the next not before %s", termtext.Count(b.Went, "pod"), of, b.Until.UTC().Format(time.TimeOnly))
}

// OverLimit says which of its own limits an evicted pod exceeds.
func OverLimit(e engine.Eviction) string {
	subject := map[engine.Cause]string{engine.EmptyDirLimit: "volume " + e.Subject, engine.ContainerLimit: "container " + e.Subject}[e.Cause]
	return fmt.Sprintf("%s exceeds its limit of %s", cmp.Or(subject, "the pod"), size(e.Limit.Value()))
}
