package node

import (
	"context"
	"fmt"
	"path/filepath"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/node/cristore"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// notOffered says that the runtime answers, but does not have a service. Only then is the CRI asked in place of
// containerd's own API: after any other error the last good facts are better.
func notOffered(err error) bool { return status.Code(err) == codes.Unimplemented }

// anyStore is containerd's store, or what the CRI reports of another runtime's.
type anyStore struct{ containerd, cri store }

// Inventory implements store.
func (s anyStore) Inventory(ctx context.Context) (snapshot.Inventory, error) {
	inv, err := s.containerd.Inventory(ctx)
	if notOffered(err) && inv.Snapshotters == nil {
		return s.cri.Inventory(ctx)
	}
	return inv, err
}

func (s anyStore) of(l snapshot.Layer) store {
	if cristore.Has(l) {
		return s.cri
	}
	return s.containerd
}

// Folders implements store.
func (s anyStore) Folders(ctx context.Context, l snapshot.Layer) (snapshot.Folders, error) {
	return s.of(l).Folders(ctx, l)
}

// Usage implements store.
func (s anyStore) Usage(ctx context.Context, l snapshot.Layer) (inventory.Figure, error) {
	return s.of(l).Usage(ctx, l)
}

// criMounts are the mounts that the kubelet has asked for.
func (c containerd) criMounts(ctx context.Context, container string) (out []specMount, _ error) {
	answer, err := runtimeapi.NewRuntimeServiceClient(c.conn).ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: container})
	if err != nil {
		return nil, fmt.Errorf("ask for the mounts of container %s: %w", container, err)
	}
	for _, m := range answer.GetStatus().GetMounts() {
		if filepath.IsAbs(m.GetHostPath()) {
			out = append(out, specMount{source: filepath.Clean(m.GetHostPath()), at: filepath.Clean(m.GetContainerPath()), writable: !m.GetReadonly()})
		}
	}
	return out, nil
}
