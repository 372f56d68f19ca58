package inspect

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/internal/garbage/reclaimer"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/reclaim"
)

// secondChance is how long a prune waits for a containerd that has failed to answer once.
const secondChance = 3 * time.Second

// pruneWait is how long a prune waits for the API server and for registries, and adviceWait how long a verdict waits for
// the latter. An answer of a registry counts for answersLast.
const pruneWait, adviceWait, answersLast = 12 * time.Second, 3 * time.Second, time.Minute

// OpenPruner returns the pruner of this machine's node, which works until ctx ends. It runs in the command's own process
// even beside a running cleave, whose unit may not write to the host's folders.
func OpenPruner(ctx context.Context, cfg config.Config, fixedRuntime bool) (prune.Pruner, error) {
	found, err := FindNode(ctx, cfg, fixedRuntime)
	if err != nil {
		return prune.Pruner{}, err
	}
	if found.Config.Images.Keep, err = keptImages(ctx, cfg); err != nil {
		return prune.Pruner{}, err
	}
	l, err := startLocal(ctx, found, LookOptions{})
	if err != nil {
		return prune.Pruner{}, err
	}
	if found.WidestScope(ctx, l.conn) == node.OnlyDisks {
		return prune.Pruner{}, errors.New("this machine has no Kubernetes, and cleave deletes nothing of Docker's or other tools': `cleave` names their data, with their own commands")
	}
	l.in.node.WantPods(ctx, pruneWait)
	go func() { // ends with ctx; the second looks need the watch, however long a person reads the plan
		for wait.For(ctx, time.Minute, nil) {
			l.in.node.WantPods(ctx, 0)
		}
	}()
	l.once.Survey(ctx)
	silent := l.once.Silent()
	if silent != nil { // it may only have been busy
		asking, cancel := context.WithTimeout(ctx, secondChance)
		defer cancel()
		_, silent = runtimeapi.NewRuntimeServiceClient(l.conn).ListContainers(asking, &runtimeapi.ListContainersRequest{})
	}
	return l.pruner(silent, reclaimer.Registries(l.in.cfg, l.conn, pruneWait, answersLast)), nil
}

// keptImages is images.keep of cfg together with that of the running cleave, which may have another configuration and
// has counted with it for the verdict's FIX. A cleave that is too old to be asked counts nothing for FIX either.
func keptImages(ctx context.Context, cfg config.Config) ([]string, error) {
	socket := cfg.Control.Endpoint.Path()
	var ofDaemon []string
	err := api.Ask(ctx, socket, http.MethodGet, api.KeepPath, &ofDaemon)
	if err != nil && !errors.Is(err, api.ErrNotRunning) && !errors.Is(err, api.ErrNoRoute) {
		return nil, fmt.Errorf("ask the cleave on %s which images it keeps: %w; to go by the configuration file alone, add --control unix:///dev/null", socket, err)
	}
	return slices.Concat(cfg.Images.Keep, ofDaemon), nil
}

// pruner is that of a command. Unless silent is nil, it does not ask containerd.
func (l *local) pruner(silent error, registries reclaim.Registries) prune.Pruner {
	p := prune.New(l.in.cfg, l.in.node, l.conn, l.store, registries, l.once.MeasureOnce)
	if p.Reclaimer.Files.Store = l.once.Files(); silent != nil {
		p.Reclaimer.Files.Down = prune.Down(silent, l.in.cfg.Runtime.Endpoint.Path())
	}
	return p
}
