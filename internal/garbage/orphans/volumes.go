package orphans

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// emptyDirs is the folder of a pod's volumes of that kind. Other kinds are not measured: they may
// be on a server that does not answer.
const emptyDirs = "kubernetes.io~empty-dir"

// Volume is a volume that the kubelet keeps for a pod that does not run.
type Volume struct {
	// Pod is "namespace/name", empty if the runtime has no sandbox of it.
	Pod    string `json:"pod,omitempty"`
	PodUID string `json:"podUID"`
	Path   string `json:"path"`
	// Bytes is its usage, nil if unknown.
	Bytes *int64 `json:"bytes,omitempty"`
}

// idleVolumes lists the volumes of the pods without a ready sandbox. pods is the kubelet's folder
// of them.
func idleVolumes(ctx context.Context, conn grpc.ClientConnInterface, pods string) (out []Volume, _ error) {
	idle := names(pods) // before the sandboxes: a pod's folder is there before its sandbox
	sandboxes, err := runtimeapi.NewRuntimeServiceClient(conn).ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
	if err != nil {
		return nil, fmt.Errorf("list sandboxes: %w", err)
	}
	called := map[string]string{}
	for _, s := range sandboxes.GetItems() {
		m := s.GetMetadata()
		if called[m.GetUid()] = m.GetNamespace() + "/" + m.GetName(); s.GetState() == runtimeapi.PodSandboxState_SANDBOX_READY {
			delete(idle, m.GetUid())
		}
	}
	for _, uid := range slices.Sorted(maps.Keys(idle)) {
		for _, kind := range slices.Sorted(maps.Keys(names(filepath.Join(pods, uid, "volumes")))) {
			folder := filepath.Join(pods, uid, "volumes", kind)
			for _, name := range slices.Sorted(maps.Keys(names(folder))) {
				v := Volume{Pod: called[uid], PodUID: uid, Path: filepath.Join(folder, name)}
				if kind == emptyDirs {
					v.Bytes = measured(ctx, v.Path)
				}
				out = append(out, v)
			}
		}
	}
	return out, nil
}
