package kube

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/controlplane"
)

// KubeletOptions configure a kubelet.
type KubeletOptions = controlplane.KubeletOptions

// NodeName is the name of the lab's only node.
const NodeName = controlplane.NodeName

// Kubelet is a real kubelet, running or not. Its methods are for one caller at a time.
type Kubelet struct {
	*controlplane.Kubelet

	// plane is nil for a standalone kubelet.
	plane *ControlPlane
}

// NewKubelet prepares a kubelet for a control plane, or with nil a standalone one, which runs only
// the pods of the files in [controlplane.Kubelet.Manifests]. It starts nothing.
func NewKubelet(c *ControlPlane, o KubeletOptions) (*Kubelet, error) {
	var kubeconfig func(string) error
	if c != nil {
		kubeconfig = c.WriteKubeconfig
	}
	k, err := controlplane.NewKubelet(kubeconfig, o)
	if err != nil {
		return nil, err
	}
	return &Kubelet{Kubelet: k, plane: c}, nil
}

// Start starts the kubelet and waits until its node is ready; a standalone kubelet has to be
// healthy.
func (k *Kubelet) Start(ctx context.Context) error {
	if k.plane == nil {
		return k.Kubelet.Start(ctx)
	}
	// An earlier kubelet may have left the node ready, even within this second.
	var earlier time.Time
	if node, err := k.Node(ctx); err == nil {
		for _, c := range node.Status.Conditions {
			if c.Type == corev1.NodeReady {
				earlier = c.LastHeartbeatTime.Time
			}
		}
	}
	return k.StartUntil(ctx, func(ctx context.Context) error {
		node, err := k.Node(ctx)
		if err != nil {
			return err
		}
		for _, c := range node.Status.Conditions {
			if c.Type != corev1.NodeReady {
				continue
			}
			if c.Status == corev1.ConditionTrue && c.LastHeartbeatTime.After(earlier) {
				return nil
			}
			return fmt.Errorf("node is not ready: %s: %s", c.Reason, c.Message)
		}
		return errors.New("node has no condition Ready")
	})
}

// Node is the node's object in the API server, which it requires.
func (k *Kubelet) Node(ctx context.Context) (*corev1.Node, error) {
	return k.plane.client.CoreV1().Nodes().Get(ctx, NodeName, metav1.GetOptions{})
}
