package install

import (
	"context"
	"fmt"
	"slices"
	"strings"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// mostNamed is how many pods or containers a note names.
const mostNamed = 5

func named(all []string) string {
	slices.Sort(all)
	all = slices.Compact(all)
	text := termtext.Name(strings.Join(all[:min(len(all), mostNamed)], ", "))
	if more := len(all) - mostNamed; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// affectedBy returns notes on those who use containerd's files besides the kubelet.
func (n node) affectedBy(ctx context.Context, l disks.Layout) []string {
	var others []string
	err := n.withStore(func(s *store) error {
		all, err := s.all(ctx)
		for _, c := range all {
			if c.namespace != l.Namespace {
				others = append(others, c.namespace+"/"+c.GetID())
			}
		}
		return err
	})
	if err != nil {
		return []string{"could not look for containers outside Kubernetes, nor for pods that mount containerd's folders: " + err.Error()}
	}
	notes := n.podsMounting(ctx, l)
	if len(others) > 0 && l.Images.Apart {
		notes = append(notes, "these containers outside Kubernetes will need "+l.Images.Folder+" too, which gets their images and records: "+named(others))
	}
	return notes
}

// podsMounting warns of the running pods that would go on seeing containerd's folders where they are now.
func (n node) podsMounting(ctx context.Context, l disks.Layout) []string {
	var pods []string
	err := n.withStore(func(s *store) error {
		running := &runtimeapi.ContainerFilter{State: &runtimeapi.ContainerStateValue{State: runtimeapi.ContainerState_CONTAINER_RUNNING}}
		list, err := s.runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{Filter: running})
		for _, c := range list.GetContainers() {
			answer, _ := s.runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: c.GetId()}) //nolint:errcheck // it has ended
			if slices.ContainsFunc(answer.GetStatus().GetMounts(), func(m *runtimeapi.Mount) bool { return missesMove(m, l) }) {
				pods = append(pods, c.GetLabels()[namespaceLabel]+"/"+c.GetLabels()[nameLabel])
			}
		}
		return err
	})
	switch {
	case err != nil:
		return []string{"could not look for pods that mount containerd's folders: " + err.Error()}
	case len(pods) > 0:
		return []string{Warning + "these pods mount containerd's folders, and see none of the moved files until you restart them: " + named(pods)}
	}
	return nil
}

// missesMove reports whether a container's mount is of a folder that moves, or of containerd's root without the host's later mounts.
func missesMove(m *runtimeapi.Mount, l disks.Layout) bool {
	if slices.ContainsFunc(l.Moved(), func(folder string) bool { return fsstats.Within(m.GetHostPath(), folder) }) {
		return true
	}
	return strings.TrimSuffix(m.GetHostPath(), "/") == l.Root && m.GetPropagation() == runtimeapi.MountPropagation_PROPAGATION_PRIVATE
}
