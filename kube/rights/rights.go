// Package rights checks for `cleave doctor` this identity's rights at the API server, and says
// which feature each missing right disables. It only asks (SelfSubjectAccessReview). It imports
// kube and doctor.
package rights

import (
	"context"
	"fmt"
	"slices"
	"strings"

	authorizationv1 "k8s.io/api/authorization/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/doctor"
)

// Feature is a feature that needs rights.
type Feature string

// The features; each has a sentence about what is lost without it.
const (
	Pods       Feature = "pods"
	Soft       Feature = "soft evictions"
	Hard       Feature = "hard evictions against budgets"
	Status     Feature = "status of evicted pods"
	Events     Feature = "events"
	Conditions Feature = "conditions"
	Pressure   Feature = "DiskPressure during an eviction"
	Taint      Feature = "taint"
	Compare    Feature = "node's figures"
	Pause      Feature = "pause by label or annotation"
)

var losses = map[Feature]string{
	Pods:       "pods are only known from the kubelet and static files",
	Soft:       "there are no soft evictions, and hard evictions ignore disruption budgets",
	Hard:       "a pod that a disruption budget protects is not evicted, however full a disk is",
	Status:     "evicted pods with restartPolicy Never are deleted, and those that a budget protects lack the condition DisruptionTarget",
	Events:     "there are no events, so owners don't learn why a pod was evicted",
	Conditions: "the node has no condition for each filesystem",
	Pressure:   "the replacement of an evicted pod may come back and fill the disk again, and a pod whose image does not fit stays",
	Taint:      "new pods are scheduled to a node whose disk is full",
	Compare:    "`cleave allocatable` can't compare its results with the node's published values",
	Pause:      "a label or annotation of the node neither pauses cleave nor resumes it",
}

// Right is a right that a feature needs.
type Right struct {
	Verb, Group, Resource, Subresource string
	// Named rights are needed only for this node's own object; Selected ones only for this node's
	// pods.
	Named, Selected bool
	// Namespaced objects are in any namespace.
	Features []Feature
}

// All are the rights that deploy/rbac.yaml gives; a test compares them.
func All() []Right {
	return []Right{
		{Verb: "list", Resource: "pods", Selected: true, Features: []Feature{Pods}},
		{Verb: "watch", Resource: "pods", Selected: true, Features: []Feature{Pods}},
		// Without a final check of the pod there is no eviction.
		{Verb: "get", Resource: "pods", Features: []Feature{Soft, Hard}},
		{Verb: "create", Resource: "pods", Subresource: "eviction", Features: []Feature{Soft}},
		{Verb: "delete", Resource: "pods", Features: []Feature{Hard}},
		{Verb: "patch", Resource: "pods", Subresource: "status", Features: []Feature{Status}},
		{Verb: "create", Group: "events.k8s.io", Resource: "events", Features: []Feature{Events}},
		{Verb: "patch", Group: "events.k8s.io", Resource: "events", Features: []Feature{Events}},
		{Verb: "get", Resource: "nodes", Named: true, Features: []Feature{Pause, Pressure, Taint, Compare}},
		{Verb: "patch", Resource: "nodes", Subresource: "status", Named: true, Features: []Feature{Conditions, Pressure}},
		{Verb: "patch", Resource: "nodes", Named: true, Features: []Feature{Taint}},
	}
}

// String is the usual form of the right: "create pods/eviction".
func (r Right) String() string {
	name := r.Resource
	if r.Subresource != "" {
		name += "/" + r.Subresource
	}
	if r.Group != "" {
		name += "." + r.Group
	}
	return r.Verb + " " + name
}

// Asker asks the API server; kube.Client implements it.
type Asker interface {
	May(ctx context.Context, what authorizationv1.ResourceAttributes) (bool, error)
	Node() string
	ServiceAccount() bool
}

// attributes is the access review for a right.
func (r Right) attributes(node string) authorizationv1.ResourceAttributes {
	a := authorizationv1.ResourceAttributes{Verb: r.Verb, Group: r.Group, Version: "v1", Resource: r.Resource, Subresource: r.Subresource}
	if r.Named {
		a.Name = node
	}
	if r.Selected {
		a.FieldSelector = &authorizationv1.FieldSelectorAttributes{
			Requirements: []metav1.FieldSelectorRequirement{{Key: "spec.nodeName", Operator: metav1.FieldSelectorOpIn, Values: []string{node}}},
		}
	}
	return a
}

// Missing returns the rights that this identity lacks. For a node's own identity it leaves out the
// rights that it never has, and those for single pods, which the Node authorizer checks by name.
func Missing(ctx context.Context, c Asker) ([]Right, error) {
	var out []Right
	for _, r := range All() {
		if !c.ServiceAccount() && r.ofAccount() {
			continue
		}
		if !c.ServiceAccount() && r.Resource == "events" {
			r.Group = "" // a node writes them to the core API
		}
		may, err := c.May(ctx, r.attributes(c.Node()))
		if err != nil {
			return nil, fmt.Errorf("check the permission to %s: %w", r, err)
		}
		if !may {
			out = append(out, r)
		}
	}
	return out, nil
}

func (r Right) ofAccount() bool {
	return r.Verb == "patch" && r.Resource == "nodes" && r.Subresource == "" || r.Resource == "pods" && !r.Selected
}

// Check is the check of `cleave doctor`, for the features that are in use.
func Check(c Asker, used []Feature) doctor.Check {
	return doctor.Check{Name: "rights at API server", Run: func(ctx context.Context) doctor.Result {
		missing, err := Missing(ctx, c)
		for i := range missing {
			missing[i].Features = slices.DeleteFunc(missing[i].Features, func(f Feature) bool { return !slices.Contains(used, f) })
		}
		missing = slices.DeleteFunc(missing, func(r Right) bool { return len(r.Features) == 0 })
		return judge(missing, c.ServiceAccount(), err)
	}}
}

func judge(missing []Right, serviceAccount bool, err error) doctor.Result {
	if err != nil {
		return doctor.Warned(err.Error()+"; the permissions are unknown", "check that the API server can be reached and that the credentials are still valid")
	}
	if len(missing) == 0 && !serviceAccount {
		return doctor.Passed("the node's own identity has all needed permissions; a node may never set its own taints")
	}
	if len(missing) == 0 {
		return doctor.Passed("the service account has all needed permissions")
	}
	lost := map[Feature][]string{}
	var order []Feature
	for _, r := range missing {
		for _, f := range r.Features {
			if lost[f] == nil {
				order = append(order, f)
			}
			lost[f] = append(lost[f], r.String())
		}
	}
	parts := make([]string, 0, len(order))
	for _, f := range order {
		parts = append(parts, fmt.Sprintf("%s (not allowed to %s)", losses[f], strings.Join(lost[f], ", ")))
	}
	remedy := "apply deploy/rbac.yaml, or turn these features off"
	if !serviceAccount {
		remedy = "this cluster gives nodes fewer rights than usual: apply deploy/rbac.yaml and set reclaim.kubeconfig to a kubeconfig of its service account, or turn these features off"
	}
	return doctor.Warned(strings.Join(parts, "; "), remedy)
}
