package daemon

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/prune"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// secondChance is how long a prune waits for a containerd that has failed to answer once.
const secondChance = 3 * time.Second

// OpenPruner returns the pruner of this machine's node, which works until ctx ends. It runs in the command's own process
// even beside a running cleave, whose unit may not write to the host's folders.
func OpenPruner(ctx context.Context, cfg config.Config, fixedRuntime bool) (prune.Pruner, error) {
	found, err := FindNode(ctx, cfg, fixedRuntime)
	if err != nil {
		return prune.Pruner{}, err
	}
	l, err := startLocal(ctx, found, LookOptions{})
	if err != nil {
		return prune.Pruner{}, err
	}
	l.node.WantPods(ctx, explainWait)
	go func() { // ends with ctx; the second looks need the watch, however long a person reads the plan
		for wait.For(ctx, time.Minute, nil) {
			l.node.WantPods(ctx, 0)
		}
	}()
	l.once.Survey(ctx)
	silent := l.once.Silent()
	if silent != nil { // it may only have been busy
		asking, cancel := context.WithTimeout(ctx, secondChance)
		defer cancel()
		_, silent = runtimeapi.NewRuntimeServiceClient(l.conn).ListContainers(asking, &runtimeapi.ListContainersRequest{})
	}
	return l.pruner(silent), nil
}

// pruner is that of a command. Unless silent is nil, it does not ask containerd.
func (l *local) pruner(silent error) prune.Pruner {
	p := newPruner(l.cfg, l.node, l.conn, l.dry.store, l.once.MeasureOnce)
	if p.Reclaimer.Files.Store = l.once.Files(); silent != nil {
		p.Reclaimer.Files.Down = prune.Down(silent, l.cfg.Runtime.Endpoint.Path())
	}
	return p
}

// newPruner wires a pruner. measure returns once the node state has the usage of containers.
func newPruner(cfg config.Config, n node.Live, conn *grpc.ClientConn, store *snapshot.Cache, measure func(context.Context)) prune.Pruner {
	r, _ := newReclaimer(cfg, n, conn, store, nil)
	r.Demand = &prune.Demand{Node: n, Patience: lookWait}
	r.StoreOf = func(namespace string) *snapshot.Store { return snapshot.NewStore(conn, namespace) }
	r.HostScopes = func() ([]hostfiles.Scope, error) { return hostScopes(cfg, n) }
	r.UsageOf = func(ctx context.Context, id string) (out []inventory.Figure) {
		measure(ctx)
		for _, u := range n.State().UsageOf(id) {
			out = append(out, inventory.Figure{Filesystem: u.Device, Bytes: int64(u.Bytes), Inodes: int64(u.Inodes)})
		}
		return out
	}
	return prune.Pruner{
		Reclaimer: r,
		Places:    func() []fsstats.Place { return prunedPlaces(n.State()) },
		Record: func(ctx context.Context, p *prune.Plan) {
			p.Log("/dev/log")
			ctx, cancel := context.WithTimeout(ctx, explainWait)
			defer cancel()
			_ = api.Send(ctx, cfg.Control.Endpoint.Path(), http.MethodPost, prune.RecordPath, p.Event(time.Now()), nil) //nolint:errcheck // there may be no cleave
		},
	}
}

// prunedPlaces are those of the kubelet and of containerd's store.
func prunedPlaces(s *node.State) []fsstats.Place {
	return slices.DeleteFunc(slices.Clone(s.Layout.Places), func(p fsstats.Place) bool {
		return p.Missing || p.Role.Further() && p.Role != fsstats.Runtime && p.Role != fsstats.Snapshots
	})
}

// hostScopes has a scope for each of their filesystems.
func hostScopes(cfg config.Config, n node.Live) (out []hostfiles.Scope, _ error) {
	own, err := ownMounts()
	if err != nil {
		return nil, err
	}
	s := n.State()
	protected, _ := s.Protected() //nolint:errcheck // the usual files have names that neither the kubelet nor containerd gives
	protected = append(protected, spotsOf(s.Host.Mounts, protectedFolders(cfg, own))...)
	for _, mounted := range s.Host.HostPaths { // log shippers mount the whole folder, or the journal
		if strings.HasPrefix(mounted.Path, "/var/log/") && !fsstats.Within(mounted.Path, "/var/log/journal") {
			protected = append(protected, mounted.Spot)
		}
	}
	for _, p := range prunedPlaces(s) {
		if device := p.Filesystem.Device; !slices.ContainsFunc(out, func(scope hostfiles.Scope) bool { return scope.Device == device }) {
			out = append(out, hostfiles.Scope{Device: device, Mounts: s.Host.Mounts, Protected: protected, FilesystemOf: n.FilesystemOf})
		}
	}
	return out, nil
}

// notePrune adds a prune to the history.
func (in *inspector) notePrune(_ context.Context, e explain.Event) (any, error) {
	in.history.note(e)
	in.unpullable.refresh()
	in.observer.Wanted()
	return nil, nil
}
