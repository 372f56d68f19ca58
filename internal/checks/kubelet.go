package checks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/kube/rights"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// examineKubelet checks the node's kubelet, if there is one.
func examineKubelet(ctx context.Context, cfg config.Config, reader kubelet.Reader, locate locateFunc) []doctor.Result {
	// A check that hangs is abandoned, so its result comes over a channel.
	found := make(chan []doctor.Check, 1)
	results := doctor.Run(ctx, []doctor.Check{{Name: "kubelet", Run: func(ctx context.Context) doctor.Result {
		s, err := reader.Find(ctx, kubelet.Choice{Endpoints: crio.KubeletSockets(cfg), Behind: cfg.Runtime.Endpoint.Path()})
		if err == nil {
			s = crio.Versioned(ctx, reader, s)
			checks := append(kubelet.Checks(s, kubeletFacts(ctx, cfg, reader, s, locate)), rightsChecks(cfg, s)...)
			found <- append(checks, kubeletPodsCheck(kubeletapi.Client{TokenFile: cfg.CRIO.KubeletTokenFile}, s))
		}
		if errors.Is(err, kubelet.ErrNotRunning) {
			if f, err := endpoint.Find("/"); err == nil && endpoint.Configured("/") {
				return kubeletNotFound(ctx, f.Service)
			}
		}
		return kubelet.Found(s, err)
	}}})
	select {
	case checks := <-found:
		results = append(results, doctor.Run(ctx, checks)...)
	default:
	}
	return results
}

// kubeletNotFound is the result for a node whose kubelet has a service, but no process that cleave recognizes.
func kubeletNotFound(ctx context.Context, service string) doctor.Result {
	if _, err := systemctl(ctx, "is-active", "--quiet", service); err == nil {
		return doctor.Warned(service+" is active, but cleave finds no kubelet among the processes, so its settings are not checked",
			"check again if it has just started; otherwise docs/kubelet.md says which names its program may have")
	}
	return doctor.Warned(service+" is not running, so nothing is evicted, and its settings are not checked", "`journalctl -u "+service+"` may say why")
}

// kubeletPodsCheck is whether the kubelet's server lists its pods. Most kubelets
// don't allow that to their own identity, and little is lost then.
func kubeletPodsCheck(client kubeletapi.Client, s kubelet.Settings) doctor.Check {
	return doctor.Check{Name: "pods of the kubelet", Run: func(ctx context.Context) doctor.Result {
		const lost = "cleave's evictions stop if the API server is unreachable for 5 minutes"
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		switch _, err := client.Pods(ctx, s); {
		case ctx.Err() != nil:
			return doctor.Warned("the kubelet has not listed its pods within 3 s; "+lost, "check the kubelet, and the API server, which it asks who may see them")
		case err == nil:
			return doctor.Passed("the kubelet lists its pods, so cleave knows them without the API server")
		case errors.Is(err, kubeletapi.ErrNotAllowed), errors.Is(err, kubeletapi.ErrNoCredentials), errors.Is(err, kubeletapi.ErrNoServer):
			return doctor.Passed("the kubelet is not asked for its pods: %v; %s. To avoid that, use kubelet 1.37 or later, or set crio.kubeletTokenFile to a token with access to nodes/pods", err, lost)
		default:
			return doctor.Warned(fmt.Sprintf("ask the kubelet for its pods: %v; %s", err, lost), "check that the kubelet answers on its own port")
		}
	}}
}

// rightsChecks check cleave's rights at the API server, with the configured identity or the
// kubelet's. A kubelet without a kubeconfig has none to check.
func rightsChecks(cfg config.Config, s kubelet.Settings) []doctor.Check {
	kubeconfig := cmp.Or(cfg.Reclaim.Kubeconfig, s.Kubeconfig.Value)
	if kubeconfig == "" {
		return nil
	}
	client, err := kubeletapi.APIServer(kubeconfig, s)
	if err != nil {
		return []doctor.Check{{Name: "rights at API server", Run: func(context.Context) doctor.Result {
			return doctor.Warned(err.Error(), "run `cleave doctor` where the kubelet's files are")
		}}}
	}
	return []doctor.Check{rights.Check(client, evict.Features(cfg))}
}

// kubeletFacts collects the facts around a kubelet that the checks need.
func kubeletFacts(ctx context.Context, cfg config.Config, reader kubelet.Reader, s kubelet.Settings, locate locateFunc) kubelet.Facts {
	f := kubelet.Facts{Mode: string(cfg.Mode), Socket: cfg.Listen.Endpoint.Path(), Kubeadm: kubelet.UsesKubeadm("/")}
	f.NoInstall = install.Obstacle("", cfg.Runtime.Endpoint.Path()) != ""
	if cfg.Mode == config.ModeCRIO {
		f.Socket = crio.Endpoint
	}
	f.WrongSummary, f.WrongSummaryRemedy = crio.Verdict(ctx, cfg.StateDir, s)
	reader.Surroundings(ctx, s.PID, &f)
	for _, path := range kubelet.KubeadmSockets() {
		if owner, answers := ownerOf(ctx, path, cfg.Listen.Endpoint.Path()); answers {
			f.Sockets = append(f.Sockets, kubelet.Socket{Path: path, Owner: owner})
		}
	}
	// In another mount namespace the kubelet's paths mean something else.
	if f.SameMounts != nil && *f.SameMounts {
		prober := fsstats.NewProber()
		f.NodeFS, f.Logs = diskAt(prober, s.RootDir.Value), diskAt(prober, s.PodLogsDir.Value)
		if layout, _, err := layoutNow(ctx, cfg.Control.Endpoint.Path(), locate); err == nil {
			f.WrongLayout, f.ImageFS = crio.ThreeDisks(layout), diskWith(layout, fsstats.ImageFS)
		}
	}
	const containerdRoot = "/var/lib/containerd"
	models := [][2]string{{cfg.Listen.Endpoint.Path(), cfg.Runtime.Endpoint.Path()}}
	if cfg.Snapshotter.Enabled() {
		models = append(models, [2]string{cfg.Snapshotter.ImageRoot, containerdRoot}, [2]string{cfg.Snapshotter.ContainerRoot, containerdRoot})
	}
	f.SELinux = kubelet.LookSELinux("/sys/fs/selinux", models)
	return f
}

// diskAt is the filesystem of a path, nil if it is not known.
func diskAt(prober *fsstats.Prober, path string) *kubelet.Disk {
	fs, err := prober.FilesystemOf(path)
	if err != nil {
		return nil
	}
	return diskOf(fs)
}

func diskOf(fs fsstats.Filesystem) *kubelet.Disk {
	d := &kubelet.Disk{Device: fs.Device.String(), CapacityBytes: fs.CapacityBytes, AttainableBytes: fs.CapacityBytes, Inodes: fs.InodesTotal}
	if fs.FreeBytes > fs.AvailableBytes {
		d.AttainableBytes -= min(d.AttainableBytes, fs.FreeBytes-fs.AvailableBytes)
	}
	return d
}
