package podusage

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/engine"
)

// Object is a pod as the API server sends it. It keeps a field of Kubernetes 1.38 that [corev1.Pod] drops.
type Object struct {
	corev1.Pod
	// Extra is status.extraNodeAllocatableResources: what the pod's devices add to its requests and limits (LSE-13).
	Extra []ExtraEntry
}

// ExtraEntry is what devices add to a container, or with an empty ContainerName to the pod.
type ExtraEntry struct {
	ContainerName string              `json:"containerName"`
	Requests      corev1.ResourceList `json:"requests"`
	Limits        corev1.ResourceList `json:"limits"`
}

// UnmarshalJSON implements [json.Unmarshaler].
func (o *Object) UnmarshalJSON(data []byte) error {
	var wire struct {
		corev1.Pod
		Status struct {
			corev1.PodStatus
			Extra []ExtraEntry `json:"extraNodeAllocatableResources"`
		} `json:"status"`
	}
	if err := json.Unmarshal(data, &wire); err != nil {
		return err
	}
	o.Pod = wire.Pod
	o.Status = wire.Status.PodStatus
	o.Extra = wire.Status.Extra
	return nil
}

// Storage is [SpecOf] the pod, with what its devices add.
func (o *Object) Storage() engine.Pod {
	pod := SpecOf(&o.Spec)
	o.SetExtraOf(&pod)
	return pod
}

// SetExtraOf gives a pod and its containers the ephemeral storage that the object's devices add.
func (o *Object) SetExtraOf(pod *engine.Pod) {
	pod.Extra = o.extraStorage("")
	for _, list := range [][]engine.Container{pod.InitContainers, pod.Containers} {
		for i := range list {
			list[i].Extra = o.extraStorage(list[i].Name)
		}
	}
}

func (o *Object) extraStorage(container string) *engine.Extra {
	entry := o.ExtraFor(container)
	if entry == nil {
		return nil
	}
	return &engine.Extra{Requests: amountsOf(entry.Requests), Limits: amountsOf(entry.Limits)}
}

// ExtraFor returns the entry of a container, or for an empty name that of the pod; nil if there is none.
func (o *Object) ExtraFor(container string) *ExtraEntry {
	for i := range o.Extra {
		if o.Extra[i].ContainerName == container {
			return &o.Extra[i]
		}
	}
	return nil
}
