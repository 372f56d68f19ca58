package crio

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/crio/rootbind"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/criocompat"
	"github.com/cleave-cri/cleave/proxy/criocompat/containers"
	"github.com/cleave-cri/cleave/proxy/criocompat/nriplugin"
	"github.com/cleave-cri/cleave/proxy/criocompat/podlabel"
	"github.com/cleave-cri/cleave/proxy/diskstats"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/web"
)

// Endpoint is cleave's socket in mode crio.
const Endpoint = "/run/crio/crio.sock"

// Mode is what mode crio adds: the endpoint that imitates CRI-O, the record of the disks that were
// reported to the kubelet, and the plugin that names containers' cgroups.
type Mode struct {
	node     Node
	endpoint *criocompat.Server
	reporter *Reporter
	plugin   *nriplugin.Plugin
	roots    *rootbind.Roots
	store    *snapshot.Store
	kept     *diskstats.Kept
	events   *nodeEvents
	log      *zap.Logger
}

// Node is the observed node.
type Node interface {
	// State is the newest node state.
	State() *node.State
	// Wanted has the node surveyed soon.
	Wanted()
}

// Options are what mode crio needs.
type Options struct {
	Config config.Config
	Node   Node
	// Runtime is the connection to containerd.
	Runtime *grpc.ClientConn
	Log     *zap.Logger
}

// Open creates the parts of mode crio. It starts only the endpoint, which gets its connections from
// the proxy.
func Open(o Options) (*Mode, error) {
	cfg, log := o.Config, o.Log
	// The folder is empty after a boot, and so is the kubelet's memory.
	runtimeDir, listen := filepath.Dir(cfg.Control.Endpoint.Path()), cfg.Listen.Endpoint.Path()
	if err := unixsock.EnsureFolder(cfg.Control.Endpoint.Path()); err != nil {
		return nil, err
	}
	roots, err := rootbind.Open(filepath.Join(runtimeDir, "roots"))
	if err != nil {
		return nil, err
	}
	store := snapshot.NewStore(o.Runtime, cfg.Runtime.Namespace)
	registry := containers.New(runtimeapi.NewRuntimeServiceClient(o.Runtime), containerRoots{store, roots})
	events := newNodeEvents(listen, log.Named("events"))
	m := &Mode{
		node:   o.Node,
		events: events, roots: roots, store: store, log: log.Named("crio"),
		reporter: NewReporter(filepath.Join(runtimeDir, toldName), cfg.StateDir, Sources{
			Tell:     events.set,
			Kubelet:  asking(listen),
			Running:  runningKubelets(listen),
			Disks:    func() Disks { return disksOf(o.Node.State()) },
			Driver:   cgroupDriver(o.Runtime),
			Mounted:  Mounted,
			Summary:  summaryOf(kubeletapi.Client{TokenFile: cfg.CRIO.KubeletTokenFile}),
			Capacity: func(device string) (uint64, bool) { return capacityOn(o.Node.State(), device) },
		}, log.Named("crio")),
		plugin: nriplugin.New(nriplugin.Config{
			Socket: cfg.CRIO.NRIEndpoint.Path(), Created: registry.Created, Log: log.Named("nri"),
		}),
	}
	m.endpoint = criocompat.New(criocompat.Config{Informer: m.reporter, Registry: registry, Log: m.log})
	m.kept = diskstats.Keep(m.Source())
	return m, nil
}

// Run runs the parts of mode crio until ctx ends.
func (m *Mode) Run(ctx context.Context) error {
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return m.plugin.Run(ctx) })
	parts.Go(func() error { m.reporter.Watch(ctx); return nil })
	parts.Go(func() error { m.tidyRoots(ctx); return nil })
	parts.Go(func() error { m.events.run(ctx); return nil })
	return parts.Wait()
}

// Close ends the endpoint, once the proxy passes it no more connections, and closes the containers'
// roots, which stay mounted.
func (m *Mode) Close(ctx context.Context) error {
	return errors.Join(m.endpoint.Shutdown(ctx), m.roots.Close())
}

// tidyPeriod is how often the roots of removed containers are cleaned up.
const tidyPeriod = 30 * time.Second

// tidyRoots cleans up the roots of containers that containerd no longer has, periodically until ctx
// ends.
func (m *Mode) tidyRoots(ctx context.Context) {
	tick := time.NewTicker(tidyPeriod)
	defer tick.Stop()
	failing := ""
	for {
		removed, err := m.roots.Tidy(func(id string) bool {
			_, err := m.store.ContainerFolders(ctx, id)
			return !errors.Is(err, snapshot.ErrGone) // after any other error the container may still exist
		})
		if len(removed) > 0 {
			m.log.Info("removed the roots of deleted containers", zap.Strings("container_ids", removed))
		}
		text := ""
		if err != nil {
			text = err.Error()
		}
		if text != failing && text != "" {
			m.log.Warn("removing a container's root failed", zap.Error(err))
		}
		failing = text
		if !wait.On(ctx, tick.C) {
			return
		}
	}
}

// disksOf returns the disks of images and containers.
func disksOf(p *node.State) Disks {
	missing := false
	at := func(role fsstats.Role) (Disk, bool) {
		place, ok := p.Layout.Get(role)
		missing = missing || place.Missing && role != fsstats.NodeFS // the kubelet creates its own folder
		return Disk{Mountpoint: place.Reported, Device: place.Filesystem.Device.String()}, ok
	}
	images, okImages := at(fsstats.ImageFS)
	containers, okContainers := at(fsstats.ContainerFS)
	node, okNode := at(fsstats.NodeFS)
	return Disks{
		Known:   okImages && okContainers && okNode && !p.Facts.Images.Guessed && !p.Facts.Containers.Guessed,
		Missing: missing, Images: images, Containers: containers, NodeDevice: node.Device,
	}
}

// capacityOn is the capacity of the filesystem with this device, in bytes.
func capacityOn(p *node.State, device string) (uint64, bool) {
	for _, place := range p.Layout.Places {
		if place.Filesystem.Device.String() == device {
			return place.Filesystem.CapacityBytes, true
		}
	}
	return 0, false
}

// containerRoots finds the folder in which "diff" is a container's writable layer, or makes it.
type containerRoots struct {
	store *snapshot.Store
	roots *rootbind.Roots
}

var _ containers.Roots = containerRoots{}

// Root implements [containers.Roots].
func (r containerRoots) Root(ctx context.Context, containerID string) (string, error) {
	folders, err := r.store.ContainerFolders(ctx, containerID)
	if errors.Is(err, snapshot.ErrGone) {
		return "", criocompat.ErrUnknown
	}
	if err != nil {
		return "", err
	}
	// The split snapshotter already names it "diff" (KSS-10).
	if filepath.Base(folders.Upper) == "diff" {
		return filepath.Dir(folders.Upper), nil
	}
	if folders.Upper == "" {
		return "", fmt.Errorf("the snapshotter does not report the folder of the writable layer of container %s", containerID)
	}
	return r.roots.Bind(containerID, folders.Upper)
}

// driverPause is the pause before the runtime is asked again after an error.
const driverPause = 100 * time.Millisecond

// cgroupDriver asks the runtime for its cgroup driver until it has answered once. It retries until
// ctx ends if the runtime is unreachable, hangs or restarts: the kubelet that waits for the answer
// never asks again (KSS-18).
func cgroupDriver(conn grpc.ClientConnInterface) func(context.Context) (criocompat.Driver, error) {
	var known atomic.Pointer[criocompat.Driver]
	return func(ctx context.Context) (criocompat.Driver, error) {
		if d := known.Load(); d != nil {
			return *d, nil
		}
		answer, err := runtimeapi.NewRuntimeServiceClient(conn).RuntimeConfig(ctx, &runtimeapi.RuntimeConfigRequest{}, grpc.WaitForReady(true))
		for status.Code(err) == codes.Unavailable && wait.For(ctx, driverPause, nil) {
			answer, err = runtimeapi.NewRuntimeServiceClient(conn).RuntimeConfig(ctx, &runtimeapi.RuntimeConfigRequest{}, grpc.WaitForReady(true))
		}
		if err != nil {
			return "", err
		}
		driver := criocompat.Cgroupfs
		if answer.GetLinux().GetCgroupDriver() == runtimeapi.CgroupDriver_SYSTEMD {
			driver = criocompat.Systemd
		}
		known.Store(&driver)
		return driver, nil
	}
}

// ThreeDisks says why mode crio can't work with a layout, empty if it can: the kubelet would act on
// the wrong disk (LAY-13).
func ThreeDisks(layout fsstats.Layout) string {
	if layout.Kind() != fsstats.LayoutSeparate {
		return ""
	}
	at := func(role fsstats.Role) string {
		place, _ := layout.Get(role)
		return fmt.Sprintf("%s (device %s)", place.Reported, place.Filesystem.Device)
	}
	if layout.SameFilesystem(fsstats.ImageFS, fsstats.NodeFS) {
		return fmt.Sprintf("writable layers on %s have a disk of their own, but a kubelet supports that only for images", at(fsstats.ContainerFS))
	}
	return fmt.Sprintf("images on %s, writable layers on %s and the kubelet's files on %s are on three disks, but a kubelet supports only two",
		at(fsstats.ImageFS), at(fsstats.ContainerFS), at(fsstats.NodeFS))
}

const ThreeDisksRemedy = "put writable layers on the disk of the kubelet's root directory, or use mode cri"

// Source are the facts for a kubelet in mode crio: the disks under paths that it can measure.
func (m *Mode) Source() diskstats.Source { return reported{m.node, m.reporter} }

type reported struct {
	Node
	reporter *Reporter
}

var _ diskstats.Source = reported{}

// Facts implements [diskstats.Source].
func (t reported) Facts() *diskstats.Facts {
	state := t.State()
	facts, now := state.Facts, disksOf(state)
	images, containers, _ := t.reporter.Named(now)
	if images == now.Images && containers == now.Containers {
		return facts
	}
	changed := *facts
	changed.Images.Guessed, changed.Containers.Guessed = false, false
	switch {
	case containers.Device != images.Device:
	case containers.Device == now.Containers.Device && containers.Device != now.Images.Device:
		// Neither the images count here, nor the runtime's own figure, which includes them.
		changed.Containers.Used = cmp.Or(changed.Containers.Used, &changed.Containers.Whole)
		changed.Images = changed.Containers
	default:
		changed.Containers = changed.Images
	}
	changed.Images.Mountpoint, changed.Images.Device = images.Mountpoint, images.Device
	changed.Containers.Mountpoint, changed.Containers.Device = containers.Mountpoint, containers.Device
	return &changed
}

// ImagesUnwatched is [Reporter.ImagesUnwatched].
func (m *Mode) ImagesUnwatched() bool { return m.reporter.ImagesUnwatched() }

// Configure adds what mode crio needs to the proxy's configuration.
func (m *Mode) Configure(c *proxy.Config) {
	c.Admit = m.endpoint.Admit
	c.Interceptors[runtimeapi.ImageService_ImageFsInfo_FullMethodName] = m.kept.Rewrite
	c.Fallbacks = map[string]proxy.AnswerFunc{runtimeapi.ImageService_ImageFsInfo_FullMethodName: m.kept.Fallback}
	c.Interceptors[runtimeapi.RuntimeService_Status_FullMethodName] = m.plugin.RuntimeStatus
	c.Requests = map[string]proxy.RequestFunc{}
	for method, fn := range podlabel.Requests() {
		c.Requests[method] = fn
	}
	for method, fn := range podlabel.Answers() {
		c.Interceptors[method] = proxy.Chain(c.Interceptors[method], fn)
	}
	// Without the plugin a container would never be measured by the kubelet (KSS-6).
	c.Gate(runtimeapi.RuntimeService_CreateContainer_FullMethodName, m.plugin.Wait)
	c.Gate(runtimeapi.RuntimeService_RestorePod_FullMethodName, m.plugin.Wait)
	c.Gate(runtimeapi.RuntimeService_Status_FullMethodName, m.awaitRegistration)
}

// registrationWithin is how long the plugin may take to register after a start of cleave or containerd.
const registrationWithin = time.Second

// awaitRegistration delays the CRI's Status while the plugin may be registering. One answer that the runtime is not ready
// makes the node NotReady.
func (m *Mode) awaitRegistration(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, registrationWithin)
	defer cancel()
	_ = m.plugin.Wait(ctx) //nolint:errcheck // the answer then says that it is not registered
	return nil
}

// ModeStatus is the state of mode crio: the disks that were reported to the kubelet, and whether it
// measures containers.
type ModeStatus struct {
	Kubelet  Status            `json:"kubelet"`
	Endpoint criocompat.Status `json:"endpoint"`
	Plugin   nriplugin.Status  `json:"plugin"`
	// Unmeasured are the containers that the kubelet can't measure until they are recreated.
	Unmeasured []nriplugin.Container `json:"unmeasured,omitempty"`
	// Correcting is "yes" if cleave corrects the kubelet's evictions, or else says why not. It is empty without
	// crio.correctEvictions.
	Correcting string `json:"correcting,omitempty"`
	// Problems are all reasons why the kubelet has a wrong view of the disks, each with its remedy.
	Problems []string `json:"problems,omitempty"`
}

func (m *Mode) Status(p *node.State) *ModeStatus {
	_, _, younger := m.reporter.Named(disksOf(p))
	s := &ModeStatus{
		Kubelet: m.reporter.Status(), Endpoint: m.endpoint.Status(), Plugin: m.plugin.Status(),
		Unmeasured: m.plugin.Unmeasured(p.ReadAt, func(id string) bool { _, ok := p.Facts.Layers[id]; return ok }),
	}
	s.Problems = append(slices.Clone(s.Kubelet.Problems), younger...)
	if !s.Plugin.Registered {
		s.Problems = append(s.Problems, "cleave's NRI plugin is not connected to containerd, so no container can be created: "+s.Plugin.Reason)
	}
	return s
}

// Values are for the metrics.
func (s *ModeStatus) Values() *web.Kubelet {
	v := &web.Kubelet{Problems: len(s.Problems), Unmeasured: len(s.Unmeasured)}
	if t := s.Kubelet.Answer; t != nil {
		v.Split = t.Split
	}
	if seen := s.Kubelet.Summary; seen != nil && seen.Unknown == "" {
		v.SummaryRight = new(seen.Wrong == "")
	}
	return v
}

// unmeasuredShown is how many containers are named one by one on a page.
const unmeasuredShown = 5

func (s *ModeStatus) Write(out *termtext.Writer) {
	switch t := s.Kubelet.Answer; {
	case t == nil:
		out.Printf("No kubelet has requested the disks yet.\n")
	case t.Split:
		out.Printf("The kubelet (pid %d, %s) has two disks: images on %s, containers on %s.\n",
			t.Kubelet.PID, cmp.Or(t.Kubelet.Version, "unknown version"), t.Images.Mountpoint, t.Containers.Mountpoint)
	default:
		out.Printf("The kubelet (pid %d, %s) has one disk: %s.\n", t.Kubelet.PID, cmp.Or(t.Kubelet.Version, "unknown version"), t.Images.Mountpoint)
	}
	if seen := s.Kubelet.Summary; seen != nil {
		switch {
		case seen.Unknown != "":
			out.Printf("Its summary could not be checked: %s\n", seen.Unknown)
		case seen.RightAt != nil && seen.Wrong == "":
			out.Printf("Its summary shows them correctly.\n")
		default:
			out.Printf("Its summary is wrong: %s\n", seen.Wrong)
		}
	}
	if s.Correcting != "" {
		out.Printf("cleave corrects evictions for which its figures are too old: %s\n", s.Correcting)
	}
	for _, p := range s.Problems {
		out.Printf("! Kubelet: %s\n", p)
	}
	if n := len(s.Unmeasured); n > 0 {
		out.Printf("! %d containers are not measured by the kubelet until they are recreated:\n", n)
		for _, c := range s.Unmeasured[:min(n, unmeasuredShown)] {
			out.Printf("    %s of pod %s/%s\n", c.Name, c.Namespace, c.Pod)
		}
		if n > unmeasuredShown {
			out.Printf("    and %d more (--output json has all)\n", n-unmeasuredShown)
		}
	}
}
