package evict

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.uber.org/zap"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/evict"
	"github.com/cleave-cri/cleave/reclaim"
)

// ErrKubeletDown says why no pod is evicted through the API server while no kubelet runs.
var ErrKubeletDown = errors.New("the kubelet does not run, and only it ends pods")

// Kubernetes is the node's kubelet and its pods; [cluster.Kubernetes] implements it.
type Kubernetes interface {
	// RunningKubelet is nil while no kubelet runs, Client while no API server is known.
	RunningKubelet() *kubelet.Settings
	Client() *kube.Client
	Pods() kube.View
}

// Messenger tells the cluster, and so the owners of pods, what is done to them.
type Messenger interface {
	// Evicting returns the reason of an eviction for the pod's owner, and sends nothing. It takes a fraction
	// of a second at most; the others must not block.
	Evicting(ctx context.Context, e engine.Eviction) (reason string)
	// Evicted is called as [evict.Options.Evicted] is. Refused says that the cluster does not allow the eviction.
	Evicted(pod *kube.Pod, e engine.Eviction, reason string)
	Refused(e engine.Eviction, why error)
	// TurnedAway says that a new pod was evicted before it has started.
	TurnedAway(pod *kube.Pod, reason string)
}

// PodEvictor evicts pods, through the API server or through the runtime alone.
type PodEvictor struct {
	// standalone says that pods are ended through the runtime alone.
	standalone bool
	node       node.Live
	kubernetes Kubernetes
	runtime    *podRuntime
	messenger  Messenger
	diverter   diverter
	// Logs keeps the ends of their logs.
	Logs *KeptLogs
	log  *zap.Logger
}

// NewPodEvictor returns an evictor that stops and removes containers with c.
func NewPodEvictor(cfg config.Config, n node.Live, c *reclaim.Containers, m Messenger, pressure Pressure, log *zap.Logger) *PodEvictor {
	return &PodEvictor{
		standalone: cfg.Reclaim.EvictBy == config.EvictStandalone, node: n, kubernetes: n, messenger: m, log: log,
		diverter: diverter{pressure: pressure, slipped: make(chan *kube.Pod, 1), expected: map[string]replacement{}},
		runtime:  &podRuntime{containers: c, killed: map[string]time.Time{}},
		Logs:     &KeptLogs{on: cfg.Reclaim.KeepLogs, stateDir: cfg.StateDir, logDir: n.LogDir, log: log},
	}
}

// Evict implements [Evictor].
func (p *PodEvictor) Evict(ctx context.Context, e engine.Eviction, hard bool) (gainedBytes *int64, _ error) {
	if p.standalone {
		p.Logs.keep(ctx, e)
		note := p.messenger.Evicting(ctx, e)
		err := Standalone{p.runtime.containers.Runtime}.Evict(ctx, e)
		if err == nil {
			p.messenger.Evicted(&kube.Pod{UID: e.UID, Namespace: e.Namespace, Name: e.Name}, e, note)
		}
		return nil, err
	}
	client, s := p.kubernetes.Client(), p.kubernetes.RunningKubelet()
	if client == nil {
		return nil, errors.New("evict a pod: no API server configured")
	}
	if s == nil {
		// The API server would mark one pod after the other as deleted, and none would end.
		return nil, fmt.Errorf("evict %s/%s: %w", e.Namespace, e.Name, ErrKubeletDown)
	}
	known, ok := p.kubernetes.Pods().Pod(e.UID, e.Namespace, e.Name)
	if !ok {
		// It was ranked a moment ago.
		return nil, fmt.Errorf("evict %s/%s: %w: the API server knows no pod with UID %s any more", e.Namespace, e.Name, control.ErrGone, e.UID)
	}
	// A pod that its budget keeps running gets no replacement, and its logs would displace those of evicted pods.
	diverts := e.Divert && !known.Pod.ToleratesDiskPressure
	overridesBudget := hard && !e.LeavesData()
	willGo := func() bool {
		return overridesBudget || client.MayEvictPod(ctx, e.Namespace, e.Name, known.Pod.APIUID, 1) == nil
	}
	if (p.Logs.on || diverts) && willGo() {
		if diverts {
			defer p.diverter.divert(ctx, e, known.Pod, p.kubernetes.Pods())()
		}
		p.Logs.keep(ctx, e)
	}
	evictor := evict.New(client, evict.Options{
		Bytes: p.bytesBack(e), Runtime: p.runtime, NoDirectDeletion: e.LeavesData(), Evicted: func(note string) { p.messenger.Evicted(known.Pod, e, note) },
	})
	grace := int32(min(int64(s.EvictionMaxPodGraceSeconds.Value), max(0, e.GraceSeconds)))
	outcome, err := evictor.Evict(ctx, evict.Order{Pod: *known.Pod, Hard: hard, MaxGraceSeconds: grace, Message: p.messenger.Evicting(ctx, e)})
	if errors.Is(err, evict.ErrBudget) || errors.Is(err, evict.ErrGrace) {
		p.messenger.Refused(e, err)
	}
	if errors.Is(err, evict.ErrBudget) {
		err = fmt.Errorf("%w: %w", control.ErrBudget, err)
	}
	return p.ended(e, outcome, err)
}

// ended logs a successful eviction, and returns its results for the controller.
func (p *PodEvictor) ended(e engine.Eviction, outcome evict.Outcome, err error) (gainedBytes *int64, _ error) {
	if err == nil {
		p.log.Info("pod evicted", zap.String("pod", e.Namespace+"/"+e.Name), zap.Any("outcome", outcome))
	}
	if errors.Is(err, evict.ErrNotThis) {
		err = fmt.Errorf("%w: %w", control.ErrGone, err)
	}
	if r := outcome.Released; r != nil && r.Measured {
		gainedBytes = new(clamp.Int64(r.Bytes))
	}
	return gainedBytes, err
}

// awaitCluster is how long an eviction from before the start waits for the API server to be known.
const awaitCluster = time.Minute

// Await implements [Evictor].
func (p *PodEvictor) Await(ctx context.Context, e engine.Eviction, hard bool) (gainedBytes *int64, _ error) {
	if p.standalone {
		return nil, control.ErrNotEvicted // only cleave ends such a pod, and it decides that anew
	}
	limit := time.Now().Add(awaitCluster)
	client := p.kubernetes.Client()
	for ; client == nil; client = p.kubernetes.Client() {
		if time.Now().After(limit) || !wait.For(ctx, bytesEvery, nil) {
			return nil, fmt.Errorf("wait for %s/%s: no API server configured", e.Namespace, e.Name)
		}
	}
	order := evict.Order{Pod: kube.Pod{UID: e.UID, APIUID: e.UID, Namespace: e.Namespace, Name: e.Name, GraceSeconds: &e.GraceSeconds}, Hard: hard, MaxGraceSeconds: math.MaxInt32}
	outcome, err := evict.New(client, evict.Options{Bytes: p.bytesBack(e), Runtime: p.runtime}).Await(ctx, order)
	if errors.Is(err, evict.ErrNotTold) {
		err = fmt.Errorf("%w: %w", control.ErrNotEvicted, err)
	}
	return p.ended(e, outcome, err)
}

// bytesBack reports what an evicted pod had, at its end, on the filesystem that it is evicted for.
func (p *PodEvictor) bytesBack(e engine.Eviction) evict.Bytes {
	b := &bytesBack{runtime: p.runtime.containers.Runtime, held: func() (uint64, bool) { return p.node.HeldOn(engine.Signal(e.Cause), e.UID) }}
	b.look()
	return b
}

const (
	// bytesWait is how long the removal of an evicted pod's containers may take. The kubelet
	// removes them as soon as it sees that the pod is deleted; a late removal does not make the
	// eviction a failure.
	bytesWait = 10 * time.Second
	// bytesEvery is how often the runtime is polled meanwhile.
	bytesEvery = 250 * time.Millisecond
)

// bytesBack waits until the runtime has no container of a pod any more, and reports what the pod had
// when it ended. The change of the available space would include what others wrote and deleted.
type bytesBack struct {
	runtime runtimeapi.RuntimeServiceClient
	// held is what the pod has on the filesystem, most the most that was seen of that.
	held func() (uint64, bool)
	most evict.Released
}

func (b *bytesBack) look() {
	if bytes, ok := b.held(); ok {
		b.most = evict.Released{Bytes: max(bytes, b.most.Bytes), Measured: true}
	}
}

// Await implements [evict.Bytes]. Containers that remain are no error, but then nothing is measured.
func (b *bytesBack) Await(ctx context.Context, uid string) (evict.Released, error) {
	limit, cancel := context.WithTimeout(ctx, bytesWait)
	defer cancel()
	for {
		b.look()
		list, err := b.runtime.ListContainers(limit, containersOf(uid))
		if err == nil && len(list.GetContainers()) == 0 {
			return b.most, nil
		}
		if !wait.For(limit, bytesEvery, nil) {
			if errors.Is(ctx.Err(), context.Canceled) {
				return evict.Released{}, ctx.Err()
			}
			return evict.Released{}, nil // also when the time for the whole eviction is up: the pod is gone
		}
	}
}
