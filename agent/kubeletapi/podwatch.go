package kubeletapi

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// watchFor is how long a watch goes on after the last question.
	watchFor = 2 * time.Minute
	// manifestsEvery is how often the folder of static pods is read meanwhile.
	manifestsEvery = 10 * time.Second
	// listEvery is how often a question checks whether the first list has come.
	listEvery = 20 * time.Millisecond
)

// Connect returns a client with the identity of a kubeconfig, or else the kubelet's. s is nil if no
// kubelet is known.
func Connect(kubeconfig string, s *kubelet.Settings) (*kube.Client, error) {
	if s == nil {
		return nil, errors.New("no kubelet was found")
	}
	if kubeconfig = cmp.Or(kubeconfig, s.Kubeconfig.Value); kubeconfig == "" {
		return nil, errors.New("the kubelet has no API server")
	}
	return APIServer(kubeconfig, *s)
}

// PodWatch watches the node's pods only while they are asked for, so that a healthy node without
// reclaim costs the API server nothing.
type PodWatch struct {
	kubeconfig string
	settings   func() *kubelet.Settings
	asked      chan struct{}
	// view is nil while nothing is watched.
	view atomic.Pointer[func() kube.View]
}

// NewPodWatch returns a watch that does nothing before Run. It connects as [Connect] does.
func NewPodWatch(kubeconfig string, settings func() *kubelet.Settings) *PodWatch {
	return &PodWatch{kubeconfig: kubeconfig, settings: settings, asked: make(chan struct{}, 1)}
}

// Known are the pods if they are being watched. It starts no watch.
func (w *PodWatch) Known() kube.View {
	if view := w.view.Load(); view != nil {
		return (*view)()
	}
	return kube.View{}
}

// Want starts or prolongs the watch, and waits at most patience for its first list or error.
func (w *PodWatch) Want(ctx context.Context, patience time.Duration) {
	select {
	case w.asked <- struct{}{}:
	default:
	}
	for end := time.Now().Add(patience); time.Now().Before(end); {
		if len(w.Known().Sources) > 0 || !wait.For(ctx, listEvery, nil) {
			return
		}
	}
}

// Run watches on demand until ctx ends.
func (w *PodWatch) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.asked:
			w.watch(ctx)
		}
	}
}

// watch ends when the questions do, and with a new kubelet, which may have another cluster.
func (w *PodWatch) watch(ctx context.Context) {
	s := w.settings()
	client, err := Connect(w.kubeconfig, s)
	if err != nil {
		w.view.Store(new(func() kube.View { return kube.Merge(kube.Snapshot{Source: kube.SourceAPIServer, Problem: err.Error()}) }))
		return
	}
	var parts sync.WaitGroup
	defer parts.Wait()
	ctx, end := context.WithCancel(ctx)
	defer end()
	api, static := kube.NewWatch(client), kube.NewManifests(s.StaticPodPath.Value, client.Node(), manifestsEvery)
	for _, run := range []func(context.Context) error{api.Run, static.Run} {
		parts.Go(func() { _ = run(ctx) }) //nolint:errcheck // it ends with ctx; the view has its problems
	}
	w.view.Store(new(func() kube.View {
		if pods := api.Pods(); !pods.AsOf.IsZero() || pods.Problem != "" {
			return kube.Merge(pods, static.Pods())
		}
		return kube.View{}
	}))
	defer w.view.Store(nil)
	for w.settings().PID == s.PID {
		select {
		case <-w.asked:
		case <-ctx.Done():
			return
		case <-time.After(watchFor):
			return
		}
	}
	w.Want(ctx, 0) // the last question is still open
}
