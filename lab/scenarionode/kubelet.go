package scenarionode

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/lab/controlplane"
	"github.com/cleave-cri/cleave/lab/namespaces"
	"github.com/cleave-cri/cleave/lab/podapi"
)

// ErrReported says that another process of this program failed at the task, and has already printed
// the reason.
var ErrReported = errors.New("failed, see above")

// Enter moves to where a node with these options can run: for a real kubelet, whose paths are
// fixed, into namespaces of its own. This program is started again there, and Enter returns false
// when that process has ended; with [ErrReported] if it failed. If Enter returns true the caller
// continues.
func Enter(o Options) (bool, error) {
	if !o.Kubelet {
		return true, nil
	}
	if err := Machine(nil); err != nil {
		return false, err
	}
	inside, status, err := namespaces.Reexec(nil)
	if err == nil && !inside && status != 0 {
		err = ErrReported
	}
	return inside, err
}

func (n *Node) at(name string) string { return filepath.Join(n.run.Dir(), name) }

// KubeletPID is the process ID of the real or the fake kubelet.
func (n *Node) KubeletPID() int {
	if n.Kubelet != nil {
		return n.Kubelet.PID()
	}
	return n.FakeKubelet.PID()
}

// account is the kubeconfig with which cleave connects to the API server of a real kubelet. cleave
// could use the kubelet's own, but on a machine with several kubelets it would start with another
// one's.
func (n *Node) account() string { return n.at("account.kubeconfig") }

// startPlane starts the API server of a real kubelet.
func (n *Node) startControlPlane(ctx context.Context) error {
	n.o.Step("start etcd and the API server")
	p := n.o.Programs
	var err error
	// Users who leave a lab running know that it exists.
	n.reserved, err = namespaces.ReserveForKubelet(ctx, func() { n.o.Step("wait for another kubelet of a lab to end") })
	if err != nil {
		return err
	}
	n.ControlPlane, err = controlplane.Start(ctx, controlplane.Options{Dir: n.at("plane"), Etcd: p.etcd, APIServer: p.apiserver, Env: n.run.Env(), FreePriorities: true})
	if err != nil {
		return err
	}
	if err := n.ControlPlane.WriteKubeconfig(n.account()); err != nil {
		return err
	}
	n.API = podapi.NewClient(n.ControlPlane.Access())
	for _, pod := range n.Scenario.Pods {
		if err := n.API.EnsureNamespace(ctx, pod.Namespace); err != nil {
			return err
		}
	}
	return nil
}

// startKubelet starts a real kubelet and waits until the API server has its node. Without a pod
// network, which the lab's pods don't need, the node does not become ready.
func (n *Node) startKubelet(ctx context.Context) error {
	endpoint := n.Cleave.Endpoint()
	if n.o.Mode == config.ModeCRIO {
		// A kubelet recognizes CRI-O by exactly this text (KSS-1).
		endpoint = "unix:///var" + strings.TrimPrefix(endpoint, "unix://")
	}
	own := settings(n.Scenario.Kubelet)
	// The usual file may be a link into /run, and the lab has a /run of its own.
	maps.Copy(own, map[string]any{"resolvConf": ""})
	maps.Copy(own, n.o.KubeletSettings)
	var err error
	n.Kubelet, err = controlplane.NewKubelet(n.ControlPlane.WriteKubeconfig, controlplane.KubeletOptions{
		Binary: n.o.Programs.kubelet, Dir: n.at("kubelet"), Env: n.run.Env(), Endpoint: endpoint, Containerd: n.Runtime.Socket(), Cgroup: n.run.Cgroup(),
		RootDir: n.Cleave.Config().Filesystems.NodeFS, PodLogsDir: n.Cleave.Config().Filesystems.Logs, Settings: own,
	})
	if err != nil {
		return err
	}
	return n.Kubelet.StartUntil(ctx, func(ctx context.Context) error {
		_, err := n.API.Node(ctx, controlplane.NodeName)
		if err != nil {
			return fmt.Errorf("wait for the kubelet's node: %w", err)
		}
		return nil
	})
}
