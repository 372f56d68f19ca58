package controlplane

import (
	"context"
	"path/filepath"
)

// Cluster adds what nodes on other machines, DaemonSets and service accounts need.
type Cluster struct {
	// Address is an address of this network namespace that ends in .1. The API server listens on its
	// port 443, and it is also the address of the service "kubernetes", so that pods reach that without
	// kube-proxy.
	Address string
	// ControllerManager and Scheduler are the paths of the programs.
	ControllerManager, Scheduler string
}

// serverArgs override the API server's earlier ones.
func (c Cluster) serverArgs() []string {
	return []string{
		"--bind-address=" + c.Address, "--advertise-address=" + c.Address, "--secure-port=443", "--service-cluster-ip-range=" + c.Address + "/28", "--allow-privileged",
	}
}

func (c *ControlPlane) startControllers(ctx context.Context, o Options) error {
	at := func(name string) string { return filepath.Join(o.Dir, name) }
	if err := c.WriteKubeconfig(at("controllers.kubeconfig")); err != nil {
		return err
	}
	common := []string{"--kubeconfig=" + at("controllers.kubeconfig"), "--leader-elect=false", "--secure-port=0"}
	c.controllers = []*process{
		{binary: o.Cluster.Scheduler, env: o.Env, log: at("kube-scheduler.log"), args: common},
		{binary: o.Cluster.ControllerManager, env: o.Env, log: at("kube-controller-manager.log"), args: append([]string{
			"--root-ca-file=" + at("certs/apiserver.crt"), "--service-account-private-key-file=" + at("service-account.key"), "--flex-volume-plugin-dir=" + at("plugins"),
		}, common...)},
	}
	for _, p := range c.controllers {
		if err := p.start(ctx, func(context.Context) error { return nil }); err != nil {
			return err
		}
	}
	return nil
}
