package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/internal/runtimes"
	"github.com/cleave-cri/cleave/internal/statefile"
	"github.com/cleave-cri/cleave/internal/upstream"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy/criocompat"
	"github.com/cleave-cri/cleave/proxy/criocompat/nriplugin"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// Examine runs all checks of `cleave doctor` for a configuration. Nothing on the node is changed, and no running
// cleave is needed. One cause gives one result: the checks that depend on it are skipped. fixedRuntime is as in
// [LookOptions].
func Examine(ctx context.Context, cfg config.Config, fixedRuntime bool) ([]doctor.Result, error) {
	results := doctor.Run(ctx, []doctor.Check{{Name: "root", Run: checkRoot}})
	if doctor.Worst(results) == doctor.Fail {
		return results, nil
	}
	found, _ := FindNode(ctx, cfg, fixedRuntime) //nolint:errcheck // the check of the runtime's socket reports it
	socket := cfg.Control.Endpoint.Path()
	absent := errors.Is(api.Socket(socket).Ping(ctx), api.ErrNotRunning)
	daemon, _ := view.FetchStatus(ctx, api.Socket(socket)) //nolint:errcheck // the check of that socket reports it
	if absent || daemon.NoProxy != nil {
		cfg = found.Config
	}
	runtime, own := cfg.Runtime.Endpoint.Path(), cfg.Listen.Endpoint.Path()
	conn, err := upstream.Connect(runtime, upstream.Plain(runtime))
	if err != nil {
		return nil, err
	}
	e := examination{results: results, skipped: map[string]int{}}
	noRuntime, noCleave := "", ""
	if e.run(ctx, "", checkRuntime(runtime, conn)) != doctor.Pass {
		noRuntime = runtimes.At(runtime).Name + " is not running"
		if unixsock.Listener(ctx, runtime) > 0 {
			noRuntime = runtimes.At(runtime).Name + " does not answer"
		}
	}
	store := snapshot.NewStore(conn, cfg.Runtime.Namespace).ReadOnce()
	e.run(ctx, noRuntime, storeChecks(ctx, store, noRuntime == "")...)
	const start = "`cleave install` shows how to install it; `cleave status` works without it"
	if daemon.NoProxy != nil {
		noCleave = "cleave runs without the proxy"
	}
	if e.run(ctx, noCleave, unixsock.CheckAnswers("cleave socket", "cleave", own, start, doctor.Warn)) == doctor.Warn && absent {
		noCleave = "cleave is not running"
	}
	e.run(ctx, noCleave, unixsock.CheckAnswers("control socket", "cleave", socket, "start `cleave serve`", doctor.Warn), unixsock.CheckDescriptors(statefile.Owner(cfg.StateDir)))
	e.run(ctx, cmp.Or(noCleave, noRuntime), unixsock.CheckSameAccess("socket access", own, runtime),
		doctor.Check{Name: "cleave to runtime", Run: func(ctx context.Context) doctor.Result { return checkThrough(ctx, own) }})
	place := daemon.InPlaceOf
	if place != nil {
		e.run(ctx, "", doctor.Check{Name: "runtime's place", Run: func(context.Context) doctor.Result { return judgePlace(*place) }})
	}
	locate := locator(ctx, found, conn)
	var split *view.SnapshotterStatus
	if cfg.Snapshotter.Enabled() {
		split = snapshotterStatus(ctx, cfg.Snapshotter.StatusEndpoint)
		e.run(ctx, "", doctor.Check{Name: "split snapshotter", Run: func(context.Context) doctor.Result { return judgeSnapshotter(split) }})
	}
	if split != nil && len(split.Away) > 0 {
		e.run(ctx, "", doctor.Check{Name: "layout", Run: func(context.Context) doctor.Result { return judgeAway(split.Away[0]) }})
	} else {
		e.run(ctx, noRuntime, doctor.Check{Name: "layout", Run: func(ctx context.Context) doctor.Result { return checkLayout(ctx, cfg.Mode, socket, locate) }})
	}
	if cfg.Mode == config.ModeCRIO {
		e.run(ctx, noRuntime, nriplugin.CheckEnabled(cfg.CRIO.NRIEndpoint.Path()))
		e.run(ctx, "", criocompat.CheckReached(own))
	}
	if place != nil {
		cfg.Listen.Endpoint = config.Endpoint(place.Socket) // the kubelet is configured with this path
	}
	for _, r := range examineKubelet(ctx, cfg, kubeletapi.Client{TokenFile: cfg.CRIO.KubeletTokenFile}.Reader(ctx), locate) {
		if r.Check == "mode cri" && r.Level == doctor.Warn && noCleave != "" { // the kubelet is not connected to it
			e.skipped[noCleave]++
		} else {
			e.results = append(e.results, r)
		}
	}
	e.run(ctx, "", doctor.Check{Name: "host files", Run: func(ctx context.Context) doctor.Result { return checkHostFiles(ctx, cfg, locate) }})
	if cfg.Kube.Taint && cfg.Kube.TaintStyle == "" {
		e.run(ctx, "", doctor.Check{Name: "taint", Run: func(context.Context) doctor.Result {
			return doctor.Warned("it keeps DaemonSets away, and the Cluster Autoscaler may copy it and then add no node", "set kube.taintStyle to soft or autoscaler")
		}})
	}
	e.results = append(e.results, examineRunning(ctx, socket)...)
	e.results = roomFirst(ctx, e.results, nodeAtRestart(ctx, found.Kubelet, socket, locate))
	for _, why := range slices.Sorted(maps.Keys(e.skipped)) {
		e.results = append(e.results, doctor.Skipped(e.skipped[why], why))
	}
	return e.results, conn.Close()
}

// examination has the results of checks, and the number of those that were skipped, by reason.
type examination struct {
	results []doctor.Result
	skipped map[string]int
}

// run runs checks unless there is a reason to skip them, and returns the worst level.
func (e *examination) run(ctx context.Context, skip string, checks ...doctor.Check) doctor.Level {
	if skip != "" {
		e.skipped[skip] += len(checks)
		return doctor.Skip
	}
	results := doctor.Run(ctx, checks)
	e.results = append(e.results, results...)
	return doctor.Worst(results)
}

// checkRuntime checks that the runtime accepts connections, and answers on them.
func checkRuntime(socket string, conn grpc.ClientConnInterface) doctor.Check {
	accepts := unixsock.CheckAnswers("runtime socket", "the container runtime", socket, runtimeRemedy(socket), doctor.Fail)
	return doctor.Check{Name: accepts.Name, Run: func(ctx context.Context) doctor.Result {
		r := accepts.Run(ctx)
		if r.Level != doctor.Pass {
			return r
		}
		if err := upstream.Ping(ctx, conn); err != nil {
			return doctor.Failed(err.Error(), runtimes.At(socket).Log()+" may say why; a full disk is a common cause")
		}
		return r
	}}
}

// locator returns a function that surveys the node at its first call. The survey ends with ctx.
func locator(ctx context.Context, found node.Found, conn *grpc.ClientConn) locateFunc {
	start := sync.OnceValues(func() (*node.Once, error) {
		return node.StartOnce(ctx, found, conn, snapshot.NewReader(conn), kubeletSockets(found.Config), false)
	})
	return func(ctx context.Context) (fsstats.Layout, error) {
		once, err := start()
		if err != nil {
			return fsstats.Layout{}, err
		}
		return once.Locate(ctx)
	}
}

// examineKubelet checks the node's kubelet, if there is one.
func examineKubelet(ctx context.Context, cfg config.Config, reader kubelet.Reader, locate locateFunc) []doctor.Result {
	// A check that hangs is abandoned, so its result comes over a channel.
	found := make(chan []doctor.Check, 1)
	disks := func(s *kubelet.Settings) doctor.Check {
		return doctor.Check{Name: "disks", Run: func(ctx context.Context) doctor.Result {
			return checkDisks(ctx, cfg, locate, s)
		}}
	}
	results := doctor.Run(ctx, []doctor.Check{{Name: "kubelet", Run: func(ctx context.Context) doctor.Result {
		s, err := reader.Find(ctx, kubelet.Choice{Endpoints: kubeletSockets(cfg), Behind: cfg.Runtime.Endpoint.Path()})
		if err == nil {
			s = crio.Versioned(ctx, reader, s)
			checks := append(kubelet.Checks(s, kubeletFacts(ctx, cfg, reader, s, locate)), rightsChecks(cfg, s)...)
			found <- append(checks, disks(&s), kubeletPodsCheck(kubeletapi.Client{TokenFile: cfg.CRIO.KubeletTokenFile}, s))
		}
		if errors.Is(err, kubelet.ErrNotRunning) {
			if f, err := endpoint.Find("/"); err == nil && endpoint.Configured("/") {
				return doctor.Warned(f.Service+" is not running, so nothing is evicted, and its settings are not checked", "`journalctl -u "+f.Service+"` may say why")
			}
		}
		return kubelet.Found(s, err)
	}}})
	select {
	case checks := <-found:
		results = append(results, doctor.Run(ctx, checks)...)
	default:
		results = append(results, doctor.Run(ctx, []doctor.Check{disks(nil)})...)
	}
	return results
}

// examineRunning says which pods a running cleave holds back, and how large the logs that it has seen grow can get.
func examineRunning(ctx context.Context, socket string) (out []doctor.Result) {
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	s, err := view.FetchStatus(ctx, api.Socket(socket))
	if err != nil {
		return nil // another check reports a cleave that does not answer
	}
	for _, h := range s.HeldBack() {
		r := doctor.Warned(h.String(), "wait, or lift the hold; `cleave timeline` shows what has led to it")
		r.Check = "held pod"
		out = append(out, r)
	}
	if s.Logs != nil {
		out = append(out, s.Logs.Result())
	}
	return out
}

// kubeletPodsCheck is whether the kubelet's server lists its pods. Most kubelets
// don't allow that to their own identity, and little is lost then.
func kubeletPodsCheck(client kubeletapi.Client, s kubelet.Settings) doctor.Check {
	return doctor.Check{Name: "pods of the kubelet", Run: func(ctx context.Context) doctor.Result {
		const lost = "cleave's evictions stop if the API server is unreachable for 5 minutes"
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		switch _, err := client.Pods(ctx, s); {
		case ctx.Err() != nil:
			return doctor.Warned("the kubelet has not listed its pods within 3 s; "+lost, "check the kubelet, and the API server, which it asks who may see them")
		case err == nil:
			return doctor.Passed("the kubelet lists its pods, so cleave knows them without the API server")
		case errors.Is(err, kubeletapi.ErrNotAllowed), errors.Is(err, kubeletapi.ErrNoCredentials), errors.Is(err, kubeletapi.ErrNoServer):
			return doctor.Passed("the kubelet is not asked for its pods: %v; %s. To avoid that, use kubelet 1.37 or later, or set crio.kubeletTokenFile to a token with access to nodes/pods", err, lost)
		default:
			return doctor.Warned(fmt.Sprintf("ask the kubelet for its pods: %v; %s", err, lost), "check that the kubelet answers on its own port")
		}
	}}
}

// kubeletFacts collects the facts around a kubelet that the checks need.
func kubeletFacts(ctx context.Context, cfg config.Config, reader kubelet.Reader, s kubelet.Settings, locate locateFunc) kubelet.Facts {
	f := kubelet.Facts{Mode: string(cfg.Mode), Socket: cfg.Listen.Endpoint.Path(), Kubeadm: kubelet.UsesKubeadm("/")}
	if cfg.Mode == config.ModeCRIO {
		f.Socket = crio.Endpoint
	}
	reader.Surroundings(ctx, s.PID, &f)
	for _, path := range kubelet.KubeadmSockets() {
		if owner, answers := ownerOf(ctx, reader, path); answers {
			if owner == "systemd" && cfg.Mode == config.ModeCRIO && path == criocompat.Socket {
				owner = "cleave" // the kernel names the process that made the socket, here for cleave.socket
			}
			f.Sockets = append(f.Sockets, kubelet.Socket{Path: path, Owner: owner})
		}
	}
	// In another mount namespace the kubelet's paths mean something else.
	if f.SameMounts != nil && *f.SameMounts {
		prober := fsstats.NewProber()
		f.NodeFS, f.Logs = diskAt(prober, s.RootDir.Value), diskAt(prober, s.PodLogsDir.Value)
		if layout, _, err := layoutNow(ctx, cfg.Control.Endpoint.Path(), locate); err == nil {
			f.WrongLayout, f.ImageFS = crio.ThreeDisks(layout), diskWith(layout, fsstats.ImageFS)
		}
	}
	const containerdRoot = "/var/lib/containerd"
	models := [][2]string{{cfg.Listen.Endpoint.Path(), cfg.Runtime.Endpoint.Path()}}
	if cfg.Snapshotter.Enabled() {
		models = append(models, [2]string{cfg.Snapshotter.ImageRoot, containerdRoot}, [2]string{cfg.Snapshotter.ContainerRoot, containerdRoot})
	}
	f.SELinux = kubelet.LookSELinux("/sys/fs/selinux", models)
	return f
}

// ownerOf says whether a process answers on a socket, and that process's name if the kernel reports
// it.
func ownerOf(ctx context.Context, reader kubelet.Reader, path string) (owner string, answers bool) {
	if alive, err := unixsock.Alive(path); err != nil || !alive {
		return "", false
	}
	if pid := unixsock.Listener(ctx, path); pid > 0 {
		owner = reader.NameOf(pid)
	}
	return owner, true
}

// diskAt is the filesystem of a path, nil if it is not known.
func diskAt(prober *fsstats.Prober, path string) *kubelet.Disk {
	fs, err := prober.FilesystemOf(path)
	if err != nil {
		return nil
	}
	return diskOf(fs)
}

func diskOf(fs fsstats.Filesystem) *kubelet.Disk {
	d := &kubelet.Disk{Device: fs.Device.String(), CapacityBytes: fs.CapacityBytes, AttainableBytes: fs.CapacityBytes, Inodes: fs.InodesTotal}
	if fs.FreeBytes > fs.AvailableBytes {
		d.AttainableBytes -= min(d.AttainableBytes, fs.FreeBytes-fs.AvailableBytes)
	}
	return d
}

func checkRoot(context.Context) doctor.Result {
	if os.Geteuid() != 0 {
		return doctor.Failed("not root: all other checks need that", "run `cleave doctor` as root")
	}
	return doctor.Passed("running as root")
}

// checkThrough calls the runtime through cleave's own socket.
func checkThrough(ctx context.Context, socket string) doctor.Result {
	conn, err := upstream.Connect(socket, upstream.Plain(socket))
	if err != nil {
		return doctor.Failed(err.Error(), "start `cleave serve`")
	}
	s := runtimeStatus(ctx, conn, socket)
	if err := conn.Close(); err != nil {
		return doctor.Failed(err.Error(), "start `cleave serve`")
	}
	if s.Error != "" {
		return doctor.Warned("the runtime does not answer through cleave: "+s.Error, "start `cleave serve` and the runtime")
	}
	return doctor.Passed("%s %s answers through cleave", s.Name, s.Version)
}

// locateFunc finds the filesystems of the node's roles.
type locateFunc func(context.Context) (fsstats.Layout, error)

// checkLayout judges which of the node's roles share a filesystem.
func checkLayout(ctx context.Context, mode config.Mode, control string, locate locateFunc) doctor.Result {
	layout, problem, err := layoutNow(ctx, control, locate)
	switch {
	case errors.Is(err, node.ErrImagesUnknown):
		return doctor.Warned("layout unknown: "+err.Error(), "start the runtime, or set filesystems.imagefs in the configuration")
	case errors.Is(err, errPaths):
		return doctor.Failed(err.Error(), "correct the paths under filesystems in the configuration")
	case err != nil:
		return doctor.Failed(err.Error(), "look at the log of `cleave serve`")
	}
	if reason := crio.ThreeDisks(layout); reason != "" && mode == config.ModeCRIO {
		return doctor.Failed("mode crio can't work here: "+reason, crio.ThreeDisksRemedy)
	}
	return judgeLayout(layout, problem)
}

// errPaths says that the configured paths can't be examined.
var errPaths = errors.New("check the configured paths")

// layoutNow asks the running cleave for the layout; if none runs, it looks itself.
func layoutNow(ctx context.Context, socket string, locate locateFunc) (layout fsstats.Layout, problem string, err error) {
	status, err := view.FetchStatus(ctx, api.Socket(socket))
	if err == nil {
		return fsstats.Layout{Places: status.Roles}, status.Problem, nil
	}
	if !errors.Is(err, api.ErrNoCleave) {
		return fsstats.Layout{}, "", err
	}
	layout, err = locate(ctx)
	if err != nil && !errors.Is(err, node.ErrImagesUnknown) {
		err = fmt.Errorf("%w: %w", errPaths, err)
	}
	return layout, "", err
}

func judgeSnapshotter(s *view.SnapshotterStatus) doctor.Result {
	if len(s.Problems) == 0 {
		return doctor.Passed("roots and containerd verified")
	}
	return doctor.Failed(strings.Join(s.Problems, "; "), "`cleave snapshotter status` says more")
}

// judgeAway is the result for a layout with a missing root.
func judgeAway(away view.RootAway) doctor.Result {
	return doctor.Failed(fmt.Sprintf("layout unknown, a root of the split snapshotter is unavailable: %s: %s", away.Path, away.Reason), away.Remedy)
}

func judgeLayout(layout fsstats.Layout, problem string) doctor.Result {
	kind := layout.Kind()
	var places, notes []string
	for _, p := range layout.Places {
		places = append(places, fmt.Sprintf("%s on %s", p.Role, p.Filesystem.Device))
		if p.Note != "" {
			notes = append(notes, fmt.Sprintf("%s: %s", p.Role, p.Note))
		}
	}
	if problem != "" {
		notes = append(notes, problem)
	}
	switch {
	case kind == fsstats.LayoutUnknown:
		return doctor.Failed("the filesystem of a role is unknown", "correct the paths under filesystems in the configuration")
	case len(notes) > 0:
		return doctor.Warned(fmt.Sprintf("%s (%s); %s", kind, strings.Join(places, ", "), strings.Join(notes, "; ")),
			"correct the paths under filesystems in the configuration, or make the missing folders")
	default:
		return doctor.Passed("%s (%s)", kind, strings.Join(places, ", "))
	}
}
