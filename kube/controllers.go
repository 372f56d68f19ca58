package kube

import (
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/lib/workload"
)

// Controller is an object in a pod's namespace that controls the pod, directly or through another.
type Controller struct {
	APIVersion, Kind, Name string
	// UID is empty for a Deployment or CronJob: a node may not read them, and knows only their names.
	UID string
}

// ReplacedForFree says whether the pod's controller replaces it without counting
// a failure. That is unknown for custom controllers.
func (p *Pod) ReplacedForFree() bool {
	if len(p.Controllers) == 0 {
		return false
	}
	c := p.Controllers[0]
	return c.APIVersion == "apps/v1" && (c.Kind == "ReplicaSet" || c.Kind == "StatefulSet") || c.APIVersion == "v1" && c.Kind == "ReplicationController"
}

// controller is the reference to the controller that would recreate the pod, nil if there is none.
// A node as owner, as for mirror pods, would not.
func (m *wireMeta) controller() *metav1.OwnerReference {
	for i := range m.OwnerReferences {
		if o := &m.OwnerReferences[i]; o.Controller != nil && *o.Controller && o.Kind != "Node" {
			return o
		}
	}
	return nil
}

// owner is for [Pod.Owner].
func (m *wireMeta) owner() string {
	if o := m.controller(); o != nil {
		return o.Kind + " " + m.Namespace + "/" + o.Name
	}
	return ""
}

// controllers is for [Pod.Controllers].
func (m *wireMeta) controllers() []Controller {
	o := m.controller()
	if o == nil {
		return nil
	}
	out := []Controller{{APIVersion: o.APIVersion, Kind: o.Kind, Name: o.Name, UID: string(o.UID)}}
	if kind, name, ok := workload.Parent(o, m.Labels.TemplateHash, m.CreationTimestamp); ok {
		out = append(out, Controller{APIVersion: o.APIVersion, Kind: kind, Name: name})
	}
	return out
}

// SeriesOf names the series of which a Job is one run, by its name and the creation of a pod; empty if there is none.
// A node may not read Jobs, so only those that a CronJob has scheduled are known to be its own. Other numbered Jobs
// merely look alike.
func SeriesOf(namespace, job string, created time.Time) (name string, scheduled bool) {
	switch i := strings.LastIndexByte(job, '-'); {
	case i <= 0 || strings.Trim(job[i+1:], "0123456789") != "":
		return "", false
	case workload.IsSchedule(job[i+1:], created):
		return "CronJob " + namespace + "/" + job[:i], true
	default:
		return "Jobs " + namespace + "/" + job[:i] + "-*", false
	}
}
