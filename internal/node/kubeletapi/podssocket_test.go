package kubeletapi

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podsapi "k8s.io/kubelet/pkg/apis/pods/v1alpha1"

	"github.com/cleave-cri/cleave/config/kubelet"
)

// onePod is a kubelet's server of pods with one pod.
type onePod struct {
	podsapi.UnimplementedPodsServer
}

func (onePod) ListPods(context.Context, *podsapi.ListPodsRequest) (*podsapi.ListPodsResponse, error) {
	pod := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Status: corev1.PodStatus{Phase: corev1.PodRunning}}
	text, err := pod.Marshal()
	return &podsapi.ListPodsResponse{Pods: [][]byte{text}}, err
}

// TestPodsWithoutCredentials: a kubelet that lists its pods on a socket is asked there, and
// another process that listens there is not.
func TestPodsWithoutCredentials(t *testing.T) {
	t.Parallel()
	s := kubelet.Settings{PID: os.Getpid()}
	s.RootDir.Value = t.TempDir()
	if err := os.Mkdir(filepath.Join(s.RootDir.Value, filepath.Dir(podsSocket)), 0o700); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", filepath.Join(s.RootDir.Value, podsSocket))
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	podsapi.RegisterPodsServer(server, onePod{})
	go func() { _ = server.Serve(l) }() //nolint:errcheck // ends with Stop
	t.Cleanup(server.Stop)
	got, err := Client{}.Pods(t.Context(), s)
	if err != nil || !strings.Contains(string(got), `"kind":"PodList"`) || !strings.Contains(string(got), `"name":"web"`) || !strings.Contains(string(got), `"phase":"Running"`) {
		t.Errorf("%s, %v", got, err)
	}
	s.PID = os.Getppid()
	if got, err := (Client{}).Pods(t.Context(), s); !errors.Is(err, ErrNoServer) {
		t.Errorf("another process: %s, %v", got, err)
	}
}
