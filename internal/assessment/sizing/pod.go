package sizing

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
)

// nextPod is the storage of a workload's next pod, after admission. Quantities are replaced, never changed.
type nextPod struct {
	engine.Pod
	template *corev1.PodSpec
	// altered names a container whose resources in the newest pod come from neither the template nor a LimitRange.
	altered string
}

// nextPodOf applies the API server's defaults to the template, and adds what admission has added to the newest pod, and
// what devices have added to the newest one on a node.
func nextPodOf(w *workload, ranges []corev1.LimitRangeItem) *nextPod {
	template := &w.spec().Template.Spec
	p := &nextPod{Pod: podusage.SpecOf(template), template: template}
	for _, c := range p.containers() {
		request, limit := &c.Requests.EphemeralStorage, &c.Limits.EphemeralStorage
		*request = cmp.Or(*request, *limit)
		for _, r := range ranges {
			if r.Type == corev1.LimitTypeContainer && w.controller != nil {
				*request, *limit = cmp.Or(*request, podusage.StorageOf(r.DefaultRequest)), cmp.Or(*limit, podusage.StorageOf(r.Default))
			}
		}
	}
	if newest := w.newest(); newest != nil {
		admitted := podusage.SpecOf(&newest.Spec)
		p.Overhead, p.Priority, p.Mirror = admitted.Overhead, admitted.Priority, newest.Annotations[corev1.MirrorPodAnnotationKey] != ""
		p.InitContainers = append(p.injected(admitted.InitContainers), p.InitContainers...)
		p.Containers = append(p.Containers, p.injected(admitted.Containers)...)
	}
	if scheduled := w.newestScheduled(); scheduled != nil {
		scheduled.SetExtraOf(&p.Pod)
	}
	return p
}

// unscheduled returns the pod as admission sees it, before the scheduler allocates its devices.
func (p *nextPod) unscheduled() *nextPod {
	out := p.clone()
	out.Extra = nil
	for _, c := range out.containers() {
		c.Extra = nil
	}
	return out
}

// extraBytes returns what devices add to a request and to a limit.
func extraBytes(e *engine.Extra) (request, limit int64) {
	if e == nil {
		return 0, 0
	}
	return amount(e.Requests.EphemeralStorage), amount(e.Limits.EphemeralStorage)
}

// injected returns those of a pod's containers that the template lacks, and adopts the amounts that it lacks of the others.
func (p *nextPod) injected(admitted []engine.Container) (out []engine.Container) {
	for _, a := range admitted {
		c := p.container(a.Name)
		if c == nil {
			out = append(out, a)
			continue
		}
		c.Requests.EphemeralStorage = cmp.Or(c.Requests.EphemeralStorage, a.Requests.EphemeralStorage)
		if c.Limits.EphemeralStorage == nil && a.Limits.EphemeralStorage != nil {
			c.Limits, p.altered = a.Limits, a.Name
		}
	}
	return out
}

func (p *nextPod) clone() *nextPod {
	c := *p
	c.Containers, c.InitContainers, c.Volumes = slices.Clone(p.Containers), slices.Clone(p.InitContainers), slices.Clone(p.Volumes)
	return &c
}

func (p *nextPod) containers() (out []*engine.Container) {
	for _, list := range [][]engine.Container{p.InitContainers, p.Containers} {
		for i := range list {
			out = append(out, &list[i])
		}
	}
	return out
}

func (p *nextPod) container(name string) *engine.Container {
	for _, c := range p.containers() {
		if c.Name == name {
			return c
		}
	}
	return nil
}

// lasting are the containers that run side by side: all but the init containers that end.
func (p *nextPod) lasting() (out []*engine.Container) {
	for i, c := range p.containers() {
		if c.Sidecar || i >= len(p.InitContainers) {
			out = append(out, c)
		}
	}
	return out
}

func (p *nextPod) inTemplate(name string) bool {
	named := func(c corev1.Container) bool { return c.Name == name }
	return slices.ContainsFunc(p.template.Containers, named) || slices.ContainsFunc(p.template.InitContainers, named)
}

// largest is the template's regular container that uses most, with the emptyDirs that it can write to.
func (p *nextPod) largest(u *Usage) *engine.Container {
	used := func(c corev1.Container) uint64 {
		sum := u.Containers[c.Name]
		for _, m := range c.VolumeMounts {
			if !m.ReadOnly {
				sum += u.EmptyDirs[m.Name]
			}
		}
		return sum
	}
	return p.container(slices.MaxFunc(p.template.Containers, func(a, b corev1.Container) int { return cmp.Compare(used(a), used(b)) }).Name)
}

// beside adds up the requests and the limits of the other lasting containers and of the pod's devices.
func (p *nextPod) beside(c *engine.Container) (requests, limits int64) {
	requests, limits = extraBytes(p.Extra)
	for _, other := range p.lasting() {
		if other != c {
			requests, limits = requests+amount(other.Requests.EphemeralStorage), limits+amount(other.Limits.EphemeralStorage)
		}
	}
	return requests, limits
}

func (p *nextPod) request() int64 { return bytesOf(p.Request(engine.EphemeralStorage)) }

// RequestOf is the ephemeral storage that the scheduler reserves for a pod.
func RequestOf(p *podusage.Object) int64 { return (&nextPod{Pod: p.Storage()}).request() }

// amount is 0 for a quantity that is not set.
func amount(q *resource.Quantity) int64 {
	if q == nil {
		return 0
	}
	return bytesOf(*q)
}

// raise sets an amount, in whole MiB, unless it is as high already.
func raise(a *engine.Amounts, bytes int64) {
	const mib = 1 << 20
	if bytes > amount(a.EphemeralStorage) {
		a.EphemeralStorage = quantity((bytes + mib - 1) / mib * mib)
	}
}

// near says whether a peak is close to a container's or an emptyDir's limit, for which 0 means none (LSE-4, LSE-8).
func near(peak uint64, limit *resource.Quantity) bool {
	return amount(limit) > 0 && float64(peak) > podusage.NearRatio*float64(amount(limit))
}

// target is what a pod is sized for.
type target struct {
	*Usage
	headroom
	// logBytes is the room for each container's log.
	logBytes int64
	addLimit bool
}

// headroom has a request and a raised limit as percentages of the peak.
type headroom struct{ request, limit int64 }

// withLogs adds room for the logs of some containers.
func (t target) withLogs(bytes int64, containers int) int64 {
	return Above(uint64(bytes+int64(containers)*t.logBytes), 100)
}

// firstLimit is the limit for a pod that has none. It does not rely on devices: the next ones may add less.
func (p *nextPod) firstLimit(t target) int64 {
	return max(p.unscheduled().request(), t.withLogs(Above(t.PeakBytes, LimitPercent), len(p.lasting())))
}

// raiseLimits raises the limits that a target comes near, and returns how much more than its peak the pod is meant to write then.
func (p *nextPod) raiseLimits(t target) (more int64) {
	old := p.Limit()
	for i, v := range p.Volumes {
		if peak := t.EmptyDirs[v.Name]; near(peak, v.SizeLimit) && Above(peak, t.limit) > amount(v.SizeLimit) {
			p.Volumes[i].SizeLimit = quantity(Above(peak, t.limit))
			more += Above(peak, t.limit) - bounded(peak)
		}
	}
	for _, c := range p.lasting() {
		if peak := t.Containers[c.Name]; near(peak, c.Limit()) && p.inTemplate(c.Name) {
			_, extra := extraBytes(c.Extra)
			raise(&c.Limits, t.withLogs(Above(peak, t.limit), 1)-extra)
			more += Above(peak, t.limit) - bounded(peak)
		}
	}
	main := p.largest(t.Usage)
	_, others := p.beside(main)
	own, want := main.Limits.EphemeralStorage, t.withLogs(Above(t.PeakBytes, t.limit), len(p.lasting()))
	switch {
	case old == nil, !old.IsZero() && !near(t.PeakBytes+uint64(more), old) && (own == nil || !own.IsZero()):
		return more
	case amount(own) == 0: // its first limit must not be below what the pod's has allowed it
		raise(&main.Limits, max(want, amount(old)))
	default:
		raise(&main.Limits, want-others)
	}
	return Above(t.PeakBytes, t.limit) - bounded(t.PeakBytes)
}

// sized returns the pod with room for a target. The kubelet compares the whole pod with the sums of its containers' requests
// and limits (RANK-17, LSE-7), so the largest container gets what those sums lack.
func (p *nextPod) sized(t target) *nextPod {
	out := p.clone()
	main := out.largest(t.Usage)
	others, _ := out.beside(main)
	if more := out.raiseLimits(t); more > 0 { // the old limit has protected the neighbours; now the scheduler has to
		raise(&main.Requests, Above(t.PeakBytes+uint64(more), 100)-others)
	}
	if bounded(t.PeakBytes) > p.request() || p.request() == 0 {
		raise(&main.Requests, Above(t.PeakBytes, t.request)-others)
	}
	if t.addLimit && p.Limit() == nil {
		raise(&main.Limits, out.firstLimit(t))
	}
	if main.Limits.EphemeralStorage != nil {
		raise(&main.Limits, amount(main.Requests.EphemeralStorage))
		// Without a request the API server would copy the limit.
		main.Requests.EphemeralStorage = cmp.Or(main.Requests.EphemeralStorage, quantity(0))
	}
	return out
}
