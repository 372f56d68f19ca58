package node

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"

	containersapi "github.com/containerd/containerd/api/services/containers/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/snapshot"
)

// runtimeFacts is what containerd knows of its folders, and of those of its containers.
type runtimeFacts interface {
	folders(ctx context.Context) (runtimeFolders, error)
	mounts(ctx context.Context, container string) ([]specMount, error)
}

// runtimeFolders are containerd's root and state, and its process; 0 if that can't be seen from here.
type runtimeFolders struct {
	root, state string
	pid         int
}

// specMount is a bind mount of a container.
type specMount struct {
	// source is the host's path; at is the container's.
	source, at string
	writable   bool
}

type containerd struct {
	conn      grpc.ClientConnInterface
	namespace string
}

// AskRuntimeDirectories reads containerd's root and state from the configuration in the CRI's status (containerd,
// internal/cri/server/status.go). Both are empty for another runtime.
func AskRuntimeDirectories(ctx context.Context, conn grpc.ClientConnInterface) (root, state string, _ error) {
	status, err := runtimeapi.NewRuntimeServiceClient(conn).Status(ctx, &runtimeapi.StatusRequest{Verbose: true})
	if err != nil {
		return "", "", fmt.Errorf("ask the runtime for its folders: %w", err)
	}
	var config struct {
		Root  string `json:"containerdRootDir"`
		State string `json:"stateDir"`
	}
	if json.Unmarshal([]byte(status.GetInfo()["config"]), &config) == nil && filepath.IsAbs(config.Root) && filepath.IsAbs(config.State) {
		return config.Root, filepath.Dir(config.State), nil
	}
	return "", "", nil
}

func (c containerd) folders(ctx context.Context) (out runtimeFolders, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if out.root, out.state, err = AskRuntimeDirectories(ctx, c.conn); err != nil {
		return out, err
	}
	if id, err := snapshot.NewStore(c.conn, c.namespace).Identity(ctx); err == nil {
		out.pid = int(id.PID)
	}
	return out, nil
}

// mounts reads them from the container's OCI specification. The CRI's status lacks the volumes that
// the image declares.
func (c containerd) mounts(ctx context.Context, container string) ([]specMount, error) {
	ctx = metadata.AppendToOutgoingContext(ctx, "containerd-namespace", c.namespace)
	answer, err := containersapi.NewContainersClient(c.conn).Get(ctx, &containersapi.GetContainerRequest{ID: container})
	if notOffered(err) {
		return c.criMounts(ctx, container)
	}
	if err != nil {
		return nil, fmt.Errorf("ask for the mounts of container %s: %w", container, err)
	}
	return mountsIn(container, answer.GetContainer().GetSpec().GetValue())
}

// mountsIn returns the bind mounts in a container's OCI specification.
func mountsIn(container string, text []byte) (out []specMount, _ error) {
	var spec struct {
		Mounts []struct {
			Destination, Type, Source string
			Options                   []string
		}
	}
	if err := json.Unmarshal(text, &spec); err != nil {
		return nil, fmt.Errorf("read the mounts of container %s: %w", container, err)
	}
	for _, m := range spec.Mounts {
		if m.Type == "bind" && filepath.IsAbs(m.Source) {
			out = append(out, specMount{source: filepath.Clean(m.Source), at: filepath.Clean(m.Destination), writable: !slices.Contains(m.Options, "ro")})
		}
	}
	return out, nil
}
