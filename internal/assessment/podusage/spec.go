package podusage

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
)

// SpecOf is what the spec of a pod or a template says about ephemeral storage. Its volumes are the emptyDirs on disk.
func SpecOf(spec *corev1.PodSpec) engine.Pod {
	out := engine.Pod{
		Priority: spec.Priority, Overhead: amountsOf(spec.Overhead),
		Containers: containersOf(spec.Containers), InitContainers: containersOf(spec.InitContainers),
	}
	for _, v := range spec.Volumes {
		if v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumDefault {
			out.Volumes = append(out.Volumes, engine.Volume{Name: v.Name, Kind: engine.EmptyDirDisk, SizeLimit: v.EmptyDir.SizeLimit})
		}
	}
	return out
}

func containersOf(list []corev1.Container) (out []engine.Container) {
	for _, c := range list {
		out = append(out, engine.Container{
			Name: c.Name, Sidecar: c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways,
			Requests: amountsOf(c.Resources.Requests), Limits: amountsOf(c.Resources.Limits),
		})
	}
	return out
}

func amountsOf(list corev1.ResourceList) engine.Amounts {
	return engine.Amounts{EphemeralStorage: StorageOf(list)}
}

// StorageOf is the ephemeral storage in a list; nil if it is not set.
func StorageOf(list corev1.ResourceList) *resource.Quantity {
	if q, ok := list[corev1.ResourceEphemeralStorage]; ok {
		return &q
	}
	return nil
}
