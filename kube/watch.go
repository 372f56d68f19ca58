package kube

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
)

// SourceAPIServer is the name of [Watch] as a source.
const SourceAPIServer = "API server"

// Watch has this node's pods from the API server: client-go's reflector, which lists, watches, and
// starts again after a lost connection, a 410 or an expired token, with our own store that keeps
// only a [Pod] of each pod.
type Watch struct {
	client *Client
	outage outage

	mu sync.Mutex
	// guarded by mu
	pods  map[string]*Pod // by namespace/name: the API server has one of each name
	odd   map[string]string
	alive time.Time // when the server last sent anything
	list  string    // why there is no list
	watch string    // why there is no watch
	whole bool      // a list was received
}

var _ Source = (*Watch)(nil)

// NewWatch prepares a Watch; Run fills it.
func NewWatch(c *Client) *Watch {
	return &Watch{client: c, pods: map[string]*Pod{}, odd: map[string]string{}}
}

// Run watches until ctx ends.
func (w *Watch) Run(ctx context.Context) error {
	quiet := logr.Discard() // errors are in the snapshot
	ctx = klog.NewContext(ctx, quiet)
	r := cache.NewReflectorWithOptions(&cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (apiruntime.Object, error) {
			w.outage.wait(ctx)
			list, err := w.client.listPods(ctx, o)
			w.heard(&w.list, err)
			return list, err
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			w.outage.wait(ctx)
			events, err := w.client.watchPods(ctx, o)
			w.heard(&w.watch, err)
			if err != nil {
				return nil, err
			}
			return w.listen(events), nil
		},
	}, &wirePod{}, (*watchStore)(w), cache.ReflectorOptions{
		Name: "cleave", Logger: &quiet,
		Backoff: &wait.Backoff{Duration: 500 * time.Millisecond, Cap: 30 * time.Second, Steps: 8, Factor: 2, Jitter: 1},
	})
	r.RunWithContext(ctx)
	return context.Cause(ctx)
}

// heard records that the server answered one of the two kinds of requests, or why it did not.
func (w *Watch) heard(question *string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case err == nil:
		w.alive, *question = time.Now(), ""
		w.outage.note(nil)
	case apierrors.IsResourceExpired(err) || apierrors.IsGone(err) || apierrors.IsInvalid(err):
		// The reflector will list again. A server that does not support watch-lists reports them as
		// invalid.
	default:
		*question = fmt.Sprintf("get this node's pods from the API server: %v", err)
		w.outage.note(err)
	}
}

// listen forwards events and records their arrival. A bookmark comes about once a minute.
func (w *Watch) listen(in watch.Interface) watch.Interface {
	return watch.Filter(in, func(e watch.Event) (watch.Event, bool) {
		if e.Type == watch.Error {
			w.heard(&w.watch, apierrors.FromObject(e.Object))
		} else {
			w.heard(&w.watch, nil)
		}
		return e, true
	})
}

// Pods implements [Source].
func (w *Watch) Pods() Snapshot {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := Snapshot{Source: SourceAPIServer, Problem: cmp.Or(w.list, w.watch)}
	if !w.whole {
		return s
	}
	s.AsOf = w.alive
	s.Pods = slices.AppendSeq(make([]*Pod, 0, len(w.pods)), maps.Values(w.pods))
	if s.Problem == "" && len(w.odd) > 0 {
		s.Problem = "left out: " + problems(slices.Collect(maps.Values(w.odd)))
	}
	return s
}

// watchStore is Watch as the reflector's store.
type watchStore Watch

var _ cache.ReflectorStore = (*watchStore)(nil)

// Add implements [cache.ReflectorStore].
func (s *watchStore) Add(obj any) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.putLocked(obj)
}

// Update implements [cache.ReflectorStore].
func (s *watchStore) Update(obj any) error { return s.Add(obj) }

// Delete implements [cache.ReflectorStore].
func (s *watchStore) Delete(obj any) error {
	w, ok := obj.(*wirePod)
	if !ok {
		return fmt.Errorf("a %T is not a pod", obj)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.pods, w.key())
	delete(s.odd, w.key())
	return nil
}

// Replace implements [cache.ReflectorStore].
func (s *watchStore) Replace(list []any, _ string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.pods)
	clear(s.odd)
	for _, obj := range list {
		if err := s.putLocked(obj); err != nil {
			return err
		}
	}
	s.whole, s.list = true, "" // a watch can bring the list, too: no list request follows one that failed
	return nil
}

// Resync implements [cache.ReflectorStore].
func (s *watchStore) Resync() error { return nil }

func (p *wirePod) key() string { return p.Metadata.Namespace + "/" + p.Metadata.Name }

func (s *watchStore) putLocked(obj any) error {
	w, ok := obj.(*wirePod)
	if !ok {
		return fmt.Errorf("a %T is not a pod", obj)
	}
	key := w.key()
	delete(s.pods, key)
	delete(s.odd, key)
	switch p, err := w.pod(SourceAPIServer); {
	case err != nil:
		s.odd[key] = err.Error()
	case w.Spec.NodeName != s.client.node:
		// A server that does not support the selector would return all nodes' pods.
		s.odd[key] = fmt.Sprintf("pod %s is on node %q", p, w.Spec.NodeName)
	default:
		s.pods[key] = p
	}
	return nil
}
