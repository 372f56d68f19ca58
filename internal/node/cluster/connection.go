package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"sync/atomic"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// kubeletPodsEvery is how often the kubelet is asked for its pods; the API server usually reports
	// changes sooner.
	kubeletPodsEvery = 30 * time.Second
	// apiSilent is how long the API server may be silent before the kubelet's list counts; it sends
	// something each minute.
	apiSilent = 2 * time.Minute
	// PodsMaxAge is how old the knowledge of pods may be for ranking and evicting them.
	PodsMaxAge = 5 * time.Minute
)

// connection is one connection to Kubernetes: the client, and the sources of pods.
type connection struct {
	client *kube.Client
	watch  *kube.Watch
	static *kube.Manifests
	// kubeletPods polls the kubelet's /pods endpoint; nil without reclaim, which alone needs it.
	kubeletPods *kube.KubeletPods

	as    identity
	began time.Time
	// proved says that its list has had the pods of this node, which ends the comparison.
	proved atomic.Bool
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

func (c *connection) view(api kube.Snapshot) kube.View {
	if c.kubeletPods == nil {
		return kube.Merge(api, c.static.Pods())
	}
	return viewOf(api, c.kubeletPods.Pods(), c.static.Pods(), time.Now())
}

// ofThisNode marks a list that lacks most of the pods that are here: it is another node's, as after the host was renamed. A few
// may be missing, because a pod that was deleted by force runs on for a moment.
func ofThisNode(api kube.Snapshot, node string, running []string) kube.Snapshot {
	missing := map[string]bool{}
	for _, uid := range running {
		missing[uid] = true
	}
	all := len(missing)
	for _, p := range api.Pods {
		delete(missing, p.UID)
	}
	if api.Problem == "" && !api.AsOf.IsZero() && 2*len(missing) > all {
		api.Problem = fmt.Sprintf("its list for node %q lacks %d of the %d pods that are here; if the host was renamed, give it its old name", node, len(missing), all)
	}
	return api
}

// viewOf merges what the sources know of pods. While the API server is reachable, the kubelet's
// list adds only which pods are static, and may still list a deleted pod: a pod evicted a moment
// ago would be evicted again. An old list adds nothing either.
func viewOf(api, kubeletPods, static kube.Snapshot, now time.Time) kube.View {
	heard := !api.AsOf.IsZero() && now.Sub(api.AsOf) < apiSilent
	switch {
	case now.Sub(kubeletPods.AsOf) > PodsMaxAge:
		kubeletPods.Pods = nil
	case heard:
		kubeletPods.Pods = slices.DeleteFunc(slices.Clone(kubeletPods.Pods), func(p *kube.Pod) bool { return !p.Static })
	}
	return kube.Merge(api, kubeletPods, static)
}

// connect starts watching this node's pods, and starts again when the kubelet has another cluster or
// node name, as after a reset and a new join. While the kubelet's files can't be read, the present
// watch continues.
func (k *Kubernetes) connect(ctx context.Context, s *kubelet.Settings, connected func(context.Context, *kube.Client)) error {
	kubeconfig := k.kubeconfig(s)
	content, err := os.ReadFile(kubeconfig)
	if err != nil {
		return fmt.Errorf("read the kubelet's identity at its API server: %w", err)
	}
	name, err := kubeletapi.NodeName(*s)
	if err != nil {
		return err
	}
	c, old := &connection{began: time.Now(), as: identity{kubeconfig: kubeconfig, sum: sha256.Sum256(content), node: name, staticPodPath: s.StaticPodPath.Value}}, k.connection.Load()
	if old != nil && old.as == c.as {
		return nil
	}
	if c.client, err = kubeletapi.APIServer(kubeconfig, *s); err != nil {
		return err
	}
	c.watch, c.static = kube.NewWatch(c.client), kube.NewManifests(c.as.staticPodPath, name, kubeletEvery)
	sources := []func(context.Context) error{c.watch.Run, c.static.Run}
	if k.cfg.Decides() {
		if c.kubeletPods, err = kube.NewKubeletPods(kube.KubeletPodsOptions{Ask: k.askPods, Every: kubeletPodsEvery}); err != nil {
			return err
		}
		sources = append(sources, c.kubeletPods.Run)
	}
	if old != nil {
		k.log.Info("the kubelet's API server or node has changed, watching pods again", zap.String("kubeconfig", kubeconfig), zap.String("node", name))
		k.disconnect() // first: the new connection may set what the old one clears
	}
	ctx, c.end = context.WithCancel(ctx)
	k.connection.Store(c)
	if connected != nil {
		c.running.Go(func() { connected(ctx, c.client) })
	}
	for _, run := range sources {
		c.running.Go(func() {
			if err := run(ctx); err != nil && ctx.Err() == nil {
				k.log.Warn("watching pods ended", zap.Error(err))
			}
		})
	}
	return nil
}

// disconnect ends the watch of pods, if there is one.
func (k *Kubernetes) disconnect() {
	if c := k.connection.Swap(nil); c != nil {
		c.end()
		c.running.Wait()
	}
}

// askPods asks the running kubelet for its pods.
func (k *Kubernetes) askPods(ctx context.Context) ([]byte, error) {
	s := k.Settings()
	if s == nil || !kubeletapi.Runs(s) {
		return nil, errors.New("it does not run")
	}
	return kubeletapi.Client{TokenFile: k.cfg.CRIO.KubeletTokenFile}.Pods(ctx, *s)
}
