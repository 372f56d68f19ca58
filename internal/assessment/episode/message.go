package episode

import (
	"regexp"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// Rule is what a pod was evicted or rejected for.
type Rule string

// The rules.
const (
	NodeSpace  Rule = "node-space"
	NodeInodes Rule = "node-inodes"
	// NodeDisk is one of those two: the condition DiskPressure does not say which.
	NodeDisk       Rule = "node-disk"
	PodLimit       Rule = "pod-limit"
	ContainerLimit Rule = "container-limit"
	VolumeLimit    Rule = "volume-limit"
	// SomeLimit is one of those three: the journal does not say which.
	SomeLimit Rule = "limit"
	// Requests says that a pod requests more ephemeral storage than the node has left to allocate.
	Requests Rule = "requests"
	// TurnedAway says that cleave has sent a pending pod back to the scheduler.
	TurnedAway Rule = "turned-away"
	Memory     Rule = "memory"
	PIDs       Rule = "pids"
	// Unknown is the rule of a message that is not known.
	Unknown Rule = "unknown"
)

// OfDisk says that the rule is about a shortage on the node's disks.
func (r Rule) OfDisk() bool { return r == NodeSpace || r == NodeInodes || r == NodeDisk }

// OfLimit says that the rule is about a pod's own limits.
func (r Rule) OfLimit() bool {
	return r == PodLimit || r == ContainerLimit || r == VolumeLimit || r == SomeLimit
}

// Reason is what a message says.
type Reason struct {
	Rule Rule `json:"rule"`
	// By is the kubelet or cleave; empty for anything else, such as a drain.
	By string `json:"by,omitempty"`
	// Rejected says that the node did not admit the pod.
	Rejected bool `json:"rejected,omitempty"`
	// Subject is the container or the volume that has exceeded LimitBytes.
	Subject    string `json:"subject,omitempty"`
	LimitBytes int64  `json:"limitBytes,omitempty"`
	// Threshold and Available are bytes or inodes. Both are unknown if Threshold is 0.
	Threshold int64 `json:"threshold,omitempty"`
	Available int64 `json:"available,omitempty"`
	// UsedBytes has the writable layer and the logs of each container that used more than it requests.
	UsedBytes map[string]int64 `json:"usedBytes,omitempty"`
}

// The messages of the kubelet, which are the same from 1.28 to 1.38: pkg/kubelet/eviction/helpers.go,
// pkg/kubelet/lifecycle/predicate.go, and rejectPod in pkg/kubelet/kubelet.go.
var (
	nodeLow        = regexp.MustCompile(`^The node was low on resource: ([\w-]+)\.(?: Threshold quantity: (\S+), available: (\S+)\.)?`)
	containerUsing = regexp.MustCompile(`Container (\S+) was using (\S+), `)
	podLimit       = regexp.MustCompile(`^Pod ephemeral local storage usage exceeds the total limit of containers (\S+)\.`)
	containerLimit = regexp.MustCompile(`^Container (\S+) exceeded its local ephemeral storage limit "(\S+)"`)
	volumeLimit    = regexp.MustCompile(`^Usage of EmptyDir volume "(\S+)" exceeds the limit "(\S+)"`)
	nodeCondition  = regexp.MustCompile(`^The node had condition: \[([\w ]+)\]`)
	tooLittle      = regexp.MustCompile(`^Node didn't have enough resource: (\S+),`)
)

// CleaveSays begins the message of a pod that cleave has evicted.
const CleaveSays = "Evicted by cleave: "

// The parts of that message that name its rule.
var (
	cleaveSignal = regexp.MustCompile(`\((\w+fs\.(?:available|inodesFree))\)`)
	cleaveLimit  = regexp.MustCompile(`^(the pod|container|volume) ?(\S*) exceeds its limit of (\S+)\.`)
)

// Parse reads the message of a pod's status or of an event.
func Parse(message string) Reason {
	message = strings.TrimPrefix(message, "(combined from similar events): ")
	if own, ok := strings.CutPrefix(message, CleaveSays); ok {
		return parseCleave(own)
	}
	r := Reason{Rule: Unknown, By: history.ByKubelet}
	message, r.Rejected = strings.CutPrefix(message, "Pod was rejected: ")
	var m []string
	is := func(form *regexp.Regexp) bool { m = form.FindStringSubmatch(message); return m != nil }
	switch {
	case is(nodeLow):
		r.Rule, r.Threshold, r.Available = RuleOfResource(m[1]), Quantity(m[2]), Quantity(m[3])
		for _, c := range containerUsing.FindAllStringSubmatch(message, -1) {
			r.AddUsage(c[1], c[2])
		}
	case is(podLimit):
		r.Rule, r.LimitBytes = PodLimit, Quantity(m[1])
	case is(containerLimit):
		r.Rule, r.Subject, r.LimitBytes = ContainerLimit, m[1], Quantity(m[2])
	case is(volumeLimit):
		r.Rule, r.Subject, r.LimitBytes = VolumeLimit, m[1], Quantity(m[2])
	case is(nodeCondition):
		r.Rule, r.Rejected = RuleOfConditions(m[1]), true
	case is(tooLittle):
		if r.Rejected = true; RuleOfResource(m[1]) == NodeSpace {
			r.Rule = Requests
		}
	case !r.Rejected:
		r.By = ""
	}
	return r
}

func parseCleave(message string) Reason {
	r := Reason{Rule: Unknown, By: history.ByCleave}
	if m := cleaveLimit.FindStringSubmatch(message); m != nil {
		r.Rule = map[string]Rule{"the pod": PodLimit, "container": ContainerLimit, "volume": VolumeLimit}[m[1]]
		r.Subject, r.LimitBytes = m[2], Quantity(m[3])
	} else if m := cleaveSignal.FindStringSubmatch(message); m != nil {
		r.Rule = RuleOfCause(engine.Cause(m[1]))
	}
	return r
}

// AddUsage notes what a container was using.
func (r *Reason) AddUsage(container, quantity string) {
	if r.UsedBytes == nil {
		r.UsedBytes = map[string]int64{}
	}
	r.UsedBytes[container] = Quantity(quantity)
}

// Used is the sum of UsedBytes.
func (r Reason) Used() (sum int64) {
	for _, bytes := range r.UsedBytes {
		sum += bytes
	}
	return sum
}

// RuleOfResource is the rule for a resource that the kubelet reclaims.
func RuleOfResource(name string) Rule {
	switch name {
	case "ephemeral-storage":
		return NodeSpace
	case "inodes":
		return NodeInodes
	case "memory":
		return Memory
	case "pids":
		return PIDs
	}
	return Unknown
}

// RuleOfConditions is the rule for a list of a node's conditions.
func RuleOfConditions(list string) Rule {
	switch {
	case strings.Contains(list, "DiskPressure"):
		return NodeDisk
	case strings.Contains(list, "PIDPressure"):
		return PIDs
	case strings.Contains(list, "MemoryPressure"):
		return Memory
	}
	return Unknown
}

// RuleOfCause is the rule for an eviction by cleave.
func RuleOfCause(c engine.Cause) Rule {
	switch c {
	case engine.PodLimit:
		return PodLimit
	case engine.ContainerLimit:
		return ContainerLimit
	case engine.EmptyDirLimit:
		return VolumeLimit
	}
	return RuleOfResource(string(engine.Signal(c).Resource()))
}

// plausible matches the quantities that are parsed: a long exponent takes the parser minutes.
var plausible = regexp.MustCompile(`^\d{1,20}(\.\d{1,9})?([a-zA-Z]{0,2}|[eE]\d{1,2})$`)

// mostQuantity is more than any disk has, and small enough to be added up.
const mostQuantity = 1 << 53

// Quantity is the value of a text such as "176Ki"; 0 if it has none.
func Quantity(text string) int64 {
	if !plausible.MatchString(text) {
		return 0
	}
	q, err := resource.ParseQuantity(text)
	if err != nil || q.CmpInt64(mostQuantity) > 0 {
		return 0
	}
	return q.Value()
}
