package sizing

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

type object = map[string]any

// changesTo returns a strategic merge patch of a pod's spec, and the same in words. Both are empty if nothing changes.
func (p *nextPod) changesTo(sized *nextPod) (spec object, words string) {
	var parts []string
	lists := map[string][]object{}
	containers := func(field string, before, after []engine.Container) {
		for i, c := range after {
			request, limit := c.Requests.EphemeralStorage, c.Limits.EphemeralStorage
			if amount(request) == amount(before[i].Requests.EphemeralStorage) && amount(limit) == amount(before[i].Limits.EphemeralStorage) {
				continue
			}
			resources, text := object{}, "container "+termtext.Name(c.Name)
			set := func(what string, q *resource.Quantity) {
				if q != nil {
					resources[what+"s"] = object{string(corev1.ResourceEphemeralStorage): q.String()}
					text += " " + what + " " + q.String()
				}
			}
			set("request", request)
			set("limit", limit)
			lists[field], parts = append(lists[field], object{"name": c.Name, "resources": resources}), append(parts, text)
		}
	}
	containers("initContainers", p.InitContainers, sized.InitContainers)
	containers("containers", p.Containers, sized.Containers)
	for i, v := range sized.Volumes {
		if amount(v.SizeLimit) != amount(p.Volumes[i].SizeLimit) {
			lists["volumes"] = append(lists["volumes"], object{"name": v.Name, "emptyDir": object{"sizeLimit": v.SizeLimit.String()}})
			parts = append(parts, "emptyDir "+termtext.Name(v.Name)+" sizeLimit "+v.SizeLimit.String())
		}
	}
	spec = object{}
	for field, list := range lists {
		spec[field] = list
	}
	return spec, strings.Join(parts, ", ")
}

// patch wraps that of a pod's spec for the workload's object.
func (w *workload) patch(spec object) object {
	patch := object{"spec": object{"template": object{"spec": spec}}}
	if w.kind == "CronJob" {
		return object{"spec": object{"jobTemplate": patch}}
	}
	return patch
}
