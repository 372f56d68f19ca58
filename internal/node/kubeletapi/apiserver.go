package kubeletapi

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/kube"
)

// APIServer returns a client with the identity of a kubeconfig, for the node of a kubelet. A
// kubeconfig other than the kubelet's own counts as a service account's.
func APIServer(kubeconfig string, s kubelet.Settings) (*kube.Client, error) {
	node, err := NodeName(s)
	if err != nil {
		return nil, err
	}
	return kube.NewClient(kube.ConnectOptions{Kubeconfig: kubeconfig, ServiceAccount: kubeconfig != s.Kubeconfig.Value, Node: node, UserAgent: "cleave"})
}

// NodeName is the name of the kubelet's node: the configured one, or the hostname, in lower case.
func NodeName(s kubelet.Settings) (string, error) {
	name := s.NodeName.Value
	if name == "" {
		host, err := os.Hostname()
		if err != nil {
			return "", fmt.Errorf("find the name of this node: %w", err)
		}
		name = host
	}
	return strings.ToLower(strings.TrimSpace(name)), nil
}

// Connect returns a client with the identity of a kubeconfig, or else the kubelet's. s is nil if no
// kubelet is known.
func Connect(kubeconfig string, s *kubelet.Settings) (*kube.Client, error) {
	if s == nil {
		return nil, errors.New("no kubelet was found")
	}
	if kubeconfig = cmp.Or(kubeconfig, s.Kubeconfig.Value); kubeconfig == "" {
		return nil, errors.New("the kubelet has no API server")
	}
	return APIServer(kubeconfig, *s)
}

// Runs says whether the kubelet is the process that s was read from.
func Runs(s *kubelet.Settings) bool {
	ticks, err := kubelet.Reader{}.Started(s.PID)
	return err == nil && ticks == s.StartTicks
}
