package agent

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/agent/kubeletapi"
	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/kube"
)

// evictedEvery is how often the API server is asked for evicted pods at most.
const evictedEvery = 10 * time.Second

// evictedBook has the pods that the kubelet has evicted because a disk was short, as far as the API
// server still has them.
type evictedBook struct {
	mu    sync.Mutex
	asked time.Time // guarded by mu
	list  []kube.Evicted
	// noted are the UIDs in list that fresh has returned; guarded by mu.
	noted map[string]bool
}

// fresh returns the evictions that it has not returned before.
func (b *evictedBook) fresh() (out []explain.Event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	noted := map[string]bool{}
	for _, e := range b.list {
		if noted[e.UID] = true; !b.noted[e.UID] {
			out = append(out, evictedEvent(e))
		}
	}
	b.noted = noted
	return out
}

func evictedEvent(e kube.Evicted) explain.Event {
	return view.KubeletEviction(e.At, e.Namespace+"/"+e.Name, e.UID, e.Message)
}

// ask asks the API server with the kubelet's identity.
func (b *evictedBook) ask(ctx context.Context, kubeconfig string, s *kubelet.Settings) ([]kube.Evicted, error) {
	client, err := kubeletapi.Connect(kubeconfig, s)
	if err != nil {
		return nil, err
	}
	list, err := client.Evicted(ctx)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.asked = time.Now()
	if err != nil {
		return nil, fmt.Errorf("ask the API server which pods the kubelet has evicted: %w", err)
	}
	b.list = list
	return list, nil
}

// due says whether to ask: a watched pod was evicted, and the time and message of that are missing.
func (b *evictedBook) due(pods kube.View) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return time.Since(b.asked) >= evictedEvery && slices.ContainsFunc(pods.All(), func(k kube.Known) bool {
		return k.Pod.Evicted && !slices.ContainsFunc(b.list, func(e kube.Evicted) bool { return e.UID == k.Pod.APIUID })
	})
}

// past answers what happened on the node apart from cleave's decisions: evictions by the kubelet,
// and the last starts of cleave, the kubelet and containerd.
func (a *agent) past(ctx context.Context) view.Past {
	var p view.Past
	s := a.kubeletSettings()
	evicted, err := a.evicted.ask(ctx, a.cfg.Reclaim.Kubeconfig, s)
	if err != nil {
		p.Problem = "evictions by the kubelet are not known: " + err.Error()
	}
	for _, e := range evicted {
		p.Events = append(p.Events, evictedEvent(e))
	}
	p.Events = append(p.Events, a.starts(peerOf(ctx, a.cfg.Runtime.Endpoint.Path()))...)
	return p
}

// starts are the starts of cleave, the kubelet and the runtime, whose process is given.
func (a *agent) starts(runtime int) (out []explain.Event) {
	started := func(at time.Time, what string, pid int) {
		if !at.IsZero() {
			out = append(out, explain.Event{At: at, What: "started", Text: fmt.Sprintf("%s (process %d)", what, pid)})
		}
	}
	started(a.startedAt, "cleave", os.Getpid())
	if s := a.kubeletSettings(); s != nil {
		started(startOf(s.PID), "the kubelet", s.PID)
	}
	started(startOf(runtime), "the container runtime", runtime)
	return out
}

// startOf is when a process started (proc_pid_stat(5), proc_stat(5)); zero if that is not known.
func startOf(pid int) time.Time {
	ticks, err := kubelet.Reader{}.Started(pid)
	if err != nil {
		return time.Time{}
	}
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return time.Time{}
	}
	_, rest, _ := bytes.Cut(stat, []byte("\nbtime "))
	line, _, _ := strings.Cut(string(rest), "\n")
	booted, err := strconv.ParseInt(line, 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.Unix(booted, 0).Add(time.Duration(min(ticks, 1<<50)) * 10 * time.Millisecond) //nolint:gosec // bounded
}

// kubeletSettings are those of the node's kubelet, nil while none is known.
func (a *agent) kubeletSettings() *kubelet.Settings {
	if a.evictor != nil {
		return a.evictor.Kubelet()
	}
	return a.kubelet.Load()
}
