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
)

// The kubelet's periods (DEF-9, DEF-10, DEF-12). cleave looks at images as often as it looks at
// pods.
const (
	containerGCPeriod = time.Minute
	imageGCPeriod     = 5 * time.Minute
	cleaveImagePeriod = 10 * time.Second
	// reclaimsAhead is how long before a threshold is met cleave reclaims, if deleting takes long.
	reclaimsAhead = 10 * time.Second
	// imageLookPeriod is the longest time between two of cleave's checks of which images are used.
	imageLookPeriod = time.Minute
	rotationPeriod  = 10 * time.Second
)

// decider makes decisions: the kubelet, or cleave beside it.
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

	nextPass, nextImages int64
	looked               int64 // tick of the last look at images
	// triggers are the amounts below which cleave does not wait for its next pass: it watches the
	// available space all the time.
	triggers []trigger
	// busy is for how many ticks it is deleting; then it continues with resume.
	busy   int64
	resume func()
	// waiting are evicted pods whose end it awaits, at most until waitUntil (SYN-37).
	waiting   []*pod
	waitUntil int64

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
	n.kubelet = &decider{
		name: "kubelet", config: config, policy: policy, images: n.knownImages(), began: began.Add(-7 * 24 * time.Hour),
		dead: garbage.ContainerPolicy{PerContainer: 1, Total: -1}, nextPass: ticks(w.Kubelet.FirstPass), nextImages: ticks(w.Kubelet.FirstImages),
	}
	if profile != CleaveProfile {
		return
	}
	n.cleave = &decider{
		name: "cleave", config: config, policy: policy, images: n.knownImages(), whole: true, began: n.kubelet.began,
		dead: garbage.ContainerPolicy{PerContainer: 1, Total: -1, NoneUnderPressure: true},
	}
	n.cleave.policy.Options = garbage.Cleave()
	c := &n.cleave.config
	c.Options, c.Horizon = w.Cleave.Options, reclaimsAhead
	c.OwnerPerHour, c.PerHour, c.HoldShare, c.HoldFloor = w.Cleave.OwnerPerHour, w.Cleave.PerHour, w.Cleave.HoldShare, w.Cleave.HoldFloor
	n.divide()
	// cleave has been running for a long time.
	growth := map[engine.Signal][]engine.GrowthSample{}
	seen := n.summary(n.cleave).Observe()
	for _, u := range n.unattributed() {
		growth[u.Signal] = []engine.GrowthSample{{At: began.Add(-5 * time.Minute), AvailableBytes: seen[u.Signal].Available, NobodysBytes: u.Bytes}}
	}
	n.cleave.state.Growth = growth
}

// or is v, or otherwise if v is the zero value.
func or[T comparable](v, otherwise T) T {
	var zero T
	if v == zero {
		return otherwise
	}
	return v
}

// divide gives cleave and the kubelet thresholds that don't overlap.
func (n *node) divide() {
	layout := n.detected(n.cleave).WithThirdDisk()
	seen := n.summary(n.cleave).Observe()
	if last := n.world.Cleave.LastResort; last != nil {
		n.kubelet.config.Thresholds = last
	}
	theirs, _ := engine.WithContainerFS(n.kubelet.config.Thresholds, n.detected(n.kubelet).Layout())
	if n.world.Cleave.LastResort == nil {
		ours, _ := engine.WithContainerFS(n.kubelet.config.Thresholds, n.detected(n.cleave).Layout()) // also on a third disk, which the kubelet does not see
		n.cleave.config.Thresholds, _ = engine.Margin{}.Above(ours, layout, seen)
		n.cleave.config.HoldFloor = or(n.cleave.config.HoldFloor, 1) // the kubelet evicts a pod there
		return
	}
	ours := n.cleave.config.Thresholds
	for _, o := range engine.Overlaps(ours, theirs, layout, seen) {
		n.event(Event{By: "cleave", What: Overlap, Subject: string(o.Ours.Signal), Detail: o.String()})
		ours = slices.DeleteFunc(slices.Clone(ours), o.Ours.Same)
	}
	n.cleave.config.Thresholds = ours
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
			n.kubelet.restart(n)
		case f.Kind == CleaveRestart && n.cleave != nil:
			n.cleave.restart(n)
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
	for _, k := range []*decider{n.cleave, n.kubelet} { // cleave first: its thresholds lie above
		if k == nil || k.whole && n.cleaveAway() {
			continue
		}
		if k.nextImages <= n.now {
			n.collectImages(k)
		}
		if k.resume == nil && len(k.waiting) == 0 && n.near(k) {
			k.nextPass = n.now
		}
		switch {
		case k.nextPass > n.now:
		case k.resume != nil:
			resume := k.resume
			k.resume = nil
			resume()
		case !n.waits(k):
			n.pass(k)
		}
	}
}

// cleaveAway says that one cleave process has ended, and the next one does not act yet.
func (n *node) cleaveAway() bool {
	for i := range n.world.Faults {
		if f := &n.world.Faults[i]; (f.Kind == CleaveRestart || f.Kind == CleaveHandover) && n.now >= ticks(f.From) && n.now < ticks(f.Until) {
			return true
		}
	}
	return false
}

// restart forgets all history.
func (k *decider) restart(n *node) {
	k.state, k.images, k.began, k.nextImages, k.looked = engine.State{}, nil, n.time(), n.now, 0
	k.said, k.held, k.waiting, k.nextPass, k.resume = "", "", nil, n.now, nil
	n.event(Event{By: k.name, What: Restarted})
}

// waits says whether a decider still waits for pods that it evicted (SYN-37).
func (n *node) waits(k *decider) bool {
	if len(k.waiting) == 0 {
		return false
	}
	for _, p := range k.waiting {
		if p.endsAt > n.now && n.now < k.waitUntil {
			k.nextPass = n.now + ticks(time.Second)
			return true
		}
	}
	k.waiting = nil
	return false
}

// pass is one pass of a decider: it observes and acts.
func (n *node) pass(k *decider) {
	in := n.observe(k)
	r := record.Record{Format: record.Format, Engine: engine.Version, Decider: k.name, Config: k.config, State: k.state, Input: in}
	r.Next, r.Decision = k.config.Sync(k.state, in)
	k.state = r.Next
	r = r.Postponed(func(kind engine.Reclaim, need int64) []record.Item { return n.plan(k, kind, need).Items })
	d := r.Decision
	n.reportChanges(k, in, d)
	switch d.Outcome {
	case engine.OverLimit:
		n.act(k, &r, d.Limits)
	case engine.Foreseen:
		n.afterReclaim(k, &r, func() { n.act(k, &r, nil) })
	case engine.Pressure:
		var list []engine.Eviction
		if d.Victim != nil {
			list = append([]engine.Eviction{*d.Victim}, d.Further...)
		}
		if len(d.Reclaim) == 0 {
			n.act(k, &r, list)
			return
		}
		n.afterReclaim(k, &r, func() {
			after := n.observe(k)
			r.After, r.Verdict = after.Summary, &record.Verdict{Freed: k.state.Freed}
			r.Verdict.Resolved, r.Verdict.Still = k.config.Resolved(k.state, d, after.Summary)
			if r.Verdict.Resolved {
				if d.Victim != nil {
					n.event(Event{By: k.name, What: VictimLives, Subject: d.Victim.Name, Rule: "REC-6", Detail: string(d.Threshold.Signal)})
				}
				list = nil
			}
			n.act(k, &r, list)
		})
	default:
		n.act(k, &r, nil)
	}
}

// afterReclaim carries out a decision's reclaim, and calls then when it has ended.
func (n *node) afterReclaim(k *decider, r *record.Record, then func()) {
	k.busy = 0
	n.reclaim(k, r.Decision, r)
	if k.busy == 0 {
		then()
		return
	}
	k.resume, k.nextPass = then, n.now+k.busy
}

// act evicts pods, and ends a pass.
func (n *node) act(k *decider, r *record.Record, list []engine.Eviction) {
	evicted, number := 0, len(n.result.Records)
	for _, e := range list {
		if p := n.find(e.UID); p != nil && !p.evicted {
			n.evict(k, p, e, r, number)
			evicted++
		}
	}
	n.note(k, *r, evicted)
	if evicted > 0 {
		k.waitUntil = n.now + ticks(30*time.Second)
		k.nextPass = n.now + ticks(time.Second)
		return
	}
	rest := engine.LongestRest
	if k.whole && r.Input.Summary != nil {
		rest = k.config.Rest(k.state.Trend, k.state, r.Input.Summary.Observe(), r.Input.Now)
		k.triggers = n.triggersOf(k)
	}
	k.nextPass = n.now + max(1, ticks(rest))
}

// trigger is an amount of a disk; falling below it triggers a pass.
type trigger struct {
	disk, unit int
	below      int64
}

// triggersOf returns, for each threshold that is not met, the amount a quarter of the way from the
// available amount to the threshold.
func (n *node) triggersOf(k *decider) (out []trigger) {
	for _, t := range k.config.Thresholds {
		on := n.diskOf(k, engine.Eviction{Cause: engine.Cause(t.Signal)})
		g := trigger{disk: slices.Index(n.disks, on)}
		free, capacity := on.free(), on.spec.CapacityBytes
		if t.Signal.Resource() == engine.Inodes {
			g.unit, free, capacity = 1, on.freeInodes(), on.spec.Inodes
		}
		line := t.Value.Of(capacity)
		if at := line.Value(); capacity > 0 && free > at {
			g.below = free - (free-at)/4
			out = append(out, g)
		}
	}
	return out
}

// near says that an available amount has come a quarter of the way closer to a threshold since the
// last pass.
func (n *node) near(k *decider) bool {
	return slices.ContainsFunc(k.triggers, func(g trigger) bool {
		return [2]int64{n.disks[g.disk].free(), n.disks[g.disk].freeInodes()}[g.unit] < g.below
	})
}

// note keeps the record of a pass that decided something new.
func (n *node) note(k *decider, r record.Record, evicted int) {
	picked := 0
	for _, s := range r.Steps {
		picked += len(s.Items)
	}
	if n.recorded && (evicted > 0 || picked > 0 || r.Decision.NoVictim != "" && k.held != "" && r.Decision.Outcome == engine.Pressure && k.fresh(r.Decision)) {
		n.result.Records = append(n.result.Records, r)
	}
}

// fresh says whether a decision that does nothing differs from the last one.
func (k *decider) fresh(d engine.Decision) bool {
	said := string(d.Threshold.Signal) + d.NoVictim
	if k.noted == said {
		return false
	}
	k.noted = said
	return true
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
	case d.NoVictim == "HoldFire":
		held = d.NoVictim
		who := make([]string, 0, len(d.Hold.Who))
		for _, w := range d.Hold.Who {
			who = append(who, w.Name)
		}
		detail = cmp.Or(strings.Join(who, ", "), "an unknown writer")
	case len(d.Barred) > 0 && d.Victim == nil && len(d.Limits) == 0:
		b := d.Barred[0]
		held = "BreakStorms" + b.UID
		detail = fmt.Sprintf("%s: %d pods of %s were evicted within the hour", b.Why, b.Went, cmp.Or(b.Owner, "the node"))
		if b.Node {
			detail = fmt.Sprintf("%s: %d pods were evicted within the hour", b.Why, b.Went)
		}
	}
	if held != "" && held != k.held {
		e := Event{By: k.name, What: HeldBack, Rule: d.NoVictim, Detail: detail}
		if len(d.Barred) > 0 && d.NoVictim != "HoldFire" {
			if e.Rule = "BreakStorms"; n.find(d.Barred[0].UID) != nil {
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

// evict ends a pod after its grace period, which its containers use up.
func (n *node) evict(k *decider, p *pod, e engine.Eviction, r *record.Record, number int) {
	k.state = k.state.Evicted(e, n.time())
	if !k.config.Options.BreakStorms {
		k.state.Gone = nil
	}
	p.evicted = true
	n.fates[p.engine.UID] = garbage.Gone
	own := int64(30)
	if p.engine.GraceSeconds != nil {
		own = *p.engine.GraceSeconds
	}
	_, grace := engine.EffectiveGrace(e.GraceSeconds, own)
	p.endsAt = n.now + ticks(time.Duration(grace)*time.Second)
	k.waiting = append(k.waiting, p)
	p.result.Evictions++
	n.result.Evicted = append(n.result.Evicted, p.engine.Name)
	on := n.diskOf(k, e)
	bytes := n.has(p)[on]
	n.costs.evicted(n, p, on, e)
	rule := r.Decision.Rule
	if r.Decision.Outcome == engine.OverLimit {
		rule = "LSE-11"
	}
	n.event(Event{By: k.name, What: PodEvicted, Subject: p.engine.Name, Bytes: bytes, Rule: rule, Detail: string(e.Cause)})
	done := record.Evicted{UID: e.UID, At: n.time()}
	signal, had := r.Decision.Threshold.Signal, r.Decision.UsageOf(e.UID)
	if signal.Resource() == engine.EphemeralStorage {
		done.ExpectedBytes = had
	}
	r.Evicted = append(r.Evicted, done)
	place := len(r.Evicted) - 1
	p.ended = func(freed map[*disk]int64) {
		if k.config.Options.AwaitFreed {
			k.state = k.state.Freeing(n.signalOf(on), freed[on], on.free(), n.time())
			if had != nil && signal.Resource() == engine.Inodes {
				k.state = k.state.Freeing(signal, *had, e.Available, n.time())
			}
		}
		if number < len(n.result.Records) && len(n.result.Records[number].Evicted) > place {
			n.result.Records[number].Evicted[place].ActualBytes = ptr(freed[on])
		}
	}
}

// diskOf is the disk because of which a pod is evicted.
func (n *node) diskOf(k *decider, e engine.Eviction) *disk {
	switch engine.Signal(e.Cause) {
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

func (n *node) signalOf(d *disk) engine.Signal {
	switch d {
	case n.nodefs():
		return engine.NodeFSAvailable
	case n.imagefs():
		return engine.ImageFSAvailable
	default:
		return engine.ContainerFSAvailable
	}
}
