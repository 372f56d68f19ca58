package checks

import (
	"context"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// oneSnapshotterCheck is the name of the store's check for containers on several snapshotters.
const oneSnapshotterCheck = "one snapshotter"

// withoutEndedContainers makes the check for one snapshotter pass on a node where all running containers use the split
// snapshotter. The kubelet keeps ended containers, also over a reboot, but they write nothing that has to be measured.
func withoutEndedContainers(check doctor.Check, store *snapshot.Store, runtime runtimeapi.RuntimeServiceClient) doctor.Check {
	return doctor.Check{Name: check.Name, Run: func(ctx context.Context) doctor.Result {
		result := check.Run(ctx)
		if result.Level != doctor.Warn {
			return result
		}
		inventory, err := store.Inventory(ctx)
		if err != nil {
			return result
		}
		listed, err := runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
		if err != nil || !onlySplitIsWritten(inventory.Layers, listed.GetContainers()) {
			return result
		}
		return doctor.Passed("all running containers use the split snapshotter")
	}}
}

// onlySplitIsWritten reports whether pods use the split snapshotter, and all containers on other ones are known to have
// ended. A sandbox writes nothing, wherever it is.
func onlySplitIsWritten(layers []snapshot.Layer, containers []*runtimeapi.Container) bool {
	ended := map[string]bool{}
	for _, c := range containers {
		ended[c.GetId()] = c.GetState() == runtimeapi.ContainerState_CONTAINER_EXITED
	}
	splitIsUsed := false
	for _, l := range layers {
		switch {
		case l.Class != snapshot.Container && l.Class != snapshot.Sandbox:
		case l.Snapshotter == ctdconfig.Snapshotter:
			splitIsUsed = true
		case l.Class == snapshot.Container && !ended[l.ContainerID]:
			return false
		}
	}
	return splitIsUsed
}
