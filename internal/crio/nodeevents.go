package crio

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/kube/report"
)

// eventsEvery is how often the API server is looked up while events wait for it.
const eventsEvery = 10 * time.Second

// nodeEvents reports to the cluster, as events on this node, why the kubelet has a wrong view of
// its disks. It uses the kubelet's identity.
type nodeEvents struct {
	// kubelet finds the kubelet's settings, connect creates a client of the API server from them.
	kubelet func(context.Context) (kubelet.Settings, error)
	connect func(kubelet.Settings) (events, error)
	log     *zap.Logger
	woken   chan struct{}

	mu      sync.Mutex
	waiting []string // guarded by mu; not reported yet
}

// events writes events to the cluster; report.Events does.
type events interface {
	Tell(report.Event)
	Run(ctx context.Context) error
}

func newNodeEvents(listen string, log *zap.Logger) *nodeEvents {
	return &nodeEvents{
		kubelet: func(ctx context.Context) (kubelet.Settings, error) {
			return kubelet.Reader{}.Find(ctx, kubelet.Choice{Endpoints: []string{listen, Endpoint}})
		},
		connect: func(s kubelet.Settings) (events, error) {
			if s.Kubeconfig.Value == "" {
				return nil, fmt.Errorf("the kubelet (pid %d) has no --kubeconfig", s.PID)
			}
			client, err := kubeletapi.APIServer(s.Kubeconfig.Value, s)
			if err != nil {
				return nil, err
			}
			return report.NewEvents(client, client.Node()), nil
		},
		log: log, woken: make(chan struct{}, 1),
	}
}

// set sets the present problems of the kubelet's view of its disks. It does not block.
func (n *nodeEvents) set(problems []string) {
	n.mu.Lock()
	n.waiting = problems // a problem that is over is not reported late
	n.mu.Unlock()
	wait.Wake(n.woken)
}

func (n *nodeEvents) take() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	list := n.waiting
	n.waiting = nil
	return list
}

func (n *nodeEvents) empty() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.waiting) == 0
}

// run writes events until ctx ends. The API server is looked up only when there are any.
func (n *nodeEvents) run(ctx context.Context) {
	tick := time.NewTicker(eventsEvery)
	defer tick.Stop()
	var running sync.WaitGroup
	defer running.Wait()
	var teller events
	said := ""
	for {
		if !n.empty() && teller == nil {
			var err error
			if teller, err = n.find(ctx); err != nil && err.Error() != said && ctx.Err() == nil {
				said = err.Error()
				n.log.Info("no events: the API server is unknown; see status and metrics for the problems of the kubelet's view of the disks", zap.Error(err))
			}
			if teller != nil {
				running.Go(func() { _ = teller.Run(ctx) }) //nolint:errcheck // it ends with ctx, and counts its own failures
			}
		}
		if teller != nil {
			for _, problem := range n.take() {
				teller.Tell(report.Event{Reason: report.DisksUnseen, Warning: true, Note: problem})
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-n.woken:
		case <-tick.C:
		}
	}
}

func (n *nodeEvents) find(ctx context.Context) (events, error) {
	s, err := n.kubelet(ctx)
	if err != nil {
		return nil, err
	}
	return n.connect(s)
}
