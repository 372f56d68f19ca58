package kubeadm

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path"
	"strings"
	"text/template"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

const (
	// Busybox is an image that every node can pull.
	Busybox = "images.test/busybox:1"
	// ControlPlaneName is the name of the first node. It has no taint.
	ControlPlaneName = "control-plane"

	sandboxImage = "images.test/sandbox:1"
	initConfig   = "/etc/kubeadm/init.yaml"
	// AdminConfig is the administrator's kubeconfig on the control plane.
	AdminConfig = "/etc/kubernetes/admin.conf"
)

// Programs are the paths of statically linked programs.
type Programs struct {
	Containerd, Shim, Ctr, Crictl                 string
	Kubelet, Kubeadm, Kubectl                     string
	Etcd, APIServer, ControllerManager, Scheduler string
}

// Options of a cluster. Programs are required.
type Options struct {
	Programs Programs
	// Kubelet are lines of YAML for the KubeletConfiguration of all nodes.
	Kubelet string
	// Admission is the API server's AdmissionConfiguration; empty for none.
	Admission string
	// QPS is how many requests a second the scheduler and each controller may make; 0 for their defaults.
	QPS int
	// Disks are further disks of the control plane, as in [NodeOptions].
	Disks map[string]disk.Spec
	// Binds are seen by all nodes.
	Binds []nspawn.Bind
	// Progress is told of steps that take long; nil for none.
	Progress io.Writer
}

// A Cluster is a control plane that nodes can join.
type Cluster struct {
	// Version is that of Kubernetes, such as v1.34.4.
	Version string
	// ControlPlane is the node that kubeadm init ran on.
	ControlPlane *Node
	// Client has all permissions.
	Client kubernetes.Interface
	// Registry serves every image that a node asks for, whatever registry its name has.
	Registry *image.Registry

	run     *cleanup.Run
	options Options
	system  nspawn.System
	network *nspawn.Network
	token   string
}

// Init makes a cluster of one node, and returns when that is ready. The end of the run removes all
// nodes; the caller closes the Registry.
func Init(ctx context.Context, run *cleanup.Run, o Options) (_ *Cluster, err error) {
	if o.Progress == nil {
		o.Progress = io.Discard
	}
	secret := strings.ToLower(rand.Text())
	c := &Cluster{run: run, options: o, token: secret[:6] + "." + secret[6:22]}
	if c.system, err = nspawn.Root(ctx, run, o.Progress); err != nil {
		return nil, err
	}
	if c.network, err = nspawn.NewNetwork(ctx, run); err != nil {
		return nil, err
	}
	if c.Registry, err = image.Serve(ctx); err != nil {
		return nil, err
	}
	if err := c.init(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("make the control plane: %w", err), c.Registry.Close())
	}
	return c, nil
}

func (c *Cluster) init(ctx context.Context) error {
	node, err := c.Boot(ctx, NodeOptions{Name: ControlPlaneName, RootBytes: 8 << 30, Disks: c.options.Disks})
	if err != nil {
		return err
	}
	c.ControlPlane = node
	version, err := node.Run(ctx, "kubeadm", "version", "--output=short")
	if err != nil {
		return err
	}
	c.Version = strings.TrimSpace(version)
	fmt.Fprintln(c.options.Progress, "kubeadm: making the control plane of", c.Version)
	if err := c.configure(); err != nil {
		return err
	}
	if err := c.pushImages(ctx); err != nil {
		return err
	}
	if _, err := node.Run(ctx, "kubeadm", "init", "--config", initConfig); err != nil {
		return node.explain(ctx, err)
	}
	config, err := clientcmd.BuildConfigFromFlags("", node.Path(AdminConfig))
	if err != nil {
		return fmt.Errorf("read kubeadm's kubeconfig: %w", err)
	}
	config.Dial, config.Proxy = c.network.DialContext, func(*http.Request) (*url.URL, error) { return nil, nil }
	config.QPS, config.Burst = 200, 400
	if c.Client, err = kubernetes.NewForConfig(config); err != nil {
		return fmt.Errorf("create a client for the API server: %w", err)
	}
	return node.awaitReady(ctx)
}

// configure writes what kubeadm init reads.
func (c *Cluster) configure() error {
	form, err := template.New("").Parse(nodeFile("kubeadm.yaml").Content)
	if err != nil {
		return err
	}
	var config strings.Builder
	values := map[string]any{
		"Token": c.token, "Address": c.ControlPlane.Address, "Version": c.Version, "Kubelet": c.options.Kubelet, "Admission": c.options.Admission, "QPS": c.options.QPS,
	}
	if err := form.Execute(&config, values); err != nil {
		return err
	}
	files := rootfs.Files{
		initConfig:                       {Content: config.String()},
		"/etc/kubeadm/audit/policy.yaml": nodeFile("audit.yaml"),
		"/etc/kubeadm/admission.yaml":    {Content: c.options.Admission},
	}
	// On a busy host probes fail, and the restarts make it busier.
	for name := range c.components() {
		patch := fmt.Sprintf("spec: {containers: [{name: %s, livenessProbe: null, readinessProbe: null, startupProbe: null}]}\n", name)
		files["/etc/kubeadm/patches/"+name+".yaml"] = rootfs.File{Content: patch}
	}
	return c.ControlPlane.Put(files)
}

// components are the programs of the static pods, by name.
func (c *Cluster) components() map[string]string {
	p := c.options.Programs
	return map[string]string{"etcd": p.Etcd, "kube-apiserver": p.APIServer, "kube-controller-manager": p.ControllerManager, "kube-scheduler": p.Scheduler}
}

// pushImages makes the images that kubeadm asks for, and ours.
func (c *Cluster) pushImages(ctx context.Context) error {
	wanted, err := c.ControlPlane.Run(ctx, "kubeadm", "config", "images", "list", "--config", initConfig)
	if err != nil {
		return err
	}
	for _, ref := range append(strings.Fields(wanted), sandboxImage, Busybox) {
		name, _, _ := strings.Cut(path.Base(ref), ":")
		built, err := c.image(ctx, name)
		if err != nil {
			return fmt.Errorf("make image %s: %w", ref, err)
		}
		if _, err := c.Registry.Push(ctx, ref, built); err != nil {
			return err
		}
	}
	return nil
}

func (c *Cluster) image(ctx context.Context, name string) (v1.Image, error) {
	if name == "busybox" {
		return image.Busybox(ctx, image.Config{})
	}
	file, ok := c.components()[name]
	if !ok {
		return image.Waiting()
	}
	program, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return image.Busybox(ctx, image.Config{Programs: map[string]string{"/bin/" + name: string(program)}})
}

// apiServer is the API server's address, for a node that is the control plane or joins it.
func (c *Cluster) apiServer(m *nspawn.Machine) string {
	if c.ControlPlane != nil {
		m = c.ControlPlane.Machine
	}
	return net.JoinHostPort(m.Address, "6443")
}

// Outside returns the arguments that run a program of the host, such as kubectl or helm, as the
// cluster's administrator: in the network of the nodes, with KUBECONFIG set.
func (c *Cluster) Outside(args ...string) []string {
	return c.network.Args("env", append([]string{"KUBECONFIG=" + c.ControlPlane.Path(AdminConfig), "NO_PROXY=*"}, args...)...)
}
