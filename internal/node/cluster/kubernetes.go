// Package cluster follows the node's kubelet and its pods: it finds the kubelet's settings, connects to the API server with
// the kubelet's identity, and says which pods are gone.
package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// kubeletEvery is how often the kubelet and its settings are looked up, and the folder of static
	// pods is read.
	kubeletEvery = 10 * time.Second
	// kubeletEarly is how often that is while none is found in the first minute: at boot the kubelet
	// starts after cleave.
	kubeletEarly = time.Second
	// lookupWait is how long a caller waits for the lookup of a restarted kubelet.
	lookupWait = 500 * time.Millisecond
	// watchFor is how long pods that are watched on demand are still watched after the last request.
	watchFor = 2 * time.Minute
	// programWait is how long after connecting the first list may take if a program provides the credentials.
	programWait = 4 * time.Second
	// listEvery is how often a request checks whether the first list of pods has come.
	listEvery = 20 * time.Millisecond
)

// Kubernetes follows the node's kubelet and its pods. With reclaim the pods are always watched.
// Otherwise they are watched on demand, so that a healthy node costs the API server nothing. Its
// methods may be called from several goroutines.
type Kubernetes struct {
	cfg config.Config
	// sockets are cleave's, of which the kubelet should use one.
	sockets []string
	log     *zap.Logger

	settings atomic.Pointer[kubelet.Settings]
	// found is closed once a kubelet is known, and connecting to its API server was tried.
	found chan struct{}
	// nextLookup is closed when the next lookup of the kubelet has ended.
	nextLookup atomic.Pointer[chan struct{}]
	// connection is nil while no pods are watched; failure says why, if that is not by choice.
	connection atomic.Pointer[connection]
	failure    atomic.Pointer[error]
	// running is set by [Kubernetes.CheckAgainst].
	running atomic.Pointer[func() []string]
	// wantedAt is the time of the last request for pods; wanted wakes Run for the first, and for a lookup.
	wantedAt atomic.Pointer[time.Time]
	wanted   chan struct{}
}

// New returns a Kubernetes that knows nothing until it is run.
func New(cfg config.Config, sockets []string, log *zap.Logger) *Kubernetes {
	k := &Kubernetes{cfg: cfg, sockets: sockets, log: log, found: make(chan struct{}), wanted: make(chan struct{}, 1)}
	k.nextLookup.Store(new(make(chan struct{})))
	return k
}

// SetSettings sets those of a kubelet that the caller has already found. It is called before Run.
func (k *Kubernetes) SetSettings(s *kubelet.Settings) { k.settings.Store(s) }

// Settings are the kubelet's; nil while none is known.
func (k *Kubernetes) Settings() *kubelet.Settings {
	if k == nil {
		return nil
	}
	return k.settings.Load()
}

// RunningKubelet returns the settings of the kubelet that runs now; nil if none is known to. If the known one has ended, it
// has its successor looked up, and waits briefly for that.
func (k *Kubernetes) RunningKubelet() *kubelet.Settings {
	if s := k.Settings(); s == nil || kubeletapi.Runs(s) {
		return s
	}
	done := *k.nextLookup.Load()
	wait.Wake(k.wanted)
	select {
	case <-done:
	case <-time.After(lookupWait):
	}
	if s := k.Settings(); kubeletapi.Runs(s) {
		return s
	}
	return nil
}

// Found is closed once a kubelet is known.
func (k *Kubernetes) Found() <-chan struct{} { return k.found }

// Proxied says whether a running kubelet has these settings, and all its calls pass through cleave.
func (k *Kubernetes) Proxied(s kubelet.Settings) bool { return kubelet.Reader{}.Uses(s, k.sockets) }

// Standalone says that the kubelet is known to have no API server.
func (k *Kubernetes) Standalone() bool {
	s := k.Settings()
	return s != nil && k.kubeconfig(s) == ""
}

func (k *Kubernetes) kubeconfig(s *kubelet.Settings) string {
	return cmp.Or(k.cfg.Reclaim.Kubeconfig, s.Kubeconfig.Value)
}

// Client is the connection to the API server; nil while no pods are watched.
func (k *Kubernetes) Client() *kube.Client {
	if c := k.connection.Load(); c != nil {
		return c.client
	}
	return nil
}

// Pods are the node's pods now, as far as they are being watched. It starts no watch.
func (k *Kubernetes) Pods() kube.View {
	if k == nil {
		return kube.View{}
	}
	if c := k.connection.Load(); c != nil {
		return k.view(c)
	}
	if err := k.failure.Load(); err != nil {
		return kube.Merge(kube.Snapshot{Source: kube.SourceAPIServer, Problem: (*err).Error()})
	}
	return kube.View{}
}

// CheckAgainst has the list of the API server compared with the UIDs of its pods that are on the node.
func (k *Kubernetes) CheckAgainst(running func() []string) {
	if k != nil {
		k.running.Store(&running)
	}
}

func (k *Kubernetes) view(c *connection) kube.View {
	api := c.watch.Pods()
	if running := k.running.Load(); running != nil && !c.proved.Load() && !api.AsOf.IsZero() {
		here := (*running)()
		if api = ofThisNode(api, c.as.node, here); api.Problem == "" && len(here) > 0 {
			c.proved.Store(true)
		}
	}
	return c.view(api)
}

// Fates say which pods are gone, for the deletion of their remains.
func (k *Kubernetes) Fates(context.Context) (garbage.Pods, error) {
	c := k.connection.Load()
	if c == nil {
		return fatesOf(kube.View{}, false), nil
	}
	view := k.view(c)
	return fatesOf(view, allKnown(view, c.static.Pods().Static, time.Now(), PodsMaxAge)), nil
}

// WantPods starts or prolongs the watch of pods, and waits at most patience for its first list or
// error. A caller that waits at all also waits for a credential program.
func (k *Kubernetes) WantPods(ctx context.Context, patience time.Duration) {
	if last := k.wantedAt.Swap(new(time.Now())); last == nil || time.Since(*last) >= watchFor {
		wait.Wake(k.wanted)
	}
	for end := time.Now().Add(patience); (time.Now().Before(end) || patience > 0 && k.awaitsProgram()) && !k.answered() && wait.For(ctx, listEvery, nil); {
	}
}

func (k *Kubernetes) awaitsProgram() bool {
	c := k.connection.Load()
	return c != nil && c.client.RunsProgram() && time.Since(c.began) < programWait
}

func (k *Kubernetes) answered() bool {
	c := k.connection.Load()
	if c == nil {
		return k.failure.Load() != nil
	}
	pods := c.watch.Pods()
	return !pods.AsOf.IsZero() || pods.Problem != ""
}

// Run follows the kubelet until ctx ends. connected, unless nil, is run for each connection to an API
// server, with a context that ends with it; the next one begins when it has returned.
func (k *Kubernetes) Run(ctx context.Context, connected func(context.Context, *kube.Client)) {
	defer k.disconnect()
	logged, early, found := "", time.Now().Add(time.Minute), sync.OnceFunc(func() { close(k.found) })
	for {
		err := errors.Join(k.find(ctx), k.watch(ctx, connected))
		if problem := fmt.Sprint(err); problem != logged {
			if logged = problem; err != nil && ctx.Err() == nil && k.cfg.Decides() {
				k.log.Warn("eviction prerequisites missing", zap.String("problem", problem))
			}
		}
		rest := kubeletEvery
		if k.Settings() != nil {
			found()
		} else if time.Now().Before(early) {
			rest = kubeletEarly
		}
		if !wait.For(ctx, wait.Beat(rest), k.wanted) {
			return
		}
	}
}

// find reads the kubelet's settings if it is a new process. A kubelet that uses the runtime
// directly counts while none uses cleave's sockets; one that uses another runtime has other pods
// and disks, and does not matter here.
func (k *Kubernetes) find(ctx context.Context) error {
	defer close(*k.nextLookup.Swap(new(make(chan struct{}))))
	old := k.Settings()
	alive := old != nil && kubeletapi.Runs(old)
	if alive && k.Proxied(*old) {
		return nil
	}
	reader := kubeletapi.Client{TokenFile: k.cfg.CRIO.KubeletTokenFile}.Reader(ctx)
	s, err := reader.Find(ctx, kubelet.Choice{Endpoints: k.sockets, Behind: k.cfg.Runtime.Endpoint.Path()})
	if (errors.Is(err, kubelet.ErrNotRunning) || errors.Is(err, kubelet.ErrOther)) && old != nil || err != nil && alive {
		return nil // it is restarting, or there are several candidates: keep the old settings
	}
	if err != nil {
		return fmt.Errorf("find the kubelet: %w", err)
	}
	k.settings.Store(&s)
	return nil
}

// watch starts, keeps or ends the watch of pods. A missing API server is no error: the pods' requests
// are unknown then, and none is evicted.
func (k *Kubernetes) watch(ctx context.Context, connected func(context.Context, *kube.Client)) (err error) {
	var failure error
	switch s, last := k.Settings(), k.wantedAt.Load(); {
	case !k.cfg.Decides() && (last == nil || time.Since(*last) >= watchFor):
		k.disconnect()
	case s == nil:
		failure = errors.New("no kubelet was found")
	case k.kubeconfig(s) == "":
		failure = errors.New("the kubelet has no API server")
		k.disconnect()
	default:
		err = k.connect(ctx, s, connected)
		failure = err
	}
	if failure == nil {
		k.failure.Store(nil)
	} else {
		k.failure.Store(&failure)
	}
	return err
}
