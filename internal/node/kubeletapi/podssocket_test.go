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
	spec corev1.PodSpec
}

func (o onePod) ListPods(context.Context, *podsapi.ListPodsRequest) (*podsapi.ListPodsResponse, error) {
	pod := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: o.spec, Status: corev1.PodStatus{Phase: corev1.PodRunning}}
	text, err := pod.Marshal()
	return &podsapi.ListPodsResponse{Pods: [][]byte{text}}, err
}

// serveOnSocket returns the settings of a kubelet that has only its socket.
func serveOnSocket(t *testing.T, pods onePod) kubelet.Settings {
	t.Helper()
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
	podsapi.RegisterPodsServer(server, pods)
	go func() { _ = server.Serve(l) }() //nolint:errcheck // ends with Stop
	t.Cleanup(server.Stop)
	return s
}

// TestPodsWithoutCredentials: a kubelet that lists its pods on a socket is asked there, and
// another process that listens there is not.
func TestPodsWithoutCredentials(t *testing.T) {
	t.Parallel()
	s := serveOnSocket(t, onePod{})
	got, err := Client{}.Pods(t.Context(), s)
	if err != nil || !strings.Contains(string(got), `"kind":"PodList"`) || !strings.Contains(string(got), `"name":"web"`) || !strings.Contains(string(got), `"phase":"Running"`) {
		t.Errorf("%s, %v", got, err)
	}
	s.PID = os.Getppid()
	if got, err := (Client{}).Pods(t.Context(), s); !errors.Is(err, ErrNoServer) {
		t.Errorf("another process: %s, %v", got, err)
	}
}

// TestDevices: the socket leaves out what devices add to a request, so its answer would have a
// pod evicted that is within its request.
func TestDevices(t *testing.T) {
	t.Parallel()
	requesting := func(name corev1.ResourceName) corev1.PodSpec {
		resources := corev1.ResourceRequirements{Requests: corev1.ResourceList{name: {}}}
		return corev1.PodSpec{Containers: []corev1.Container{{Resources: resources}}}
	}
	claim := corev1.PodSpec{ResourceClaims: []corev1.PodResourceClaim{{Name: "gpu"}}}
	for _, tc := range []struct {
		name string
		// minor is 0 for an unknown version, and gate is switched on.
		minor    int
		gate     string
		spec     corev1.PodSpec
		accepted bool
	}{
		{"a claim", 38, kubelet.GateDeviceResources, claim, false},
		{"extended", 38, kubelet.GateDeviceResources, requesting("example.com/gpu"), false},
		{"no device", 38, kubelet.GateDeviceResources, requesting(corev1.ResourceMemory), true},
		{"all beta", 38, "AllBeta", claim, false},
		{"default", 38, "", claim, true},
		{"later", 39, "", claim, false},
		{"alpha", 37, kubelet.GateDeviceResources, claim, true},
		{"unknown", 0, "", claim, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := serveOnSocket(t, onePod{spec: tc.spec})
			s.FeatureGates.Entries = map[string]kubelet.Setting[bool]{tc.gate: {Value: true}}
			if tc.minor > 0 {
				s.Version = kubelet.Version{Major: 1, Minor: tc.minor, Text: "v1.x"}
			}
			want := ErrNoServer // the kubelet's port is tried next
			if tc.accepted {
				want = nil
			}
			if got, err := (Client{}).Pods(t.Context(), s); !errors.Is(err, want) {
				t.Errorf("%s, %v; want %v", got, err, want)
			}
		})
	}
}
