package evict

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/agent/kubeletapi"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/rights"
)

// cluster is the connection to Kubernetes: the sources of pods and the client.
type cluster struct {
	client   *kube.Client
	watch    *kube.Watch
	static   *kube.Manifests
	page     *kube.KubeletPods
	reporter *reporter

	as identity
	// end stops all that runs.
	end     context.CancelFunc
	running sync.WaitGroup
}

// identity is the source and identity with which a kubelet gets its pods.
type identity struct {
	kubeconfig string
	// sum is the hash of the file's content. Certificates and tokens in separate files are renewed
	// without changing it; the client rereads them.
	sum                 [sha256.Size]byte
	node, staticPodPath string
}

func (c *cluster) view() kube.View {
	if c == nil {
		return kube.View{}
	}
	return viewOf(c.watch.Pods(), c.page.Pods(), c.static.Pods(), time.Now())
}

// KubePods are this node's pods as Kubernetes knows them now.
func (d *Evictor) KubePods() kube.View {
	if d == nil {
		return kube.View{}
	}
	return d.cluster.Load().view()
}

// viewOf merges what the sources know of pods. While the API server is reachable, the kubelet's
// page adds only which pods are static, and may still list a deleted pod: a pod evicted a moment
// ago would be evicted again. An old page adds nothing either.
func viewOf(api, page, static kube.Snapshot, now time.Time) kube.View {
	heard := !api.AsOf.IsZero() && now.Sub(api.AsOf) < apiSilent
	switch {
	case now.Sub(page.AsOf) > podsMaxAge:
		page.Pods = nil
	case heard:
		page.Pods = slices.DeleteFunc(slices.Clone(page.Pods), func(p *kube.Pod) bool { return !p.Static })
	}
	return kube.Merge(api, page, static)
}

// connect starts watching this node's pods, and restarts when the kubelet has another cluster or
// node name, as after a reset and a new join. While the kubelet's files can't be read, the present
// watch continues.
func (d *Evictor) connect(ctx context.Context, parts *sync.WaitGroup) error {
	s := d.kubelet.Load()
	if s == nil {
		return nil
	}
	kubeconfig := cmp.Or(d.cfg.Reclaim.Kubeconfig, s.Kubeconfig.Value)
	old := d.cluster.Load()
	if kubeconfig == "" {
		// A standalone kubelet: the pods' requests are unknown, and none is evicted.
		if old != nil {
			d.log.Info("the kubelet no longer has an API server")
			d.cluster.Store(nil)
			old.end()
		}
		return nil
	}
	content, err := os.ReadFile(kubeconfig)
	if err != nil {
		return fmt.Errorf("read the kubelet's identity at its API server: %w", err)
	}
	node, err := kubeletapi.NodeName(*s)
	if err != nil {
		return err
	}
	as := identity{kubeconfig: kubeconfig, sum: sha256.Sum256(content), node: node, staticPodPath: s.StaticPodPath.Value}
	if old != nil && old.as == as {
		return nil
	}
	client, err := kubeletapi.APIServer(kubeconfig, *s)
	if err != nil {
		return err
	}
	within, end := context.WithCancel(ctx)
	c := &cluster{client: client, watch: kube.NewWatch(client), static: kube.NewManifests(as.staticPodPath, as.node, kubeletEvery), as: as, end: end}
	if c.page, err = kube.NewKubeletPods(kube.KubeletPodsOptions{Ask: d.askPods, Every: pagePeriod}); err != nil {
		end()
		return err
	}
	c.reporter = newReporter(client, d.cfg, d.log.Named("kube"))
	d.cluster.Store(c)
	if old != nil {
		d.log.Info("the kubelet's API server or node has changed, watching pods again", zap.String("kubeconfig", kubeconfig), zap.String("node", as.node))
		old.end()
		old.running.Wait() // the new one may set what the old one clears
	}
	c.running.Go(func() { c.reporter.run(within) })
	c.running.Go(func() { d.followMarks(within, client) })
	for _, run := range []func(context.Context) error{c.watch.Run, c.page.Run, c.static.Run} {
		c.running.Go(func() {
			if err := run(within); err != nil && within.Err() == nil {
				d.log.Warn("watching pods ended", zap.Error(err))
			}
		})
	}
	parts.Go(c.running.Wait)
	return nil
}

// evictsByAPI says whether pods are evicted with the API server.
func evictsByAPI(cfg config.Config) bool {
	return cfg.Reclaim.Evict && cfg.Reclaim.EvictBy != config.EvictStandalone && cfg.Mode != config.ModeObserve
}

// Features are the features that a configuration needs rights at the API server for.
func Features(cfg config.Config) []rights.Feature {
	out := []rights.Feature{rights.Pods, rights.Compare}
	if evictsByAPI(cfg) {
		out = append(out, rights.Soft, rights.Hard, rights.Status)
	}
	if evictsByAPI(cfg) || cfg.Kube.Events {
		out = append(out, rights.Events)
	}
	if cfg.Kube.Conditions {
		out = append(out, rights.Conditions)
	}
	if cfg.Kube.Taint {
		out = append(out, rights.Taint)
	}
	return out
}

// askPods asks the running kubelet for its pods.
func (d *Evictor) askPods(ctx context.Context) ([]byte, error) {
	s := d.kubelet.Load()
	if s == nil || !kubeletapi.Runs(s) {
		return nil, errors.New("it does not run")
	}
	return kubeletapi.Client{TokenFile: d.cfg.CRIO.KubeletTokenFile}.Pods(ctx, *s)
}
