package cluster

import (
	"context"
	"io"
	"os"
	"path/filepath"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/node"
)

// Config is cleave's configuration on the nodes: the least with which it evicts.
const Config = "version: 1\nreclaim:\n  enabled: true\n  evict: true\n"

// Programs returns those of a cluster of a minor version of Kubernetes, such as 1.34, and builds
// what the toolchain's cache lacks.
func Programs(ctx context.Context, progress io.Writer, minor string) (kubeadm.Programs, error) {
	paths, err := bin.Get(ctx, progress, "containerd", "shim", "ctr", "crictl", "etcd",
		"kubelet-"+minor, "kubeadm-"+minor, "kubectl-"+minor, "kube-apiserver-"+minor, "kube-controller-manager-"+minor, "kube-scheduler-"+minor)
	if err != nil {
		return kubeadm.Programs{}, err
	}
	return kubeadm.Programs{
		Containerd: paths[0], Shim: paths[1], Ctr: paths[2], Crictl: paths[3], Etcd: paths[4],
		Kubelet: paths[5], Kubeadm: paths[6], Kubectl: paths[7], APIServer: paths[8], ControllerManager: paths[9], Scheduler: paths[10],
	}, nil
}

// Cleave returns the program that CLEAVE_TEST_BINARY names, or else builds the checkout's in dir, as
// it runs on nodes: without the race detector.
func Cleave(ctx context.Context, dir string) (string, error) {
	if path := os.Getenv("CLEAVE_TEST_BINARY"); path != "" {
		return filepath.Abs(path)
	}
	return node.BuildCleave(ctx, dir, false)
}
