package cristore

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/fsstats"
)

// PID is the first process of a container or a sandbox; ok is false if none is known. The CRI has no field for it, but
// CRI-O (server/container_status.go), cri-dockerd and containerd put it in the same place of a verbose status.
func PID(ctx context.Context, conn grpc.ClientConnInterface, id string) (pid int, ok bool) {
	client := runtimeapi.NewRuntimeServiceClient(conn)
	var verbose map[string]string
	if c, err := client.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: id, Verbose: true}); err == nil {
		verbose = c.GetInfo()
	} else if s, err := client.PodSandboxStatus(ctx, &runtimeapi.PodSandboxStatusRequest{PodSandboxId: id, Verbose: true}); err == nil {
		verbose = s.GetInfo()
	}
	var info struct {
		PID int `json:"pid"`
	}
	if json.Unmarshal([]byte(verbose["info"]), &info) != nil {
		return 0, false
	}
	// Another process may have its number by now.
	groups, err := os.ReadFile("/proc/" + strconv.Itoa(info.PID) + "/cgroup")
	return info.PID, err == nil && strings.Contains(string(groups), id)
}

// upperOf is the upper folder of a process's root filesystem; empty if that is no overlay. A container may have changed its
// root, so the folder has to be in or beside named, the runtime's path for writable layers: CRI-O names overlay-images, and
// has them in overlay.
func upperOf(pid int, named string) (upper string) {
	err := fsstats.NewProber().Mounts(pid, func(m fsstats.Mount) {
		if found := m.Upper(); found != "" && m.Mountpoint == "/" && upper == "" {
			upper = filepath.Clean(strings.Clone(found))
		}
	})
	if err != nil || !filepath.IsAbs(named) || !fsstats.Within(upper, filepath.Dir(named)) {
		return ""
	}
	return upper
}
