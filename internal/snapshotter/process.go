package snapshotter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"time"

	"github.com/containerd/containerd/api/types"
	"github.com/containerd/errdefs"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/split"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/activation"
	"github.com/cleave-cri/cleave/systemd/notify"
)

// stopGrace is how long calls in flight may take at shutdown. All are short,
// and new pods wait for the next start.
const stopGrace = 5 * time.Second

// Options are the settings of the process that are not in its configuration file.
type Options struct {
	// Version is cleave's version.
	Version string
	// Log receives the log messages.
	Log *zap.Logger

	// grace is how long calls in flight may take at shutdown; 0 means stopGrace.
	grace time.Duration
}

// Backend is the snapshotter that is served: [split.Snapshotter], or a fake in
// tests.
type Backend interface {
	// Register registers it as a service of a server.
	Register(server grpc.ServiceRegistrar)
	// ConfirmContainerd passes on which containerd is connected; until it has
	// succeeded, nothing is deleted. LoseContainerd revokes that.
	ConfirmContainerd(ctx context.Context, uuid string) error
	LoseContainerd()
	// ConfirmCleanup does the clean-up that an alarm holds back.
	ConfirmCleanup(ctx context.Context) error
	// Reopened receives a value after the fence has opened.
	Reopened() <-chan struct{}
	// Remake unpacks the layers again that a power cut may have damaged.
	Remake(ctx context.Context, unpack split.Unpack, drop split.PlanDrop) error
	// Usages returns the usage of each snapshot.
	Usages(ctx context.Context) ([]split.SnapshotUsage, error)
	// ChangingUsages leaves out the layers.
	ChangingUsages() []split.SnapshotUsage
	// SetLimit limits a writable layer, Limits returns all limits.
	SetLimit(ctx context.Context, namespace, name string, bytes uint64) (split.LayerLimit, error)
	Limits(ctx context.Context) ([]split.LayerLimit, error)
	// Ready returns why no snapshot can be made.
	Ready() error
	// Status is for the status socket.
	Status(ctx context.Context) (split.Status, error)
	Close() error
}

var _ Backend = (*split.Snapshotter)(nil)

// process holds all parts of the running process.
type process struct {
	cfg       config.Config
	opt       Options
	backend   Backend
	watch     *watcher
	startedAt time.Time

	counts struct {
		panics, refused atomic.Int64
	}
	lastRefusal atomic.Pointer[string]
}

// Serve opens the snapshotter's store and serves it to containerd until ctx
// ends. The error says why it could not start or continue.
func Serve(ctx context.Context, cfg config.Config, opt Options) error {
	o, err := StoreOptions(cfg, opt.Log)
	if err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("serve the snapshotter: it needs root to make and remove layers: run it as root")
	}
	if cfg.Memory.LimitBytes > 0 {
		debug.SetMemoryLimit(cfg.Memory.LimitBytes)
	}
	backend, err := split.Open(ctx, o)
	if err != nil {
		return err
	}
	offered, err := activation.Offered()
	if err != nil {
		return errors.Join(err, backend.Close())
	}
	return run(ctx, cfg, backend, offered, opt)
}

// run serves a backend, and closes it and the offered sockets at the end.
func run(ctx context.Context, cfg config.Config, backend Backend, offered activation.Sockets, opt Options) (err error) {
	defer func() { err = errors.Join(err, offered.Close(), backend.Close()) }()
	conn, err := upstream.Connect(cfg.Runtime.Endpoint.Path(), upstream.Plain(cfg.Runtime.Endpoint.Path()))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	store := snapshot.NewStore(conn, pokeNamespace(cfg))
	p := &process{
		cfg: cfg, opt: opt, backend: backend, startedAt: time.Now(),
		watch: &watcher{
			conn:     conn,
			identify: store.Identity,
			confirm:  backend.ConfirmContainerd,
			lose:     backend.LoseContainerd,
			poke:     func(ctx context.Context) error { return store.Poke(ctx, ctdconfig.Snapshotter) },
			announce: func(ctx context.Context) (int, error) { return announceImages(ctx, conn, cfg.Runtime.Namespace) },
			remake: func(ctx context.Context) error {
				return backend.Remake(ctx, unpackFrom(conn), dropFrom(conn, cfg.Runtime.Namespace))
			},
			reopened: backend.Reopened(),
			log:      opt.Log,
		},
	}
	// The backend's lock keeps a second process from reaching this point.
	listen, err := takeOrListen(offered, cfg.Snapshotter.Endpoint.Path())
	if err != nil {
		return err
	}
	status, err := takeOrListen(offered, cfg.Snapshotter.StatusEndpoint.Path())
	if err != nil {
		return errors.Join(err, listen.remove(), listen.Close())
	}
	return p.serve(ctx, listen, status)
}

// unpackFrom unpacks layers from the blobs of the containerd at the other end.
func unpackFrom(conn *grpc.ClientConn) split.Unpack {
	read := map[string]*snapshot.CompressedLayers{} // by namespace
	return func(ctx context.Context, namespace, chainID string, mounts []*types.Mount) (err error) {
		if read[namespace] == nil {
			if read[namespace], err = snapshot.NewStore(conn, namespace).CompressedLayers(ctx); err != nil {
				return err
			}
		}
		return read[namespace].Unpack(ctx, chainID, mounts)
	}
}

// dropFrom drops layers in the namespace of pods. In others no kubelet pulls them again.
func dropFrom(conn *grpc.ClientConn, ofPods string) split.PlanDrop {
	return func(ctx context.Context, namespace, chainID string) (func(context.Context) error, error) {
		if namespace != ofPods {
			return nil, errdefs.ErrFailedPrecondition.WithMessage("the kubelet does not pull images of namespace " + namespace)
		}
		return snapshot.NewStore(conn, namespace).PlanDrop(ctx, ctdconfig.Snapshotter, chainID)
	}
}

// announceImages makes the CRI plugin list those of its images that it had left out.
func announceImages(ctx context.Context, conn *grpc.ClientConn, namespace string) (int, error) {
	answer, err := runtimeapi.NewImageServiceClient(conn).ListImages(ctx, &runtimeapi.ListImagesRequest{})
	if err != nil {
		return 0, fmt.Errorf("list CRI's images: %w", err)
	}
	known := map[string]bool{}
	for _, image := range answer.GetImages() {
		known[image.GetId()] = true
		for _, name := range append(image.GetRepoTags(), image.GetRepoDigests()...) {
			known[name] = true
		}
	}
	return snapshot.NewStore(conn, namespace).AnnounceImages(ctx, func(name string) bool { return known[name] })
}

// pokeNamespace is a namespace in which the snapshotter accepts a snapshot.
func pokeNamespace(cfg config.Config) string {
	served := cfg.Snapshotter.Namespaces
	if len(served) == 0 || slices.Contains(served, cfg.Runtime.Namespace) {
		return cfg.Runtime.Namespace
	}
	return served[0]
}

func (p *process) serve(ctx context.Context, listen, status socket) error {
	server := grpc.NewServer(
		grpc.Creds(askCaller{}),
		grpc.UnaryInterceptor(p.guardUnary),
		grpc.StreamInterceptor(p.guardStream),
		// containerd asks about each snapshot every 10 s. Fixed windows save gRPC's pings for these calls, and workers a new
		// stack for each. A call that finds no worker free gets a goroutine.
		grpc.StaticStreamWindowSize(1<<20), grpc.StaticConnWindowSize(1<<20), grpc.NumStreamWorkers(1),
	)
	p.backend.Register(server)
	answers := api.Server(p.routes())
	// The parts end when this function returns, not when ctx ends: calls in
	// flight are still answered after that.
	work, endWork := context.WithCancel(context.WithoutCancel(ctx))
	defer endWork()
	parts, work := errgroup.WithContext(work)
	parts.Go(func() error {
		return server.Serve(unixsock.Accepting(listen, func(err error) { p.opt.Log.Warn("a connection can't be accepted now", zap.Error(err)) }))
	})
	parts.Go(func() error { return api.Serve(answers, status) })
	parts.Go(func() error { p.watch.run(work); return nil })
	manager := notify.New(func(err error) { p.opt.Log.Warn("reporting to systemd failed", zap.Error(err)) })
	manager.Ready("Serving snapshots to containerd on " + p.cfg.Snapshotter.Endpoint.Path())
	p.opt.Log.Info("serving snapshots", zap.Stringer("listen", p.cfg.Snapshotter.Endpoint), zap.Stringer("runtime", p.cfg.Runtime.Endpoint),
		zap.String("image_root", p.cfg.Snapshotter.ImageRoot), zap.String("container_root", p.cfg.Snapshotter.ContainerRoot),
		zap.Int("pid", os.Getpid()), zap.String("version", p.opt.Version))

	select {
	case <-ctx.Done():
	case <-work.Done():
	}
	grace := cmp.Or(p.opt.grace, stopGrace)
	p.opt.Log.Info("stopping", zap.Duration("grace", grace))
	manager.Stopping("Answering the last calls; pods run on, new ones wait for the next start")
	// While the sockets are open, no other socket can reuse their inode numbers.
	removed := errors.Join(listen.remove(), status.remove())
	endWork()
	hard := time.AfterFunc(grace, server.Stop)
	server.GracefulStop()
	hard.Stop()
	return errors.Join(answers.Close(), parts.Wait(), removed)
}
