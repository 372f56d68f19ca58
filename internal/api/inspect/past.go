package inspect

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/episode/objects"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// evictedEvery is how often the API server is asked for evicted pods at most: their objects may be
// deleted soon. evictedRetry is the pause after an error.
const evictedEvery, evictedRetry = 2 * time.Second, 10 * time.Second

// evictedPods has the pods that the kubelet has evicted for disk space or inodes, as far as the API
// server still has them.
type evictedPods struct {
	mu   sync.Mutex
	next time.Time // guarded by mu
	list []episode.Eviction
	// noted are the UIDs in list that fresh has returned; guarded by mu.
	noted map[string]bool
	// last are the times of the last evictions, also of pods that are gone; guarded by mu.
	last map[episode.Rule]time.Time
}

// lastTimes says when the kubelet last evicted a pod for each rule.
func (p *evictedPods) lastTimes() map[episode.Rule]time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.last)
}

// fresh returns the evictions that it has not returned before.
func (p *evictedPods) fresh() (out []explain.Event) {
	p.mu.Lock()
	defer p.mu.Unlock()
	noted := map[string]bool{}
	for _, e := range p.list {
		if noted[e.UID] = true; !p.noted[e.UID] {
			out = append(out, evictedEvent(e))
		}
	}
	p.noted = noted
	return out
}

func evictedEvent(e episode.Eviction) explain.Event {
	return view.KubeletEviction(e.At, e.Pod, e.UID, e.Message)
}

// ask asks the API server.
func (p *evictedPods) ask(ctx context.Context, connect func() (objects.Reader, error)) ([]episode.Eviction, error) {
	r, err := connect()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, objectsWithin)
	defer cancel()
	found, err := r.Pods(ctx)
	list := slices.DeleteFunc(found.Evictions, func(e episode.Eviction) bool {
		return e.By != view.ByKubelet || e.Rejected || !e.Rule.OfDisk() && !e.Rule.OfLimit()
	})
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next = time.Now().Add(evictedEvery); err != nil {
		p.next = time.Now().Add(evictedRetry)
		return nil, fmt.Errorf("ask the API server which pods the kubelet has evicted: %w", err)
	}
	if p.list = list; p.last == nil {
		p.last = map[episode.Rule]time.Time{}
	}
	for _, e := range list {
		if e.At.After(p.last[e.Rule]) {
			p.last[e.Rule] = e.At
		}
	}
	return list, nil
}

// due says whether to ask: a watched pod was evicted, and the time and message of that are missing.
func (p *evictedPods) due(pods kube.View) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().After(p.next) && slices.ContainsFunc(pods.All(), func(k kube.Known) bool {
		return (k.Pod.Evicted || k.Pod.OverLimit) && !slices.ContainsFunc(p.list, func(e episode.Eviction) bool { return e.UID == k.Pod.APIUID })
	})
}

// past answers what happened on the node apart from cleave's decisions: evictions by the kubelet,
// and the last starts of cleave, the kubelet and containerd.
func (in *Inspector) past(ctx context.Context) view.Past {
	p := in.evictedEvents(ctx)
	p.Events = append(p.Events, in.starts(unixsock.Listener(ctx, in.cfg.Runtime.Endpoint.Path()))...)
	return p
}

// evictedEvents are the kubelet's evictions that the API server has.
func (in *Inspector) evictedEvents(ctx context.Context) (p view.Past) {
	evicted, err := in.evicted.ask(ctx, in.objects)
	if err != nil {
		p.Problem = "evictions by the kubelet are not known: " + err.Error()
	}
	for _, e := range evicted {
		p.Events = append(p.Events, evictedEvent(e))
	}
	return p
}

// starts are the starts of cleave, the kubelet and the runtime, whose process is given.
func (in *Inspector) starts(runtime int) (out []explain.Event) {
	started := func(at time.Time, what string, pid int) {
		if !at.IsZero() {
			out = append(out, explain.Event{At: at, What: "started", Text: fmt.Sprintf("%s (process %d)", what, pid)})
		}
	}
	started(in.startedAt, "cleave", os.Getpid())
	if s := in.node.Settings(); s != nil {
		started(startOf(s.PID), "the kubelet", s.PID)
	}
	started(startOf(runtime), "the container runtime", runtime)
	return out
}

// startOf is when a process started; zero if that is not known.
func startOf(pid int) time.Time {
	at, _ := kubelet.Reader{}.StartedAt(pid) //nolint:errcheck // then it is zero
	return at
}
