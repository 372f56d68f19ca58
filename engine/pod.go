package engine

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
)

// SystemCritical is the priority from which on a pod is never evicted.
const SystemCritical int32 = 2_000_000_000

// Pod is what decisions need of a pod's specification, as allocated (SYN-4).
type Pod struct {
	UID, Namespace, Name string
	// Owner is the controller that would recreate the pod, such as "ReplicaSet shop/web"; empty if
	// none would.
	Owner string `json:",omitempty"`
	// Priority is nil if unset, which counts as 0.
	Priority *int32
	// Static and Mirror pods come from a file on the node.
	Static, Mirror bool
	// Pinned says that the pod can run on no other node.
	Pinned bool `json:",omitempty"`
	// GraceSeconds is the pod's terminationGracePeriodSeconds; nil if unset.
	GraceSeconds *int64
	// Containers and InitContainers in the order of the specification.
	Containers, InitContainers []Container
	// Overhead is the runtime class's, on top of the containers'.
	Overhead Amounts
	// PodLevel says that cpu, memory or huge pages are requested or limited for the pod as a whole,
	// and PodLevelMemory is the memory request among these.
	PodLevel       bool
	PodLevelMemory *resource.Quantity
	Volumes        []Volume
	// Extra is added once to the sums of the containers' own requests and limits. It already covers
	// each container's Extra. It is nil if the pod's status lists none.
	Extra *Extra `json:",omitempty"`
}

// Container is what decisions need of a container's specification.
type Container struct {
	Name string
	// Sidecar is an init container that restarts always.
	Sidecar          bool
	Requests, Limits Amounts
	// Extra counts only where the container is judged by itself; nil if the pod's status lists none.
	Extra *Extra `json:",omitempty"`
}

// Extra is what a pod or a container has in addition to its specification, because of the devices
// that DRA has allocated to it: an entry of status.extraNodeAllocatableResources (RANK-20, LSE-13).
// Only a kubelet from 1.38 on that counts these amounts admits such a pod (LSE-14).
type Extra struct {
	Requests, Limits Amounts
}

// requests returns the extra requests, of which a nil Extra has none.
func (e *Extra) requests() *Amounts {
	if e == nil {
		return &noAmounts
	}
	return &e.Requests
}

// limits returns the extra limits, of which a nil Extra has none.
func (e *Extra) limits() *Amounts {
	if e == nil {
		return &noAmounts
	}
	return &e.Limits
}

// noAmounts is never changed. Ranking would allocate a new value for each pod.
var noAmounts Amounts

// Limit is the ephemeral storage that the container may use by itself, in bytes; nil if its
// specification sets no limit above 0 (LSE-8). Extra raises a limit, but creates none (LSE-13).
func (c *Container) Limit() *resource.Quantity {
	own := c.Limits.EphemeralStorage
	if own == nil || own.Value() == 0 {
		return nil
	}
	var total sum
	total.add(own)
	total.add(c.Extra.limits().EphemeralStorage)
	return &total.q
}

// Amounts of resources. Nil means unset, which is not 0 (LSE-8).
type Amounts struct {
	EphemeralStorage, Memory *resource.Quantity
}

// VolumeKind says where a volume's bytes are and whether they count for the pod.
type VolumeKind string

// The kinds that decisions tell apart.
const (
	// EmptyDirDisk, ConfigMap and GitRepo are the local ephemeral volumes: the pod's own bytes on
	// nodefs (ACC-2).
	EmptyDirDisk VolumeKind = "emptyDir"
	ConfigMap    VolumeKind = "configMap"
	GitRepo      VolumeKind = "gitRepo"
	// HostPath is on the node, but does not belong to the pod.
	HostPath VolumeKind = "hostPath"
	// EmptyDirMemory is an emptyDir in memory or huge pages.
	EmptyDirMemory VolumeKind = "emptyDir in memory"
	// OtherVolume is any other: secrets and tokens in memory, claims, CSI, images.
	OtherVolume VolumeKind = "other"
)

// Local says whether the kubelet ranks pods by volumes of this kind (RANK-5).
func (k VolumeKind) Local() bool { return k.Ephemeral() || k == HostPath }

// Ephemeral says whether volumes of this kind are part of a pod's ephemeral storage (ACC-2).
func (k VolumeKind) Ephemeral() bool {
	return k == EmptyDirDisk || k == ConfigMap || k == GitRepo
}

// Volume is what decisions need of a volume's specification.
type Volume struct {
	Name string
	Kind VolumeKind
	// SizeLimit is an emptyDir's; nil or 0 for none.
	SizeLimit *resource.Quantity
}

// Critical says that the pod is never evicted: it is static, a mirror, or of system-critical
// priority (SYN-33).
func (p *Pod) Critical() bool {
	return p.Static || p.Mirror || p.priority() >= SystemCritical
}

func (p *Pod) priority() int32 {
	if p.Priority == nil {
		return 0
	}
	return *p.Priority
}

// Request is what the pod requests of a resource, in its unit. It is 0 for resources that can't be
// requested (RANK-15).
func (p *Pod) Request(r Resource) resource.Quantity { return p.request(r, false) }

// request is Request; keep is the option KeepRequests.
func (p *Pod) request(r Resource, keep bool) resource.Quantity {
	get := amountsOf(r)
	if get == nil {
		return resource.Quantity{}
	}
	setForPod := p.PodLevel && r == Memory && p.PodLevelMemory != nil
	// Kubelets up to 1.37 ignore the containers' requests beside pod-level resources (RANK-19). A pod
	// with Extra runs on a later one.
	ignored := p.PodLevel && p.Extra == nil
	kept := keep && r == EphemeralStorage
	var total sum
	switch {
	case setForPod:
		total.add(p.PodLevelMemory)
	case !ignored || kept:
		total = p.aggregate(func(c *Container) *resource.Quantity { return get(&c.Requests) })
		total.add(get(p.Extra.requests()))
	}
	if !total.q.IsZero() { // RANK-18
		total.add(get(&p.Overhead))
	}
	return total.q
}

// Limit is the ephemeral storage that the pod's containers may use together, in bytes; nil if none
// of them sets a limit (LSE-6). Extra raises a limit, but creates none (LSE-13).
func (p *Pod) Limit() *resource.Quantity {
	if total := p.limit(); total.given {
		return &total.q
	}
	return nil
}

func (p *Pod) limit() sum {
	total := p.aggregate(func(c *Container) *resource.Quantity { return c.Limits.EphemeralStorage })
	if total.given {
		total.add(p.Extra.limits().EphemeralStorage)
	}
	if !total.q.IsZero() {
		total.add(p.Overhead.EphemeralStorage)
	}
	return total
}

func amountsOf(r Resource) func(*Amounts) *resource.Quantity {
	switch r {
	case EphemeralStorage:
		return func(a *Amounts) *resource.Quantity { return a.EphemeralStorage }
	case Memory:
		return func(a *Amounts) *resource.Quantity { return a.Memory }
	default:
		return nil
	}
}

// aggregate is the most that a pod needs of a resource at any one time: init containers run one
// after the other before the regular ones, sidecars from their place on for good (RANK-17). The sum
// is unset if no container sets an amount.
func (p *Pod) aggregate(amount func(*Container) *resource.Quantity) sum {
	var running, starting, sidecars sum
	for i := range p.Containers {
		running.add(amount(&p.Containers[i]))
	}
	for i := range p.InitContainers {
		c := &p.InitContainers[i]
		now := amount(c)
		if c.Sidecar {
			running.add(now)
			sidecars.add(now)
			starting = larger(starting, sidecars)
		} else {
			both := sidecars.clone()
			both.add(now)
			starting = larger(starting, both)
		}
	}
	return larger(running, starting)
}

// sum is an amount; the zero sum is unset, which is not 0.
type sum struct {
	q     resource.Quantity
	given bool
}

// add adds an amount; nil adds nothing.
func (s *sum) add(q *resource.Quantity) {
	switch {
	case q == nil:
	case s.given:
		s.q.Add(*q)
	default:
		s.q, s.given = q.DeepCopy(), true
	}
}

func (s *sum) clone() sum { return sum{q: s.q.DeepCopy(), given: s.given} }

// larger is a copy of the larger sum; an unset one is less than any other.
func larger(a, b sum) sum {
	if b.given && (!a.given || a.q.Cmp(b.q) < 0) {
		return b.clone()
	}
	return a
}

// compare is a.Cmp(*b) without changing a: Cmp may rewrite its receiver, and the values compared
// here belong to the caller.
func compare(a, b *resource.Quantity) int {
	q := *a
	return q.Cmp(*b)
}

// serves says that the pod's owner keeps it running for good. Any other pod may be a job that ends by itself.
func (p *Pod) serves() bool {
	return slices.Contains([]string{"Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet"}, p.ownerKind())
}

func (p *Pod) ownerKind() string {
	kind, _, _ := strings.Cut(p.Owner, " ")
	return kind
}
