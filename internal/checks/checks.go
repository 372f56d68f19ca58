// Package checks examines how a node is set up, for `cleave doctor` and `cleave allocatable`. It
// changes nothing, and needs no running cleave.
package checks

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/crio/cgroupagents"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy/criocompat"
	"github.com/cleave-cri/cleave/proxy/criocompat/nriplugin"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/snapshot"
)

// askTimeout bounds a question to the runtime or to the running cleave.
const askTimeout = 5 * time.Second

// endBypass is the remedy while the pass-through runs, which may have started by itself.
const endBypass = "run `cleave bypass --off`; `journalctl -u cleave` says why cleave has stopped"

// Examine runs all checks of `cleave doctor` for a configuration. Nothing on the node is changed, and no running
// cleave is needed. One cause gives one result: the checks that depend on it are skipped. fixedRuntime is as in
// [inspect.LookOptions].
func Examine(ctx context.Context, cfg config.Config, fixedRuntime bool) ([]doctor.Result, error) {
	results := doctor.Run(ctx, []doctor.Check{{Name: "root", Run: checkRoot}})
	if doctor.Worst(results) == doctor.Fail {
		return results, nil
	}
	found, _ := inspect.FindNode(ctx, cfg, fixedRuntime) //nolint:errcheck // the check of the runtime's socket reports it
	socket := cfg.Control.Endpoint.Path()
	absent := errors.Is(api.Socket(socket).Ping(ctx), api.ErrNotRunning)
	daemon, _ := ask.FetchStatus(ctx, api.Socket(socket)) //nolint:errcheck // the check of that socket reports it
	if absent || daemon.NoProxy != nil {
		cfg = found.Config
	}
	runtime, own := cfg.Runtime.Endpoint.Path(), cfg.Listen.Endpoint.Path()
	conn, err := upstream.Connect(runtime, upstream.Plain(runtime))
	if err != nil {
		return nil, err
	}
	e := examination{results: results, skipped: map[string]int{}}
	found.Config.Runtime = cfg.Runtime
	status, err := nodeStatus(ctx, cfg, found)
	if err != nil {
		e.results = append(e.results, doctor.Result{Check: disksCheck, Level: doctor.Warn, Reason: "usage of the disks unknown: " + err.Error(), Remedy: "check again; `cleave status` may say more"})
	} else {
		e.results = append(e.results, findingResults(status, time.Now())...)
	}
	if status.Stopped == "" {
		e.run(ctx, "", installedDisksChecks(ctx, cfg)...)
	}
	noRuntime, noCleave := "", ""
	if e.runUnlessFound(ctx, checkRuntime(runtime, conn)) != doctor.Pass {
		noRuntime = runtimes.At(runtime).Name + " is not running"
		if unixsock.Listener(ctx, runtime) > 0 {
			noRuntime = runtimes.At(runtime).Name + " does not answer"
		}
	}
	store := snapshot.NewStore(conn, cfg.Runtime.Namespace).ReadOnce()
	e.run(ctx, noRuntime, storeChecks(ctx, store, runtimeapi.NewRuntimeServiceClient(conn), noRuntime == "")...)
	if daemon.NoProxy != nil {
		noCleave = "cleave runs without the proxy"
	}
	if e.run(ctx, noCleave, checkOwnSocket(own, runtime)) == doctor.Warn {
		if other := otherOwner(ctx, own); other != "" {
			noCleave = other + " has cleave's socket"
		} else if absent {
			noCleave = "cleave is not running"
		}
	}
	startCleave := "start `cleave serve`"
	if absent && install.Bypassed(ctx, cfg) {
		startCleave = install.BypassedText + ": " + endBypass
	}
	e.run(ctx, noCleave, unixsock.CheckAnswers("control socket", "cleave", socket, startCleave, doctor.Warn), unixsock.CheckDescriptors(statefile.Owner(cfg.StateDir)))
	e.run(ctx, cmp.Or(noCleave, noRuntime), unixsock.CheckSameAccess("socket access", own, runtime))
	through := e.run(ctx, cmp.Or(noCleave, noRuntime),
		doctor.Check{Name: "cleave to runtime", Run: func(ctx context.Context) doctor.Result { return checkThrough(ctx, own) }})
	place := daemon.InPlaceOf
	if place != nil {
		e.run(ctx, "", doctor.Check{Name: "runtime's place", Run: func(context.Context) doctor.Result { return judgePlace(*place) }})
	}
	locate := locator(ctx, found, conn)
	var split *view.SnapshotterStatus
	if cfg.Snapshotter.Enabled() {
		split = inspect.SnapshotterStatus(ctx, cfg.Snapshotter.StatusEndpoint)
		e.run(ctx, "", doctor.Check{Name: "split snapshotter", Run: func(context.Context) doctor.Result { return judgeSnapshotter(split) }})
	}
	if split != nil && len(split.Away) > 0 {
		e.run(ctx, "", doctor.Check{Name: "layout", Run: func(context.Context) doctor.Result { return judgeAway(split.Away[0]) }})
	} else {
		e.run(ctx, noRuntime, doctor.Check{Name: "layout", Run: func(ctx context.Context) doctor.Result { return checkLayout(ctx, cfg.Mode, socket, locate) }})
	}
	if cfg.Mode == config.ModeCRIO {
		e.run(ctx, noRuntime, nriplugin.CheckEnabled(cfg.CRIO.NRIEndpoint.Path()))
		e.run(ctx, "", criocompat.CheckReached(own), checkAgents(cgroupagents.Running))
	}
	if place != nil {
		cfg.Listen.Endpoint = config.Endpoint(place.Socket) // the kubelet is configured with this path
	}
	for _, r := range examineKubelet(ctx, cfg, kubeletapi.Client{TokenFile: cfg.CRIO.KubeletTokenFile}.Reader(ctx), locate) {
		if r.Check == "mode cri" && r.Level == doctor.Warn && noCleave != "" { // the kubelet is not connected to it
			e.skipped[noCleave]++
			continue
		}
		if r.Check == "mode crio" && r.Remedy != "" && noCleave != "" {
			r.Remedy = "first make cleave run, as `cleave install` does, or the kubelet won't start; then " + r.Remedy
		}
		if r.Check == "mode crio" && cfg.Mode == config.ModeCRIO && passesThrough(ctx, own) {
			r = doctor.Failed(install.BypassedText+", so the kubelet does not see its disks and evicts nothing for them",
				"run `cleave bypass --off`, and restart the kubelet if it has started meanwhile; `journalctl -u cleave` says why cleave has stopped")
			if install.Diverted() {
				r = doctor.Warned(install.BypassedText+", so the kubelet is connected to containerd and sees one disk", endBypass)
			}
			r.Check = "mode crio"
		}
		saysFiguresArrive := r.Check == "mode crio" && cfg.Mode == config.ModeCRIO && r.Level == doctor.Pass
		if saysFiguresArrive && through != doctor.Pass {
			e.skipped[cmp.Or(noCleave, noRuntime, "no call gets through cleave")]++
			continue
		}
		e.results = append(e.results, r)
	}
	e.run(ctx, "", doctor.Check{Name: "host files", Run: func(ctx context.Context) doctor.Result { return checkHostFiles(ctx, cfg, locate) }})
	if cfg.Kube.Taint && cfg.Kube.TaintStyle == "" {
		e.run(ctx, "", doctor.Check{Name: "taint", Run: func(context.Context) doctor.Result {
			return doctor.Warned("it keeps DaemonSets away, and the Cluster Autoscaler may copy it and then add no node", "set kube.taintStyle to soft or autoscaler")
		}})
	}
	if status.Logs != nil {
		e.results = append(e.results, status.Logs.Result())
	}
	e.results = roomFirst(ctx, e.results, nodeAtRestart(ctx, cfg, found.Kubelet, socket, locate))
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

// runUnlessFound runs a check that a finding may have answered already. The finding then only gets its remedy, if it has no steps.
func (e *examination) runUnlessFound(ctx context.Context, check doctor.Check) doctor.Level {
	i := slices.IndexFunc(e.results, func(r doctor.Result) bool { return r.Check == check.Name })
	if i < 0 {
		return e.run(ctx, "", check)
	}
	own := doctor.Run(ctx, []doctor.Check{check})[0]
	if e.results[i].Remedy == moreInStatus && own.Remedy != "" {
		e.results[i].Remedy = own.Remedy
	}
	return e.results[i].Level
}

// passesThrough reports whether the process on a socket is `cleave serve --passthrough`, which has no control socket to ask.
func passesThrough(ctx context.Context, socket string) bool {
	return slices.Contains(process.ProgramOf(unixsock.Listener(ctx, socket)).Args, "--passthrough")
}

func checkRoot(context.Context) doctor.Result {
	if os.Geteuid() != 0 {
		return doctor.Failed("not root: all other checks need that", "run `cleave doctor` as root")
	}
	return doctor.Passed("running as root")
}
