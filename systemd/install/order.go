package install

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// verbTryRestart restarts a unit only if it runs, so it does not end a bypass.
const verbTryRestart = "try-restart"

const reloadTitle = "make systemd reload its units"

// order returns the steps that remove a difference. It reads nothing.
//
// Steps are undone in reverse order. So what makes restored files take effect is a step of its own before their edits, with
// only an Undo.
func order(w Wish, d difference) ([]transaction.Step, error) {
	// systemd takes over a path even if another process listens there.
	if d.edit(ofContainerd, purposeRedirect) != nil && (d.units[systemd.Socket].Active || d.units[systemd.Service].Active) {
		return nil, fmt.Errorf("cleave is already running and would take containerd's socket too early: run `systemctl stop %s %s` first", systemd.Socket, systemd.Service)
	}
	p := &planner{w: w, d: d}
	p.firstBoot()
	if d.kubelet.fromCleave { // a rollback can connect it again only after cleave's socket is restored
		p.undoKubelet()
	}
	p.cleaveFiles()
	p.snapshotter()
	p.beginMove()
	if w.Redirect != nil && w.Kubelet.Service != "" {
		p.add(transaction.Step{Title: "check that the kubelet works with the runtime", Undo: check(CheckKubelet, w.Kubelet.Endpoint, w.Kubelet.Service)})
	}
	p.containerd()
	p.switchOver()
	p.cleave()
	if !d.kubelet.fromCleave {
		p.undoKubelet()
	}
	p.kubelet()
	p.endMove()
	return p.steps, nil
}

// planner collects the steps of [order].
type planner struct {
	w     Wish
	d     difference
	steps []transaction.Step
}

func (p *planner) add(s transaction.Step) { p.steps = append(p.steps, s) }

func do(verb string, args ...string) []transaction.Action {
	return []transaction.Action{{Verb: verb, Args: args}}
}

func check(what string, args ...string) []transaction.Action {
	return do(VerbCheck, append([]string{what}, args...)...)
}

// write adds the edits of a group.
func (p *planner) write(g group) {
	for _, e := range p.d.files[g] {
		verb := "change"
		switch {
		case e.Before == nil:
			verb = "write"
		case e.After == nil:
			verb = "delete"
		}
		p.add(transaction.Step{Title: verb + " " + e.Path, Edit: &e})
	}
}

// restarts reports whether one of the steps so far restarts a unit.
func (p *planner) restarts(unit string) bool {
	return slices.ContainsFunc(p.steps, func(s transaction.Step) bool { return slices.ContainsFunc(s.Do, isAction(VerbRestart, unit)) })
}

// firstBoot comes first, so that it is undone last: its unit has to run again after an interrupted uninstall.
func (p *planner) firstBoot() {
	if p.d.enablesFirstBoot {
		p.add(transaction.Step{Title: reloadTitle, Undo: do(VerbDaemonReload)})
	}
	p.write(ofFirstBoot)
	if p.d.enablesFirstBoot {
		p.add(transaction.Step{Title: "enable " + systemd.FirstBoot, Do: do(VerbEnable, systemd.FirstBoot), Undo: do(VerbDisable, systemd.FirstBoot)})
	}
}

// cleaveFiles writes the units and the configuration, and makes systemd read them.
func (p *planner) cleaveFiles() {
	if len(p.d.files[ofCleave]) == 0 && p.restartCleave() == nil {
		return
	}
	reload := do(VerbDaemonReload)
	if p.d.edit(ofContainerd, purposeRedirect) != nil && p.d.units[systemd.SnapshotterService].Active {
		// The snapshotter uses the containerd socket in its configuration.
		reload = append(reload, do(VerbRestart, systemd.SnapshotterService)...)
	}
	p.add(transaction.Step{Title: reloadTitle, Undo: slices.Concat(reload, p.restartCleave())})
	p.write(ofCleave)
	p.add(transaction.Step{Title: reloadTitle, Do: reload})
}

// restartCleave makes a running cleave use its new files and disks; nil if it need not restart. A handover would keep the old
// process's mounts and capabilities. The socket stays open unless it changes, which it can only while cleave does not run.
func (p *planner) restartCleave() []transaction.Action {
	splits := p.d.moves && p.w.Disks.Images != ""
	switch {
	case !p.d.units[systemd.Service].Active, len(p.d.files[ofCleave]) == 0 && !splits:
		return nil
	case p.d.installed && !p.d.changesSocket():
		return do(verbTryRestart, systemd.Service)
	case p.d.units[systemd.Socket].Active:
		return slices.Concat(do(VerbStop, systemd.Socket, systemd.Service), do(VerbStart, systemd.Socket), do(VerbStart, systemd.Service))
	}
	return slices.Concat(do(VerbStop, systemd.Service), do(VerbStart, systemd.Service))
}

// snapshotter starts the split snapshotter. Before a move it has no database, so only its socket starts.
func (p *planner) snapshotter() {
	units, up := []string{systemd.SnapshotterSocket, systemd.SnapshotterService}, UnitState{Enabled: true, Active: true}
	switch {
	case p.w.ContainerdDropIn == nil:
	case p.d.installed && p.d.units[units[0]] == up && p.d.units[units[1]] == up:
	case !p.d.moves:
		p.bringUp(units, check(CheckSnapshotter))
	default:
		p.enable(units)
		if !p.d.units[systemd.SnapshotterSocket].Active {
			p.add(transaction.Step{Title: "start " + units[0], Do: do(VerbStart, units[0]), Undo: do(VerbStop, units...)})
		}
	}
}

// runtimeBefore is the socket of the runtime before the plan's steps.
func (p *planner) runtimeBefore() string {
	if p.d.edit(ofContainerd, purposeRedirect) != nil {
		return p.w.Redirect.From
	}
	return p.w.Runtime
}

func (p *planner) restartContainerd(socket string) []transaction.Action {
	return slices.Concat(do(VerbRestart, p.w.ContainerdUnit), check(CheckRuntime, socket))
}

// containerd makes containerd use the split snapshotter, or listen elsewhere, or both with one restart.
func (p *planner) containerd() {
	if len(p.d.files[ofContainerd]) == 0 {
		return
	}
	var without, with []string
	if r := p.w.Redirect; p.d.edit(ofContainerd, purposeRedirect) != nil {
		without, with = append(without, "listen on "+r.From), append(with, "listen on "+r.To)
	}
	switch e := p.d.edit(ofContainerd, purposeContainerd); {
	case e == nil:
	case e.Before == nil:
		without, with = append(without, "stop using the split snapshotter"), append(with, "use the split snapshotter")
	default:
		without, with = append(without, "read its old drop-in"), append(with, "read its new drop-in")
	}
	undo := p.restartContainerd(p.runtimeBefore())
	if p.d.moves { // a move that has failed would fail again
		undo = append(p.w.Disks.do(DisksCancel), undo...)
	}
	p.add(transaction.Step{Title: "make containerd " + strings.Join(without, " and "), Undo: undo})
	p.write(ofContainerd)
	p.add(transaction.Step{Title: "make containerd " + strings.Join(with, " and "), Do: p.restartContainerd(p.w.Runtime)})
}

// cleave starts or restarts it. That comes after containerd's change, so that it tells the kubelet of the disks as they are then.
func (p *planner) cleave() {
	if p.w.Place != nil {
		p.add(transaction.Step{Title: "check that clients reach the runtime", Undo: check(CheckRuntime, p.w.Place.Socket)})
	}
	if restart := p.restartCleave(); restart != nil {
		p.add(transaction.Step{Title: "restart cleave", Do: restart})
	}
	p.bringUp([]string{systemd.Socket, systemd.Service}, check(CheckCleave, p.w.Setting.Listen))
}

func (p *planner) enable(units []string) {
	for _, u := range units {
		if !p.d.units[u].Enabled {
			p.add(transaction.Step{Title: "enable " + u, Do: do(VerbEnable, u), Undo: do(VerbDisable, u)})
		}
	}
}

// bringUp enables and starts units that are not yet enabled or active.
func (p *planner) bringUp(units []string, checks []transaction.Action) {
	p.enable(units)
	var started []string
	for _, u := range units {
		if p.d.units[u].Active {
			continue
		}
		// A service and the socket that would restart it are stopped together.
		started = append(started, u)
		stopped := slices.Clone(started)
		if u == systemd.Service {
			stopped = append(stopped, systemd.Passthrough) // which may have taken its place
		}
		p.add(transaction.Step{Title: "start " + u, Do: do(VerbStart, u), Undo: do(VerbStop, stopped...)})
	}
	p.add(transaction.Step{Title: "check that " + units[len(units)-1] + " answers", Do: checks})
}

// restartKubelet makes the kubelet read its files, which then have an endpoint.
func (p *planner) restartKubelet(endpoint string) (actions []transaction.Action) {
	inAdminDir := func(e transaction.Edit) bool { return strings.HasPrefix(e.Path, systemd.AdminDir+"/") }
	if p.w.Kubelet.InUnit || slices.ContainsFunc(p.d.files[ofKubelet], inAdminDir) {
		actions = do(VerbDaemonReload)
	}
	service := p.d.kubelet.service
	return slices.Concat(actions, do(VerbRestart, service), check(CheckKubelet, endpoint, service))
}

func (p *planner) undoKubelet() {
	if len(p.d.files[ofKubelet]) == 0 {
		return
	}
	title := "connect the kubelet to the runtime again"
	if p.d.kubelet.fromCleave {
		title = "give the kubelet its former endpoint"
	}
	p.add(transaction.Step{Title: title, Undo: p.restartKubelet(p.d.kubelet.from)})
}

// kubelet makes the kubelet use the wanted endpoint, and checks that it does.
func (p *planner) kubelet() {
	w := p.w
	switch {
	case w.Place != nil:
		if w.Place.Kubelet != "" { // it is connected to the runtime
			p.add(transaction.Step{Title: "make the kubelet reconnect", Do: do(VerbRestart, w.Place.Kubelet)})
		}
		checks := slices.Concat(check(CheckRuntime, w.Place.Socket), check(CheckPlace, w.Place.Socket, w.Setting.Listen))
		p.add(transaction.Step{Title: "check that clients of " + w.Place.Socket + " reach cleave", Do: checks})
	case w.Redirect != nil && w.Kubelet.Service != "":
		p.add(transaction.Step{Title: "check that the kubelet works with cleave", Do: check(CheckKubelet, w.Kubelet.Endpoint, w.Kubelet.Service)})
	case len(p.d.files[ofKubelet]) > 0:
		title := "connect the kubelet to cleave"
		if !w.setsEndpoint() {
			title = "connect the kubelet to the runtime"
		}
		p.write(ofKubelet)
		p.add(transaction.Step{Title: title, Do: p.restartKubelet(p.d.kubelet.to)})
	}
}
