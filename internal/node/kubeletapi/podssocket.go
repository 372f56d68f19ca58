package kubeletapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"path/filepath"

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
// is not asked.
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
	return json.Marshal(list)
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
