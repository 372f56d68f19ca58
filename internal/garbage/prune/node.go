package prune

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/garbage/reclaimer"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// podsPatience is how long a pruner waits for the node's pods, recordWithin for the running cleave to note a prune.
const podsPatience, recordWithin = 300 * time.Millisecond, 3 * time.Second

// New returns the pruner of a node. measure returns once the node state has the usage of containers. Without
// registries its plans are only estimates.
func New(cfg config.Config, n node.Live, conn *grpc.ClientConn, store *snapshot.Cache, registries reclaim.Registries, measure func(context.Context)) Pruner {
	r := reclaimer.New(cfg, n, conn, store, nil)
	r.Registries, r.Demand = registries, &Demand{Node: n, Patience: podsPatience}
	r.StoreOf = func(namespace string) *snapshot.Store { return snapshot.NewStore(conn, namespace) }
	r.HostScopes = func() ([]hostfiles.Scope, error) { return hostScopes(cfg, n) }
	r.UsageOf = func(ctx context.Context, id string) (out []inventory.Figure) {
		measure(ctx)
		for _, u := range n.State().UsageOf(id) {
			out = append(out, inventory.Figure{Filesystem: u.Device, Bytes: int64(u.Bytes), Inodes: int64(u.Inodes)})
		}
		return out
	}
	return Pruner{
		Reclaimer: r,
		Places:    func() []fsstats.Place { return prunedPlaces(n.State()) },
		Record: func(ctx context.Context, p *Plan) {
			p.Log("/dev/log")
			ctx, cancel := context.WithTimeout(ctx, recordWithin)
			defer cancel()
			_ = api.Send(ctx, cfg.Control.Endpoint.Path(), http.MethodPost, api.PrunedPath, p.Event(time.Now()), nil) //nolint:errcheck // there may be no cleave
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
	own, err := fsstats.OwnMounts()
	if err != nil {
		return nil, err
	}
	s := n.State()
	protected, _ := s.Protected() //nolint:errcheck // the usual files have names that neither the kubelet nor containerd gives
	protected = append(protected, reclaimer.Protected(cfg, own, s.Host.Mounts)...)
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
