package kube

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// SourceKubelet is the name of [KubeletPods] as a source.
const SourceKubelet = "kubelet"

// kubeletLongestRest is the longest pause between two requests while there is no answer: each may
// make the kubelet ask the API server for our permission.
const kubeletLongestRest = 5 * time.Minute

// KubeletPodsOptions are the options of [KubeletPods].
type KubeletPodsOptions struct {
	// Ask returns the kubelet's /pods, unchanged. It has to make sure that it is the kubelet that
	// answers: any other process could decide which pods are evicted. Required.
	Ask func(context.Context) ([]byte, error)
	// Every is the pause between two requests; it doubles with each failure. Required.
	Every time.Duration
}

// KubeletPods has the pods of the kubelet itself, including those that the API server could not
// report, and static ones with their UIDs. A kubelet that has just started may not have all of them
// yet.
type KubeletPods struct {
	o KubeletPodsOptions

	mu   sync.Mutex
	last Snapshot // guarded by mu
}

var _ Source = (*KubeletPods)(nil)

// NewKubeletPods prepares a KubeletPods; Run fills it.
func NewKubeletPods(o KubeletPodsOptions) (*KubeletPods, error) {
	if o.Ask == nil || o.Every <= 0 {
		return nil, errors.New("get the kubelet's pods: Ask and Every must be set")
	}
	return &KubeletPods{o: o, last: Snapshot{Source: SourceKubelet}}, nil
}

// Run polls until ctx ends.
func (k *KubeletPods) Run(ctx context.Context) error {
	pause := k.o.Every
	for {
		if pause = min(2*pause, max(kubeletLongestRest, k.o.Every)); k.ask(ctx) {
			pause = k.o.Every
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// ask requests the pods once and says whether there was an answer.
func (k *KubeletPods) ask(ctx context.Context) bool {
	began := time.Now()
	pods, odd, err := k.fetch(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.last.Problem = ""
	switch {
	case err != nil:
		k.last.Problem = fmt.Sprintf("get the kubelet's pods: %v", err)
		return false
	case len(odd) > 0:
		k.last.Problem = "left out: " + problems(odd)
	}
	k.last.Pods, k.last.AsOf = pods, began
	return true
}

func (k *KubeletPods) fetch(ctx context.Context) (pods []*Pod, odd []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*callLimit)
	defer cancel()
	data, err := k.o.Ask(ctx)
	if err != nil {
		return nil, nil, err
	}
	wire, err := readPods(data)
	if err != nil {
		return nil, nil, fmt.Errorf("read its answer: %w", err)
	}
	pods = make([]*Pod, 0, len(wire))
	for i := range wire {
		p, err := wire[i].pod(SourceKubelet)
		if err != nil {
			odd = append(odd, err.Error())
			continue
		}
		pods = append(pods, p)
	}
	return pods, odd, nil
}

// Pods implements [Source].
func (k *KubeletPods) Pods() Snapshot {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.last
}
