package evict

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/evict/flight"
	"github.com/cleave-cri/cleave/agent/evict/input"
	"github.com/cleave-cri/cleave/agent/evict/lastlogs"
	"github.com/cleave-cri/cleave/agent/evict/loop"
	"github.com/cleave-cri/cleave/agent/evict/memory"
	"github.com/cleave-cri/cleave/agent/evict/peaks"
	"github.com/cleave-cri/cleave/agent/evict/pressure"
	"github.com/cleave-cri/cleave/agent/evict/shadow"
	"github.com/cleave-cri/cleave/agent/evict/standalone"
	"github.com/cleave-cri/cleave/agent/kubeletapi"
	"github.com/cleave-cri/cleave/agent/observe"
	"github.com/cleave-cri/cleave/agent/observe/ephemeral"
	imagestore "github.com/cleave-cri/cleave/agent/store"
	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/reclaim/seen"
	"github.com/cleave-cri/cleave/snapshot"
)

const (
	// kubeletEvery is how often the kubelet and its settings are looked up.
	kubeletEvery = 10 * time.Second
	// kubeletEarly is how often while none is found in the first minute: at boot the kubelet starts
	// after cleave.
	kubeletEarly = time.Second
	// saveEvery is how often the state of images, when each was seen and named, is saved.
	saveEvery = 30 * time.Second
	// imagesEvery is how often images are listed while their disk is not short: to know when each
	// was last used.
	imagesEvery = time.Minute
	// pagePeriod is how often the kubelet is asked for its pods; the API server usually reports
	// changes sooner.
	pagePeriod = 30 * time.Second
	// apiSilent is how long the API server may be silent before the kubelet's page counts; it sends
	// something each minute.
	apiSilent = 2 * time.Minute
	// podsMaxAge is how old the knowledge of pods may be for ranking and evicting them.
	podsMaxAge = 5 * time.Minute
	// takeOverEvery is how often this process checks whether its predecessor has stopped acting.
	takeOverEvery = 200 * time.Millisecond
	// flightGrace is how long shutdown waits for the last records to be written.
	flightGrace = 2 * time.Second
)

// Node is the observed node.
type Node interface {
	// State is the newest node state.
	State() *observe.NodeState
	// FilesystemOf asks the kernel for the filesystem of a path, now.
	FilesystemOf(path string) (fsstats.Filesystem, error)
}

// Options are what an evictor needs.
type Options struct {
	Config config.Config
	Node   Node
	// Runtime is the connection to containerd.
	Runtime *grpc.ClientConn
	// Store is the cached picture of containerd's store.
	Store *snapshot.Cache
	// Snapshotter is containerd's name for the snapshotter that pods get.
	Snapshotter string
	// Sockets are cleave's sockets, of which the kubelet uses one.
	Sockets []string
	// Locked says that this process holds the lock of the state folder.
	Locked bool
	// Began is when this process started.
	Began time.Time
	// OnAction, unless nil, gets the events of each pass that acted, and of pauses. It must not block.
	OnAction func(explain.Event)
	// Verdict words the events for the cluster. It must not block.
	Verdict Verdict
	// PodUsage adds to the event of an eviction where the pod's data is.
	PodUsage PodUsage
	Log      *zap.Logger
}

// Evictor keeps the node's disks from filling up: it reclaims, and evicts pods.
type Evictor struct {
	cfg     config.Config
	node    Node
	sockets []string
	loop    *loop.Loop
	names   *imagelock.Book
	images  *seen.Store
	peaks   *peaks.Store
	removal *reclaim.Images
	stock   *snapshot.Cache
	space   *signalSpace
	log     *zap.Logger
	// pulls is nil where no room is made for them.
	pulls *pulls
	// standalone ends pods where they are not evicted through the API server.
	standalone standalone.Evictor
	// runtime stops and removes the containers of evicted pods.
	runtime *podRuntime
	// reading is set while the logs of an evicted pod are read.
	reading atomic.Bool
	// explaining is set while the holders of space that did not come free are searched for.
	explaining atomic.Bool

	// left are the pods that are not ranked, and why.
	left atomic.Pointer[[]string]
	// picked are the layers of each image of the last plan.
	picked  atomic.Pointer[map[string][]garbage.Layer]
	kubelet kubeletapi.Finder
	cluster atomic.Pointer[cluster]
	// pressure is the result of the last pass, nil before the first; book is the loop's own, for
	// the next pass.
	pressure atomic.Pointer[pressure.State]
	book     pressure.Book
	// state is the loop's state after its last pass, decidedBy the configuration of that pass.
	state     atomic.Pointer[engine.State]
	decidedBy atomic.Pointer[engine.Config]
	refused   refusedPods
	verdict   Verdict
	podUsage  PodUsage
	// onAction is Options.OnAction.
	onAction func(explain.Event)
	// acts says that this process deletes and evicts, not its predecessor or successor.
	acts atomic.Bool

	// opening is held while the files of recorder and kept are opened; writers to these don't wait
	// for it.
	opening sync.Mutex
	// recorder is nil while another process records; kept, which stores the ends of logs, is nil
	// before its first use.
	recorder atomic.Pointer[flight.Recorder]
	kept     atomic.Pointer[lastlogs.Store]
	// shadow compares what the kubelet did with what cleave would have done; nil except in mode
	// observe.
	shadow *shadow.Store
	// memory is the state that decisions need across restarts; nil while another process has it,
	// and where it can't be opened.
	memory atomic.Pointer[memory.Store]
	// locked says that this process holds the lock of the state folder.
	locked bool
	// off is why nothing is decided without a state folder, nil if there is one.
	off atomic.Pointer[string]
	// pause stops the loop; pauses say who requested that. keeping is held while they are saved.
	pause   loop.Pause
	keeping sync.Mutex
	pausing sync.Mutex
	pauses  pauses // guarded by pausing
	// complete says that all usage was measured once since the start.
	complete atomic.Bool
	// trusted says that it was checked once whether memory covers all calls.
	trusted atomic.Bool
	// acted is closed when this process no longer acts; writing waits for the writers to memory.
	acted   chan struct{}
	writing sync.WaitGroup
	// began is when this process started.
	began time.Time
}

// New returns an evictor, which does nothing until run.
func New(o Options) *Evictor {
	d := &Evictor{
		cfg: o.Config, node: o.Node, sockets: o.Sockets, names: imagelock.New(), log: o.Log, locked: o.Locked,
		acted: make(chan struct{}), began: o.Began, refused: newRefusedPods(),
	}
	d.changePauses(func(p *pauses) { p.waits = true })
	runtime := runtimeapi.NewRuntimeServiceClient(o.Runtime)
	d.standalone = standalone.Evictor{Runtime: runtime}
	d.stock = o.Store
	d.space = &signalSpace{free: d.free}
	site := reclaim.Site{Space: d.space, Commit: d.space.commit, Holders: holders{d}}
	d.removal = &reclaim.Images{Site: site, CRI: runtimeapi.NewImageServiceClient(o.Runtime), Runtime: runtime, Store: imagestore.NewImageStore(o.Runtime, o.Config.Runtime.Namespace, o.Snapshotter), Lock: d.names, Keep: o.Config.Images.Keep}
	containers := &reclaim.Containers{Site: site, Runtime: runtime, Pods: d, LogDir: o.Config.Filesystems.Logs}
	logs := &reclaim.Logs{Site: site, Runtime: runtime, Pods: d, Dir: o.Config.Filesystems.Logs}
	parts := loop.Parts{
		Decider: "cleave", Look: d.look, Glance: d.glance, Config: d.config, Record: d.record, Passed: d.passed,
		Unsure: d.unsure, Restore: d.carried, Keep: d.keep,
		Observe: o.Config.Mode == config.ModeObserve, Pause: &d.pause, Log: d.log,
		Reclaimers: map[engine.Reclaim]loop.Reclaimer{
			engine.DeadContainers: containerReclaimer{d, containers}, engine.UnusedImages: imageReclaimer{d}, engine.OldLogs: logReclaimer{d, logs},
		},
		Collectors: []loop.Collector{&imageCollector{d: d}, containerCollector{d, containers}}, Leftovers: d.leftovers(o),
	}
	if o.Config.Reclaim.Evict {
		parts.Evictor = d
		parts.Remains = d.remainsOf
	}
	if d.pulls = newPulls(d, o); d.pulls != nil {
		parts.Fits = d.pulls.room.Fits
	}
	d.onAction, d.verdict, d.podUsage, d.runtime = o.OnAction, o.Verdict, o.PodUsage, &podRuntime{containers: containers, killed: map[string]time.Time{}}
	d.loop = loop.New(parts)
	d.openState()
	return d
}

// openState opens the saved state of images and workloads. Without it nothing is decided: images
// would count as never used, and deletions would not be recorded. Calls are served all the same.
func (d *Evictor) openState() {
	err := errors.New("the state folder can't be created or locked")
	if d.locked {
		d.images, err = seen.Open(d.cfg.StateDir)
	}
	if err == nil {
		if d.peaks, err = peaks.Open(d.cfg.StateDir); err != nil {
			err = errors.Join(err, d.images.Close())
		}
	}
	var paused memory.Pause
	var lost string
	if err == nil {
		if paused, lost, err = memory.ReadPause(d.cfg.StateDir); err != nil {
			err = errors.Join(err, d.images.Close(), d.peaks.Close())
		}
	}
	if err == nil && d.cfg.Mode == config.ModeObserve {
		if d.shadow, err = shadow.Open(d.cfg.StateDir, time.Now()); err != nil {
			err = errors.Join(err, d.images.Close(), d.peaks.Close())
		}
	}
	if err != nil {
		why := fmt.Sprintf("cleave can't keep its state in %s: %v; free space there or mount it read-write, or choose another folder (stateDir) and restart cleave", d.cfg.StateDir, err)
		if old := d.off.Swap(&why); old == nil || *old != why {
			d.log.Error("reclaim and eviction are off, calls are still served", zap.String("reason", why))
		}
		return
	}
	told := false
	d.changePauses(func(p *pauses) {
		if told = p.told; !told {
			p.Since, p.lost = paused.Since, lost
		}
		if !p.known {
			p.Node = paused.Node
		}
	})
	if told { // an operator paused or resumed while that could not be saved
		if err := d.keepPauses(); err != nil {
			d.log.Warn("the pause is not saved and ends with the next restart", zap.Error(err))
		}
	}
	if note := d.images.Note(); note != "" {
		d.log.Warn("saved image history lost, unused images are kept longer", zap.String("reason", note))
	}
	if note := d.peaks.Note(); note != "" {
		d.log.Warn("saved peak usage of workloads lost", zap.String("reason", note))
	}
	list, complete := d.images.Mentions()
	mentions := make([]imagelock.Mention, 0, len(list))
	for _, m := range list {
		mentions = append(mentions, imagelock.Mention{Name: m.Name, At: m.At})
	}
	d.names.Restore(mentions, complete)
	d.removal.Memory = d.images
	if d.off.Swap(nil) != nil {
		d.log.Info("state folder writable again, reclaim and eviction are on")
	}
}

// awaitState retries until the state can be saved, or ctx ends.
func (d *Evictor) awaitState(ctx context.Context) bool {
	for d.off.Load() != nil {
		if !wait.For(ctx, kubeletEvery, nil) {
			return false
		}
		d.openState()
	}
	return true
}

// Run decides until ctx ends.
func (d *Evictor) Run(ctx context.Context) error {
	if !d.awaitState(ctx) {
		return nil
	}
	var parts sync.WaitGroup
	// The cluster is still told of an eviction that ends after ctx.
	connected, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	parts.Go(func() {
		defer disconnect()
		if d.takeOver(ctx) {
			d.loop.Run(ctx)
			d.acts.Store(false)
			d.closeMemory()
		}
	})
	parts.Go(func() { d.keepUp(connected, &parts) })
	parts.Go(func() { d.watchPeaks(ctx) })
	parts.Go(func() { d.evictNewPods(ctx) })
	if d.shadow != nil {
		parts.Go(func() { d.watchKubelet(ctx) })
	}
	parts.Go(func() {
		if err := d.stock.Run(ctx); err != nil {
			d.log.Warn("following containerd's store ended", zap.Error(err))
		}
	})
	parts.Wait()
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), flightGrace)
	defer cancel()
	err := errors.Join(d.saveImages(false), d.peaks.Close())
	d.opening.Lock() // a log may still be being read
	defer d.opening.Unlock()
	if r := d.recorder.Load(); r != nil {
		err = errors.Join(err, r.Close(closing))
	}
	if k := d.kept.Load(); k != nil {
		err = errors.Join(err, k.Close())
	}
	return err
}

// takeOver waits until the predecessor has stopped acting, which it signals by releasing the flight
// recorder: two processes that act without knowing of each other would evict two pods for one
// shortage. It returns false if ctx ends before.
func (d *Evictor) takeOver(ctx context.Context) bool {
	look := time.NewTicker(takeOverEvery)
	defer look.Stop()
	for errors.Is(d.openRecorder(), flight.ErrLocked) { // any other error does not hold it up; keepUp logs it
		select {
		case <-ctx.Done():
			return false
		case <-look.C:
		}
	}
	if _, err := d.openKept(); err != nil { // now, while there is space for it
		d.log.Warn("logs of evicted pods will not be kept", zap.Error(err))
	}
	d.openMemory()
	d.acts.Store(true)
	return true
}

// keepUp finds the kubelet and the API server, opens the recorder, and saves the state,
// periodically until ctx ends.
func (d *Evictor) keepUp(ctx context.Context, parts *sync.WaitGroup) {
	save := time.NewTicker(saveEvery)
	defer save.Stop()
	said, early := "", time.Now().Add(time.Minute)
	for {
		problem := ""
		recorder := d.openRecorder()
		if errors.Is(recorder, flight.ErrLocked) {
			recorder = nil // takeOver waits for it
		}
		found, connected := d.kubelet.Find(ctx, d.sockets, d.cfg.Runtime.Endpoint.Path()), d.connect(ctx, parts)
		if err := errors.Join(found, connected, recorder); err != nil {
			problem = err.Error()
		}
		d.endWait(connected == nil)
		d.trustCalls()
		if problem != said && problem != "" && ctx.Err() == nil {
			d.log.Warn("eviction prerequisites missing", zap.String("problem", problem))
		}
		said = problem
		rest := kubeletEvery
		if d.kubelet.Load() == nil && time.Now().Before(early) {
			rest = kubeletEarly
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(rest):
		case <-save.C:
			if err := d.saveImages(false); err != nil {
				d.log.Warn("saving the image history failed", zap.Error(err))
			}
		}
	}
}

// Save saves all state, for a process that starts while this one still runs.
func (d *Evictor) Save() error {
	if d.off.Load() != nil {
		return nil // there is no state yet
	}
	return errors.Join(d.saveImages(false), d.peaks.Save())
}

func (d *Evictor) saveImages(complete bool) error {
	mentions := d.names.Mentions()
	list := make([]seen.Mention, 0, len(mentions))
	for _, m := range mentions {
		list = append(list, seen.Mention{Name: m.Name, At: m.At})
	}
	return d.images.Save(list, complete)
}

// openRecorder opens the flight recorder if it is not open. The error wraps flight.ErrLocked while
// another process has it.
func (d *Evictor) openRecorder() error {
	d.opening.Lock()
	defer d.opening.Unlock()
	if d.recorder.Load() != nil {
		return nil
	}
	r, err := flight.Open(filepath.Join(d.cfg.StateDir, flight.FileName), flight.SizeBytes)
	if err != nil {
		return fmt.Errorf("record decisions: %w", err)
	}
	if note := r.Note(); note != "" {
		d.log.Warn("earlier decision records lost", zap.String("reason", note))
	}
	d.recorder.Store(r)
	return nil
}

func (d *Evictor) record(r record.Record, acted bool) {
	for _, e := range eventsOf(r, !d.reportsOnly(), d.verdict) {
		d.sendEvent(e)
	}
	if recorder := d.recorder.Load(); recorder != nil {
		recorder.Append(r, acted)
	}
	if !acted {
		return
	}
	for _, e := range explain.Events(r) {
		if d.onAction != nil {
			d.onAction(e)
		}
	}
}

// sendEvent passes an event to the cluster, if that is known.
func (d *Evictor) sendEvent(e report.Event) {
	if c := d.cluster.Load(); c != nil {
		c.reporter.sendEvent(e)
	}
}

// free asks the kernel about the filesystem of a role, now.
func (d *Evictor) free(role fsstats.Role) (fsstats.Filesystem, error) { return freeOn(d.node, role) }

func freeOn(node Node, role fsstats.Role) (fsstats.Filesystem, error) {
	p := node.State()
	place, ok := p.Layout.Get(role)
	if !ok || place.Missing {
		return fsstats.Filesystem{}, fmt.Errorf("the location of %s is unknown", role)
	}
	for _, s := range p.Stuck {
		if s.Role == role {
			return fsstats.Filesystem{}, fmt.Errorf("%s does not answer: %w", role, s.Problem)
		}
	}
	f, err := node.FilesystemOf(place.Path)
	if err == nil && f.Device != place.Filesystem.Device {
		err = fmt.Errorf("%s is another filesystem now", place.Path)
	}
	return f, err
}

// look returns the loop's input.
func (d *Evictor) look(context.Context) (engine.Input, error) {
	incomplete := d.incomplete() // before the state is read, so that it is no older than this answer
	p := d.node.State()
	in := engine.Input{Now: time.Now(), Layout: input.Detected(p.Layout), Summary: &engine.Summary{}}
	if p.Facts.Images.Guessed {
		return in, errors.New("the runtime has not reported its image filesystem yet")
	}
	if in.Layout == nil {
		return in, errors.New("the filesystem layout is unknown")
	}
	used := map[fsstats.Role]uint64{}
	for role, to := range map[fsstats.Role]**engine.FSStats{
		fsstats.NodeFS: &in.Summary.NodeFS, fsstats.ImageFS: &in.Summary.ImageFS, fsstats.ContainerFS: &in.Summary.ContainerFS,
	} {
		f, err := d.free(role)
		if err != nil {
			return in, err
		}
		*to = input.Filesystem(f)
		used[role] = f.UsedBytes
	}
	if in.Now.Sub(p.ReadAt) > podsMaxAge {
		return in, nil // the pods' usage is outdated: no pod is ranked, images may be deleted
	}
	for _, pod := range p.Held {
		in.Summary.Pods = append(in.Summary.Pods, input.PodStats(pod))
	}
	for signal, role := range rolesOfSignals() {
		if incomplete != "" {
			break // an owner that is not known yet would count as gone
		}
		place, _ := p.Layout.Get(role)
		if account, ok := p.Accounts[place.Filesystem.Device]; ok {
			in.Unattributed = append(in.Unattributed, engine.Unattributed{Signal: signal, Bytes: unattributed(used[role], account)})
			if account.UnattributedInodes != nil {
				in.Unattributed = append(in.Unattributed, engine.Unattributed{Signal: inodesOf(signal), Bytes: *account.UnattributedInodes})
			}
		}
	}
	var left []string
	in.Pods, left = d.pods(in.Now)
	d.left.Store(&left)
	return in, nil
}

// unattributed is how much of the present usage is unattributed. The account is slightly older: what was
// written since, and what has no figure yet, counts as unattributed until it is measured, so that
// no pod is evicted for bytes whose owner is not known.
func unattributed(usedBytes uint64, a observe.Account) int64 {
	return max(toInt64(usedBytes)-toInt64(a.OwnedBytes), 0)
}

// pods are the pods that may be ranked; left are the others, each with its reason.
func (d *Evictor) pods(now time.Time) (pods []engine.Pod, left []string) {
	if d.cfg.Reclaim.EvictBy == config.EvictStandalone {
		w := d.node.State().Workloads
		return input.Sandboxes(ephemeral.Current(w.Sandboxes), w.Containers), nil
	}
	return input.Pods(d.cluster.Load().view(), now, podsMaxAge)
}

func rolesOfSignals() map[engine.Signal]fsstats.Role {
	return map[engine.Signal]fsstats.Role{
		engine.NodeFSAvailable: fsstats.NodeFS, engine.ImageFSAvailable: fsstats.ImageFS, engine.ContainerFSAvailable: fsstats.ContainerFS,
	}
}

// inodesOf is the inode signal that belongs to a signal of bytes.
func inodesOf(s engine.Signal) engine.Signal {
	return map[engine.Signal]engine.Signal{
		engine.NodeFSAvailable: engine.NodeFSInodesFree, engine.ImageFSAvailable: engine.ImageFSInodesFree, engine.ContainerFSAvailable: engine.ContainerFSInodesFree,
	}[s]
}

// roleOf is the role whose filesystem a signal is about.
func roleOf(s engine.Signal) fsstats.Role {
	switch s {
	case engine.ImageFSAvailable, engine.ImageFSInodesFree:
		return fsstats.ImageFS
	case engine.ContainerFSAvailable, engine.ContainerFSInodesFree:
		return fsstats.ContainerFS
	default:
		return fsstats.NodeFS
	}
}

func (d *Evictor) glance(context.Context) (engine.Observations, error) { return glanceAt(d.node) }

func glanceAt(node Node) (engine.Observations, error) {
	s := &engine.Summary{}
	for role, to := range map[fsstats.Role]**engine.FSStats{fsstats.NodeFS: &s.NodeFS, fsstats.ImageFS: &s.ImageFS, fsstats.ContainerFS: &s.ContainerFS} {
		f, err := freeOn(node, role)
		if err != nil {
			return nil, err
		}
		*to = input.Filesystem(f)
	}
	return s.Observe(), nil
}

// Kubelet is the kubelet whose settings are used; nil while none is known.
func (d *Evictor) Kubelet() *kubelet.Settings { return d.kubelet.Load() }

// KubeletThresholds are the thresholds of a kubelet for this layout; none while it is not known how
// filesystems are shared.
func KubeletThresholds(s kubelet.Settings, layout fsstats.Layout) ([]engine.Threshold, error) {
	detected := input.Detected(layout)
	if detected == nil {
		return nil, nil
	}
	return input.Thresholds(s, detected.Layout())
}

func (d *Evictor) config(in engine.Input) (loop.Setup, error) {
	s := d.kubelet.Load()
	if s == nil {
		return loop.Setup{}, errors.New("kubelet thresholds unknown: no kubelet uses cleave or the runtime behind it")
	}
	theirs, err := input.Thresholds(*s, in.Layout.Layout())
	if err != nil {
		return loop.Setup{}, err
	}
	ours, overlaps, missing := input.Beside(theirs, *in.Layout, in.Summary.Observe())
	return loop.Setup{Config: input.Config(*s, ours), Overlaps: overlaps, Missing: missing}, nil
}

// Pods implements [reclaim.PodFates].
func (d *Evictor) Pods(context.Context) (garbage.Pods, error) {
	c := d.cluster.Load()
	if c == nil {
		return input.Fates(kube.View{}, false), nil
	}
	view := c.view()
	return input.Fates(view, input.Complete(view, c.static.Pods().Static, time.Now(), podsMaxAge)), nil
}

// shared says whether two roles are on one filesystem.
func (d *Evictor) shared(a, b fsstats.Role) bool {
	layout := d.node.State().Layout
	at, okA := layout.Get(a)
	with, okB := layout.Get(b)
	return okA && okB && !at.Missing && !with.Missing && at.Filesystem.Device == with.Filesystem.Device
}

// bytesOf is the usage of containers and sandboxes on the filesystem of a signal, by ID.
func (d *Evictor) bytesOf(s engine.Signal) map[string]int64 {
	p := d.node.State()
	place, ok := p.Layout.Get(roleOf(s))
	out := map[string]int64{}
	if !ok {
		return out
	}
	for _, l := range p.Layers {
		if l.Bytes != nil && l.Filesystem == place.Filesystem.ID() {
			out[l.ID] = *l.Bytes
		}
	}
	return out
}

// signalSpace is the filesystem of the signal that the current plan is for. Plans run one after the
// other.
type signalSpace struct {
	free func(fsstats.Role) (fsstats.Filesystem, error)
	role atomic.Pointer[fsstats.Role]
}

var _ reclaim.Space = (*signalSpace)(nil)

func (s *signalSpace) of(signal engine.Signal) { role := roleOf(signal); s.role.Store(&role) }

func (s *signalSpace) filesystem() (fsstats.Filesystem, error) {
	role := s.role.Load()
	if role == nil {
		return fsstats.Filesystem{}, errors.New("unknown filesystem")
	}
	return s.free(*role)
}

// AvailableBytes implements [reclaim.Space].
func (s *signalSpace) AvailableBytes(context.Context) (int64, error) {
	f, err := s.filesystem()
	return toInt64(f.AvailableBytes), err
}

// commit is for [reclaim.Site.Commit].
func (s *signalSpace) commit(ctx context.Context) error {
	f, err := s.filesystem()
	if err != nil {
		return err
	}
	return f.Commit(ctx)
}

// toInt64 turns an amount of bytes into the engine's type.
func toInt64(n uint64) int64 { return int64(min(n, math.MaxInt64)) } //nolint:gosec // bounded
