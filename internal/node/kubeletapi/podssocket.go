package kubeletapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podsapi "k8s.io/kubelet/pkg/apis/pods/v1alpha1"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// podsSocket is where a kubelet lists its pods, in its root folder (pkg/kubelet/kubelet.go,
// ListenAndServePods).
const podsSocket = "pods-api/pods-api.sock"

// podsOnSocket asks for the pods on the kubelet's socket. Any other process that listens there
// is not asked. It fails if the answer may lack a part of some pod's requests and limits.
func podsOnSocket(ctx context.Context, s kubelet.Settings) (_ []byte, err error) {
	if s.RootDir.Value == "" {
		return nil, ErrNoServer
	}
	path := filepath.Join(s.RootDir.Value, podsSocket)
	conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswerBytes)),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dialKubelet(ctx, path, s.PID) }))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	answer, err := podsapi.NewPodsClient(conn).ListPods(ctx, &podsapi.ListPodsRequest{})
	if err != nil {
		return nil, err
	}
	list := corev1.PodList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "PodList"}, Items: make([]corev1.Pod, len(answer.GetPods()))}
	for i, pod := range answer.GetPods() {
		if err := list.Items[i].Unmarshal(pod); err != nil {
			return nil, fmt.Errorf("understand a pod on %s: %w", path, err)
		}
	}
	if mayCountDevices(s) && slices.ContainsFunc(list.Items, mayHaveDevices) {
		return nil, fmt.Errorf("%s does not say what devices add to pods' requests and limits", path)
	}
	return json.Marshal(list)
}

// mayCountDevices reports whether the kubelet may add status.extraNodeAllocatableResources to pods'
// requests and limits. On the socket, pods lack that field (LSE-15).
func mayCountDevices(s kubelet.Settings) bool {
	const since = 38
	if s.Version.Known() && s.Version.Major == 1 && s.Version.Minor < since {
		return false
	}
	on, known := s.Gate(kubelet.GateDeviceResources)
	return on || !known
}

// mayHaveDevices reports whether DRA may have allocated a device to the pod: for a claim, or for an
// extended resource, whose name has a domain.
func mayHaveDevices(pod corev1.Pod) bool {
	if len(pod.Spec.ResourceClaims) > 0 {
		return true
	}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		for name := range c.Resources.Requests {
			if strings.Contains(string(name), "/") {
				return true
			}
		}
	}
	return false
}

func dialKubelet(ctx context.Context, path string, pid int) (net.Conn, error) {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	if unix, ok := conn.(*net.UnixConn); ok {
		if peer, err := unixsock.PeerOf(unix); err == nil && int(peer.PID) == pid {
			return conn, nil
		}
	}
	return nil, errors.Join(fmt.Errorf("another process than the kubelet listens on %s", path), conn.Close())
}
