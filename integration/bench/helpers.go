package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/lab/wait"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// The helpers are this program, started again as separate processes, like a runtime and a proxy.
const (
	helperRelay  = "typed-relay"
	helperReplay = "replay"
	helperBytes  = "byte-relay"
)

// startHelper starts a helper and waits until its socket exists. The returned function ends it.
func startHelper(ctx context.Context, env []string, socket, name string, args ...string) (stop func() error, _ error) {
	executable, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(executable, append([]string{name}, args...)...)
	cmd.Env, cmd.Stderr = env, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	stop = func() error {
		if err := cmd.Process.Kill(); err != nil {
			return err
		}
		_ = cmd.Wait() //nolint:errcheck // killed
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := awaitFile(ctx, socket, 10*time.Millisecond); err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: no socket: %w", name, err), stop())
	}
	return stop, nil
}

func awaitFile(ctx context.Context, path string, interval time.Duration) error {
	return wait.Poll(ctx, interval, nil, func() bool {
		_, err := os.Stat(path)
		return err == nil
	})
}

// typedRelay is a typical handwritten proxy, for comparison: it decodes and encodes every message.
type typedRelay struct {
	runtimeapi.UnimplementedRuntimeServiceServer
	to runtimeapi.RuntimeServiceClient
}

func (r *typedRelay) Version(ctx context.Context, m *runtimeapi.VersionRequest) (*runtimeapi.VersionResponse, error) {
	return r.to.Version(ctx, m)
}

func (r *typedRelay) ListContainers(ctx context.Context, m *runtimeapi.ListContainersRequest) (*runtimeapi.ListContainersResponse, error) {
	return r.to.ListContainers(ctx, m)
}

func (r *typedRelay) ListContainerStats(ctx context.Context, m *runtimeapi.ListContainerStatsRequest) (*runtimeapi.ListContainerStatsResponse, error) {
	return r.to.ListContainerStats(ctx, m)
}

func serveTypedRelay(ctx context.Context, upstream, socket string) error {
	conn, err := grpc.NewClient("unix://"+upstream, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		return err
	}
	return serveTyped(ctx, socket, &typedRelay{to: runtimeapi.NewRuntimeServiceClient(conn)})
}

// serveByteRelay copies bytes between two unix sockets without interpreting them: the lowest
// possible cost of any process in between.
func serveByteRelay(ctx context.Context, upstream, socket string) error {
	l, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = l.Close() }) //nolint:errcheck // the end
	for {
		caller, err := l.Accept()
		if err != nil {
			return err
		}
		runtime, err := (&net.Dialer{}).DialContext(ctx, "unix", upstream)
		if err != nil {
			return errors.Join(err, caller.Close())
		}
		for _, way := range [][2]net.Conn{{caller, runtime}, {runtime, caller}} {
			// Ends when either side closes; the process is killed at the end.
			go func() {
				buffer := make([]byte, 64<<10)
				_, _ = io.CopyBuffer(unixsock.Quick(way[1]), unixsock.Quick(way[0]), buffer) //nolint:errcheck // one side has gone
				_ = way[1].Close()                                                           //nolint:errcheck // as above
			}()
		}
	}
}

// replay answers with prepared lists: half a megabyte of containers, and the stats
// of 100.
type replay struct {
	runtimeapi.UnimplementedRuntimeServiceServer
	containers *runtimeapi.ListContainersResponse
	stats      *runtimeapi.ListContainerStatsResponse
}

func (r *replay) ListContainers(context.Context, *runtimeapi.ListContainersRequest) (*runtimeapi.ListContainersResponse, error) {
	return r.containers, nil
}

func (r *replay) ListContainerStats(context.Context, *runtimeapi.ListContainerStatsRequest) (*runtimeapi.ListContainerStatsResponse, error) {
	return r.stats, nil
}

func (r *replay) Version(context.Context, *runtimeapi.VersionRequest) (*runtimeapi.VersionResponse, error) {
	return &runtimeapi.VersionResponse{Version: "0.1.0", RuntimeName: "replay", RuntimeVersion: "v0", RuntimeApiVersion: "v1"}, nil
}

func serveReplay(ctx context.Context, socket string) error {
	return serveTyped(ctx, socket, &replay{containers: largeAnswer(), stats: statsOf(100)})
}

func serveTyped(ctx context.Context, socket string, service runtimeapi.RuntimeServiceServer) error {
	l, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	server := grpc.NewServer()
	runtimeapi.RegisterRuntimeServiceServer(server, service)
	context.AfterFunc(ctx, server.Stop)
	return server.Serve(l)
}

// largeAnswer is a list like that of a node with some 500 containers, each with the labels and
// annotations that a kubelet sets.
func largeAnswer() *runtimeapi.ListContainersResponse {
	const size = 500_000
	answer := &runtimeapi.ListContainersResponse{}
	for i, bytes := 0, 0; bytes < size; i++ {
		id := fmt.Sprintf("%064x", i*2654435761)
		c := &runtimeapi.Container{
			Id: id, PodSandboxId: fmt.Sprintf("%064x", i*40503),
			Metadata:    &runtimeapi.ContainerMetadata{Name: fmt.Sprintf("container-%d", i), Attempt: 1},
			Image:       &runtimeapi.ImageSpec{Image: "sha256:" + id, UserSpecifiedImage: "registry.example/team/service:1.2.3"},
			ImageRef:    "sha256:" + id,
			State:       runtimeapi.ContainerState_CONTAINER_RUNNING,
			CreatedAt:   1700000000000000000 + int64(i),
			Labels:      kubeletLabels(fmt.Sprintf("container-%d", i), i),
			Annotations: kubeletAnnotations(),
		}
		answer.Containers = append(answer.Containers, c)
		bytes += sizeOf(c)
	}
	return answer
}

// statsOf is the stats of running containers as containerd gives them before it has
// measured their writable layers: 0 bytes at time 0, which cleave corrects.
func statsOf(containers int) *runtimeapi.ListContainerStatsResponse {
	answer := &runtimeapi.ListContainerStatsResponse{}
	now := time.Now().UnixNano()
	value := func(v uint64) *runtimeapi.UInt64Value { return &runtimeapi.UInt64Value{Value: v} }
	for i := range containers {
		name := fmt.Sprintf("container-%d", i)
		answer.Stats = append(answer.Stats, &runtimeapi.ContainerStats{
			Attributes: &runtimeapi.ContainerAttributes{
				Id:          fmt.Sprintf("%064x", i*2654435761),
				Metadata:    &runtimeapi.ContainerMetadata{Name: name, Attempt: 1},
				Labels:      kubeletLabels(name, i),
				Annotations: kubeletAnnotations(),
			},
			Cpu: &runtimeapi.CpuUsage{Timestamp: now, UsageCoreNanoSeconds: value(12_345_678_901), UsageNanoCores: value(1_234_567)},
			Memory: &runtimeapi.MemoryUsage{
				Timestamp: now, WorkingSetBytes: value(50 << 20), AvailableBytes: value(206 << 20), UsageBytes: value(60 << 20),
				RssBytes: value(40 << 20), PageFaults: value(12345), MajorPageFaults: value(12),
			},
			WritableLayer: &runtimeapi.FilesystemUsage{
				FsId:      &runtimeapi.FilesystemIdentifier{Mountpoint: "/var/lib/containerd/io.containerd.snapshotter.v1.overlayfs"},
				UsedBytes: value(0), InodesUsed: value(0),
			},
		})
	}
	return answer
}

// kubeletLabels are the labels that a kubelet gives to a container
// (kubernetes, pkg/kubelet/kuberuntime/labels.go).
func kubeletLabels(name string, i int) map[string]string {
	return map[string]string{
		"io.kubernetes.container.name": name,
		"io.kubernetes.pod.name":       fmt.Sprintf("service-%d-7f9c6d5b8-x2v4q", i),
		"io.kubernetes.pod.namespace":  "production",
		"io.kubernetes.pod.uid":        fmt.Sprintf("0f1e2d3c-4b5a-6978-8796-%012d", i),
	}
}

// kubeletAnnotations are the annotations that a kubelet gives to a container (same file).
func kubeletAnnotations() map[string]string {
	return map[string]string{
		"io.kubernetes.container.hash":                     "3f2a91bc",
		"io.kubernetes.container.ports":                    `[{"name":"http","containerPort":8080,"protocol":"TCP"}]`,
		"io.kubernetes.container.restartCount":             "1",
		"io.kubernetes.container.terminationMessagePath":   "/dev/termination-log",
		"io.kubernetes.container.terminationMessagePolicy": "File",
		"io.kubernetes.pod.terminationGracePeriod":         "30",
	}
}
