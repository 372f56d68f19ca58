package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/policy"
)

// The kubelet's periods (DEF-9, DEF-10, DEF-12).
const (
	containerGCPeriod = time.Minute
	imageGCPeriod     = 5 * time.Minute
	rotationPeriod    = 10 * time.Second
)

// decider is what the kubelet and cleave have in common.
type decider struct {
	name   string
	config engine.Config
	state  engine.State
	images garbage.Images
	policy garbage.ImagePolicy
	dead   garbage.ContainerPolicy
	// whole says that it sees the present state of everything: every filesystem, layers of images,
	// deleted files that are still open. The kubelet does not.
	whole bool
	began time.Time // when it was started

	// busy is for how many ticks it is deleting.
	busy int64

	last             *engine.Summary
	lastUnattributed []engine.Unattributed
	// said, held and noted are the last messages, so that only changes are reported.
	said, held, noted string
}

func (n *node) setUpDeciders(profile Profile) {
	w := n.world
	config := w.Kubelet.Config
	config.Options = engine.Options{}
	policy := w.Kubelet.Images
	policy.Options = garbage.ImageOptions{}
	n.kubelet = &kubeletModel{nextPass: ticks(w.Kubelet.FirstPass), nextImages: ticks(w.Kubelet.FirstImages), decider: &decider{
		name: "kubelet", config: config, policy: policy, images: n.knownImages(), began: began.Add(-7 * 24 * time.Hour),
		dead: garbage.ContainerPolicy{PerContainer: 1, Total: -1},
	}}
	if profile == CleaveProfile {
		n.startCleave()
	}
}

// knownImages are the images as a long-running kubelet knows them.
func (n *node) knownImages() garbage.Images {
	out := garbage.Images{}
	for _, img := range n.images {
		if !img.here {
			continue
		}
		record := garbage.Image{ID: img.spec.Name, FirstSeen: began.Add(-24 * time.Hour), SizeBytes: img.reported(), Pinned: img.spec.Pinned}
		if img.spec.UnusedFor > 0 {
			record.LastUsed = began.Add(-img.spec.UnusedFor)
			record.FirstSeen = record.LastUsed.Add(-24 * time.Hour)
		}
		out[img.spec.Name] = record
	}
	return out
}

func (i *image) reported() int64 {
	if i.spec.ReportedBytes > 0 {
		return i.spec.ReportedBytes
	}
	var sum int64
	for _, l := range i.spec.Layers {
		sum += l.Bytes
	}
	return sum
}

// decide does what is due in this tick, in a fixed order.
func (n *node) decide() {
	n.walk()
	for i := range n.world.Faults {
		f := &n.world.Faults[i]
		if n.now != ticks(f.From) {
			continue
		}
		switch {
		case f.Kind == KubeletRestart:
			n.restartKubelet()
		case f.Kind == CleaveRestart && n.cleave != nil:
			n.restartCleave()
		}
	}
	if n.now%ticks(rotationPeriod) == 0 {
		n.rotateAll()
	}
	if n.now%ticks(runtimeScan) == 0 {
		n.sweepMessages()
	}
	if n.now%ticks(containerGCPeriod) == 0 {
		n.removeOldContainers()
	}
	if n.cleave != nil && !n.cleaveAway() { // first: it looks far more often
		n.runCleave()
	}
	n.runKubelet()
}

// restart forgets all history.
func (n *node) restart(k *decider) {
	k.state, k.images, k.began, k.said, k.held = engine.State{}, nil, n.time(), "", ""
	n.event(Event{By: k.name, What: Restarted})
}

// note keeps the record of a pass that decided something new.
func (n *node) note(k *decider, r record.Record) {
	picked := slices.ContainsFunc(r.Steps, func(s record.Step) bool { return len(s.Items) > 0 })
	d := r.Decision
	why := string(d.Threshold.Signal) + d.NoVictim
	switch {
	case !n.recorded:
	case len(r.Evicted) > 0 || picked:
		n.result.Records = append(n.result.Records, r)
	case d.NoVictim != "" && k.held != "" && d.Outcome == engine.Pressure && why != k.noted:
		n.result.Records, k.noted = append(n.result.Records, r), why
	}
}

// reportChanges reports changes.
func (n *node) reportChanges(k *decider, in engine.Input, d engine.Decision) {
	said := ""
	switch d.Outcome {
	case engine.Pressure:
		said = fmt.Sprint(d.Threshold.Signal, d.Threshold.Grace) // not its value, which rises with the speed
	case engine.Blind, engine.Foreseen:
		said = string(d.Outcome)
	}
	if said != k.said {
		pressed := k.said != "" && k.said != string(engine.Blind) && k.said != string(engine.Foreseen)
		switch d.Outcome {
		case engine.Pressure:
			o := in.Summary.Observe()[d.Threshold.Signal]
			n.event(Event{By: k.name, What: ThresholdDue, Subject: string(d.Threshold.Signal), Bytes: o.Available, Wanted: wanted(d.Threshold, o), Rule: d.Rule})
		case engine.Blind:
			n.event(Event{By: k.name, What: Blind, Rule: d.Rule})
		case engine.Foreseen:
			if o := in.Summary.Observe()[d.Threshold.Signal]; !pressed {
				n.event(Event{By: k.name, What: ReclaimForeseen, Subject: string(d.Threshold.Signal), Bytes: o.Available, Wanted: wanted(d.Threshold, o), Rule: d.Rule, Detail: d.Coming[0].In.Round(time.Second).String()})
			}
		case engine.Calm:
			if pressed && len(k.state.Met) == 0 {
				n.event(Event{By: k.name, What: PressureOver})
			} else if pressed {
				said = k.said // its figures are old, or another threshold is met
			}
		default:
			said = k.said
		}
		k.said = said
	}
	held, detail := "", ""
	switch {
	case policy.Reason(d.NoVictim) == policy.HostIsCause:
		held = d.NoVictim
		who := make([]string, 0, len(d.Hold.Who))
		for _, w := range d.Hold.Who {
			who = append(who, w.Name)
		}
		detail = cmp.Or(strings.Join(who, ", "), "an unknown writer")
	case policy.Reason(d.NoVictim) == policy.CauseProtected:
		held, detail = d.NoVictim+d.Barred[0].UID, "it fills the disk, but is "+string(d.Barred[0].Why)
	case len(d.Barred) > 0 && d.Barred[0].Went > 0 && d.Victim == nil && d.NoVictim != engine.Measuring && len(d.Limits) == 0:
		b := d.Barred[0]
		held = "BreakStorms" + b.UID
		detail = fmt.Sprintf("%s: %d pods of %s were evicted within the hour", b.Why, b.Went, cmp.Or(b.Owner, "the node"))
		if b.Node {
			detail = fmt.Sprintf("%s: %d pods were evicted within the hour", b.Why, b.Went)
		}
	}
	if held != "" && held != k.held {
		e := Event{By: k.name, What: HeldBack, Rule: d.NoVictim, Detail: detail}
		if len(d.Barred) > 0 && policy.Reason(d.NoVictim) != policy.HostIsCause {
			if e.Rule = cmp.Or(d.NoVictim, "BreakStorms"); n.find(d.Barred[0].UID) != nil {
				e.Subject = n.find(d.Barred[0].UID).engine.Name
			}
		} else {
			e.Bytes, e.Wanted = d.Hold.NobodysBytes, d.Hold.GrewBytes
		}
		n.event(e)
	}
	k.held = held
}

func wanted(t engine.Threshold, o engine.Observation) int64 {
	q := t.Value.Of(o.Capacity)
	return q.Value()
}

func (n *node) find(uid string) *pod {
	for _, p := range n.pods {
		if p.engine.UID == uid {
			return p
		}
	}
	return nil
}

// evict ends a pod after its grace period, which its containers use up, and then calls ended with the
// bytes that it had on the short disk. The pass that has decided it is the next one to be noted.
func (n *node) evict(k *decider, p *pod, e engine.Eviction, rule string, ended func(freedBytes int64)) {
	p.evicted = true
	n.fates[p.engine.UID] = garbage.Gone
	own := int64(30)
	if p.engine.GraceSeconds != nil {
		own = *p.engine.GraceSeconds
	}
	_, grace := engine.EffectiveGrace(e.GraceSeconds, own)
	p.endsAt = n.now + ticks(time.Duration(grace)*time.Second)
	p.result.Evictions++
	n.result.Evicted = append(n.result.Evicted, p.engine.Name)
	on, number := n.diskOf(k, engine.Signal(e.Cause)), len(n.result.Records)
	n.costs.evicted(n, p, on, e)
	if engine.Signal(e.Cause).Resource() == "" {
		rule = "LSE-11" // a limit of its own
	}
	n.event(Event{By: k.name, What: PodEvicted, Subject: p.engine.Name, Bytes: n.has(p)[on], Rule: rule, Detail: string(e.Cause)})
	p.ended = func(freed map[*disk]int64) {
		if number < len(n.result.Records) {
			list := n.result.Records[number].Evicted
			if i := slices.IndexFunc(list, func(done record.Evicted) bool { return done.UID == e.UID }); i >= 0 {
				list[i].ActualBytes = new(freed[on])
			}
		}
		ended(freed[on])
	}
}

// reportSpared reports a victim that lives because the reclaim was enough.
func (n *node) reportSpared(k *decider, r record.Record) {
	if d := r.Decision; r.Verdict != nil && r.Verdict.Resolved && d.Victim != nil {
		n.event(Event{By: k.name, What: VictimLives, Subject: d.Victim.Name, Rule: "REC-6", Detail: string(d.Threshold.Signal)})
	}
}

// diskOf is the disk that a signal is about, as a decider sees it.
func (n *node) diskOf(k *decider, s engine.Signal) *disk {
	switch s {
	case engine.ImageFSAvailable, engine.ImageFSInodesFree:
		return n.imagefs()
	case engine.ContainerFSAvailable, engine.ContainerFSInodesFree:
		if !k.whole && !n.world.Kubelet.CRIO {
			return n.imagefs()
		}
		return n.containerfs()
	default:
		return n.nodefs()
	}
}
