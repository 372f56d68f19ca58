package kubeadm

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/wait"
)

//go:embed node
var nodeFiles embed.FS

// nodeFile is a file of the folder node.
func nodeFile(name string) rootfs.File {
	content, _ := nodeFiles.ReadFile("node/" + name) //nolint:errcheck // the names are constants, and no node starts without one
	return rootfs.File{Content: string(content)}
}

// NodeOptions of one node. Name is required.
type NodeOptions struct {
	Name string
	// RootBytes, RootMkfsArgs, Disks and Prepare are as in [nspawn.Options].
	RootBytes    int64
	RootMkfsArgs []string
	Disks        map[string]disk.Spec
	Prepare      func(root string) error
	// Containerd and Shim, unless empty, replace the cluster's programs.
	Containerd, Shim string
}

// A Node is a machine of the cluster, with containerd, ctr, crictl, the kubelet, kubeadm and
// kubectl.
type Node struct {
	*nspawn.Machine

	cluster *Cluster
}

// Join adds a node and returns when it is ready. Several may join at the same time.
func (c *Cluster) Join(ctx context.Context, o NodeOptions) (*Node, error) {
	node, err := c.Boot(ctx, o)
	if err != nil {
		return nil, err
	}
	return node, node.Join(ctx)
}

// Join runs kubeadm join on a node from Boot, and returns when the node is ready.
func (n *Node) Join(ctx context.Context, flags ...string) error {
	// The preflight checks are about the host's kernel.
	join := []string{"kubeadm", "join", n.cluster.apiServer(n.Machine), "--token", n.cluster.token, "--discovery-token-unsafe-skip-ca-verification", "--ignore-preflight-errors=all"}
	if _, err := n.Run(ctx, append(join, flags...)...); err != nil {
		return n.explain(ctx, err)
	}
	return n.awaitReady(ctx)
}

// Boot starts a machine with what the packages of containerd and Kubernetes install, and a network
// for pods. It has not joined yet.
func (c *Cluster) Boot(ctx context.Context, o NodeOptions) (*Node, error) {
	p := c.options.Programs
	weight := 1
	if o.Name == ControlPlaneName {
		weight = 20 // all other nodes wait for it
	}
	m, err := nspawn.Boot(ctx, c.run, nspawn.Options{
		System: c.system, Name: o.Name, RootBytes: o.RootBytes, RootMkfsArgs: o.RootMkfsArgs, Disks: o.Disks, Network: c.network, Weight: weight,
		Binds: append([]nspawn.Bind{
			{Host: cmp.Or(o.Containerd, p.Containerd), Machine: "/usr/local/bin/containerd"},
			{Host: cmp.Or(o.Shim, p.Shim), Machine: "/usr/local/bin/containerd-shim-runc-v2"},
			{Host: p.Ctr, Machine: "/usr/local/bin/ctr"},
			{Host: p.Crictl, Machine: "/usr/bin/crictl"},
			{Host: p.Kubelet, Machine: "/usr/bin/kubelet"},
			{Host: p.Kubeadm, Machine: "/usr/bin/kubeadm"},
			{Host: p.Kubectl, Machine: "/usr/bin/kubectl"},
		}, c.options.Binds...),
		Files: rootfs.Files{
			"/etc/containerd/config.toml":                               nodeFile("containerd.toml"),
			"/etc/crictl.yaml":                                          {Content: "runtime-endpoint: unix:///run/containerd/containerd.sock\ntimeout: 60\n"},
			"/etc/default/kubelet":                                      {Content: "KUBELET_EXTRA_ARGS=\n"},
			"/etc/kubernetes/manifests/.keep":                           {},
			"/etc/systemd/system/pod-network.service":                   nodeFile("pod-network.service"),
			"/usr/local/lib/systemd/system/containerd.service":          nodeFile("containerd.service"),
			"/usr/lib/systemd/system/kubelet.service":                   nodeFile("kubelet.service"),
			"/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf": nodeFile("10-kubeadm.conf"),
		},
		Prepare: func(root string) error {
			if err := c.Registry.WriteHosts(filepath.Join(root, "etc/containerd/certs.d")); err != nil || o.Prepare == nil {
				return err
			}
			return o.Prepare(root)
		},
	})
	if err != nil {
		return nil, err
	}
	if err := m.Net.Forward(c.Registry.Addr()); err != nil {
		return nil, err
	}
	number := m.Address[strings.LastIndexByte(m.Address, '.')+1:]
	err = m.Put(rootfs.Files{
		"/etc/cni/net.d/10-pods.conflist": {Content: strings.Replace(nodeFile("pods.conflist").Content, "NODE", number, 1)},
		"/etc/default/pod-network":        {Content: "API_SERVER=" + c.apiServer(m) + "\n"},
	})
	if err != nil {
		return nil, err
	}
	// kubeadm starts the kubelet.
	if _, err := m.Shell(ctx, "systemctl enable --no-reload containerd pod-network kubelet; systemctl start containerd pod-network"); err != nil {
		return nil, err
	}
	return &Node{Machine: m, cluster: c}, nil
}

// InstallCleave installs cleave as the manual says for an archive: the program, the configuration,
// and cleave install with these flags besides --yes.
func (n *Node) InstallCleave(ctx context.Context, program, config string, flags ...string) error {
	if err := n.Put(rootfs.Files{"/usr/local/bin/cleave": {From: program}, "/etc/cleave/config.yaml": {Content: config}}); err != nil {
		return err
	}
	if _, err := n.Run(ctx, append([]string{"cleave", "install", "--yes"}, flags...)...); err != nil {
		return n.explain(ctx, err)
	}
	return n.awaitReady(ctx)
}

// awaitReady waits until pods can be scheduled to the node.
func (n *Node) awaitReady(ctx context.Context) error {
	err := wait.Until(ctx, "node "+n.Name+" is ready", func() error {
		node, err := n.cluster.Client.CoreV1().Nodes().Get(ctx, n.Name, metav1.GetOptions{ResourceVersion: "0"})
		if err != nil {
			return err
		}
		for _, c := range node.Status.Conditions {
			if c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue && len(node.Spec.Taints) == 0 {
				return nil
			}
		}
		return fmt.Errorf("it has the taints %v and the conditions %v", node.Spec.Taints, node.Status.Conditions)
	})
	if err != nil {
		return n.explain(ctx, err)
	}
	return nil
}

// explain adds the end of the node's journal to an error, also after ctx has ended.
func (n *Node) explain(ctx context.Context, err error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	journal, readErr := n.Run(ctx, "journalctl", "--no-pager", "--lines=40")
	return errors.Join(fmt.Errorf("%w\nthe journal of %s ends with:\n%s", err, n.Name, journal), readErr)
}
