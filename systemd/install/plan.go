// Package install installs and uninstalls cleave on a node: which files are changed and which units
// started, in which order, as a plan that is a value and can be shown; and its execution, which
// either completes or restores everything.
//
// The caller provides what it has to know about a node, and everything that it does besides
// changing files goes through [transaction.Performer]. internal/install provides both; of this
// module it imports systemd and the packages below itself.
package install

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// The verbs of actions.
const (
	VerbDaemonReload = "daemon-reload"
	VerbEnable       = "enable"
	VerbDisable      = "disable"
	VerbStart        = "start"
	VerbStop         = "stop"
	VerbRestart      = "restart"
	// VerbCheck checks whether something works, and waits some time for it: see the words that can
	// follow it.
	VerbCheck = "check"
	// VerbRelease removes the split snapshotter's snapshots through containerd.
	VerbRelease = "release-snapshots"
)

// The possible checks.
const (
	// CheckCleave: the runtime answers a call through cleave's socket, whose path follows.
	CheckCleave = "cleave"
	// CheckRuntime: the runtime itself answers on the socket whose path follows.
	CheckRuntime = "runtime"
	// CheckSnapshotter: the split snapshotter runs and may write.
	CheckSnapshotter = "snapshotter"
	// CheckKubelet: a kubelet runs, with the endpoint that follows, as the unit that follows that,
	// and keeps running.
	CheckKubelet = "kubelet"
	// CheckPlace: the runtime's socket, whose path follows, leads to cleave's, whose path follows
	// next, and no kubelet is connected past it.
	CheckPlace = "place"
)

// Purposes of edits.
const (
	purposeUnit       = "unit"
	purposeConfig     = "config"
	purposeContainerd = "containerd"
	purposeRedirect   = "redirect"
	purposeKubelet    = "kubelet"
)

// UnitState is the state of a unit.
type UnitState struct{ Enabled, Active bool }

// Wish is the desired state, and what is known of the node. It is a plain value.
type Wish struct {
	// Root is the root of the node's files; "/".
	Root string
	// Mode is cri, crio or observe.
	Mode string
	// Kubelet is how the node's kubelet gets its runtime's endpoint. In mode observe it is left
	// unchanged.
	Kubelet endpoint.Finding
	// Endpoint is the new endpoint for the kubelet.
	Endpoint string
	// Runtime is the path of the runtime's own socket.
	Runtime string
	// Executable is the path of the program.
	Executable string
	// Setting are the node's settings for the units.
	Setting systemd.Setting
	// ConfigPath is cleave's configuration file, Example its content if there is none yet,
	// ConfiguredMode the mode in an existing one.
	ConfigPath     string
	Example        []byte
	ConfiguredMode string
	// ContainerdUnit is the unit to restart, ContainerdPath and ContainerdDropIn the file that it
	// needs; only with the split snapshotter.
	ContainerdUnit   string
	ContainerdPath   string
	ContainerdDropIn []byte
	// Redirect makes cleave take containerd's socket; nil leaves that where it is.
	Redirect *Redirect
	// Place makes cleave take the place of a runtime that can't be configured to listen elsewhere;
	// nil leaves the sockets' names.
	Place *Place
	// Disks moves containerd's files to other disks; nil leaves them where they are. It needs ContainerdUnit.
	Disks *Disks
	// KubeletConfig is the configuration file that the kubelet will get when its node joins a cluster, if cleave must not
	// start before that. Only [MakeOffline] uses it.
	KubeletConfig string
	// Notes are messages for the user.
	Notes []string
	// States are the present states of cleave's units; a missing one is neither enabled nor active.
	States map[string]UnitState
}

// Redirect is the move of containerd's socket: the kubelet, and other clients of that socket, need
// no change and reach cleave.
type Redirect struct {
	// From is the path of containerd's socket before, To after.
	From, To string
	// Path and DropIn are the configuration file that containerd needs for it.
	Path   string
	DropIn []byte
}

// Place is the socket of a runtime that can't be configured to listen elsewhere. cleave's socket
// and the runtime's exchange their names.
type Place struct {
	// Socket is the runtime's socket, Behind the name that it then gets.
	Socket, Behind string
	// Kubelet is the unit to restart, whose kubelet is connected to the runtime; empty if there is
	// none.
	Kubelet string
	// NodeFS is the kubelet's root folder for cleave's configuration; empty keeps the configured
	// one.
	NodeFS string
}

// Plan has the steps in their order. It is a value: making one changes nothing.
type Plan struct {
	Steps []transaction.Step
	// Notes are messages for the user: what is not obvious, and what is left to do by hand.
	Notes []string
	// note is stored in the record.
	note map[string]string
	kind string
	// leave are folders that the install created.
	leave []string
	// again says that the node already has a record; earlier are the steps of that record that stay
	// as they are, and made its folders.
	again   bool
	earlier []transaction.Step
	made    []string
	// offline says that of all actions only enabling is performed.
	offline bool
	// reverts says that the steps are those that undo an unfinished install.
	reverts bool
	// resumes says that the steps are the rest of an unfinished transaction.
	resumes bool
}

// Empty says that there is nothing to do.
func (p Plan) Empty() bool { return len(p.Steps) == 0 }

// Make plans an install. Errors say what prevents it.
func Make(w Wish) (Plan, error) {
	p := &planner{root: w.Root, plan: Plan{kind: kindInstall, Notes: slices.Concat(w.Kubelet.Notes, w.Notes)}}
	if err := p.units(w); err != nil {
		return Plan{}, err
	}
	switch snapshotter := []string{systemd.SnapshotterSocket, systemd.SnapshotterService}; {
	case w.ContainerdDropIn == nil:
	case w.Disks == nil:
		p.bringUp(snapshotter, w.States, check(CheckSnapshotter))
	default:
		p.enable(snapshotter, w.States)
		p.add(transaction.Step{Title: "start " + snapshotter[0], Do: do(VerbStart, snapshotter[0]), Undo: do(VerbStop, snapshotter...)})
	}
	if w.Disks != nil {
		if err := p.beginMove(w); err != nil {
			return Plan{}, err
		}
	}
	if w.Redirect != nil && w.Kubelet.Service != "" {
		p.add(transaction.Step{Title: "check that the kubelet works with the runtime", Undo: check(CheckKubelet, w.Kubelet.Endpoint, w.Kubelet.Service)})
	}
	if err := p.containerd(w); err != nil {
		return Plan{}, err
	}
	if w.Disks != nil {
		p.switchOver(w)
	}
	if w.Place != nil {
		p.add(transaction.Step{Title: "check that clients reach the runtime", Undo: check(CheckRuntime, w.Place.Socket)})
	}
	p.bringUp([]string{systemd.Socket, systemd.Service}, w.States, check(CheckCleave, w.Setting.Listen))
	switch {
	case w.Place != nil:
		p.place(w)
	case w.Redirect != nil && w.Kubelet.Service != "":
		p.add(transaction.Step{Title: "check that the kubelet works with cleave", Do: check(CheckKubelet, w.Kubelet.Endpoint, w.Kubelet.Service)})
	case w.Redirect == nil && w.Mode != "observe":
		if err := p.kubelet(w); err != nil {
			return Plan{}, err
		}
	}
	if w.Disks != nil {
		p.endMove(w)
	}
	p.plan.note = map[string]string{
		"mode": w.Mode, "kubelet": w.Kubelet.Service, "endpoint": w.Kubelet.Endpoint,
	}
	return p.plan, nil
}

type planner struct {
	root string
	plan Plan
}

func (p *planner) add(s transaction.Step) { p.plan.Steps = append(p.plan.Steps, s) }

func do(verb string, args ...string) []transaction.Action {
	return []transaction.Action{{Verb: verb, Args: args}}
}

func check(what string, args ...string) []transaction.Action {
	return do(VerbCheck, append([]string{what}, args...)...)
}

// units writes missing units and the configuration, and makes systemd read them.
func (p *planner) units(w Wish) error {
	units, err := systemd.Units(w.Executable)
	if err != nil {
		return err
	}
	dropIns, err := systemd.DropIns(w.Setting)
	if err != nil {
		return err
	}
	var edits []transaction.Edit
	for _, f := range units {
		packaged, err := readFile(w.Root, filepath.Join(systemd.VendorDir, f.Name))
		if err != nil {
			return err
		}
		if packaged != nil && string(*packaged) == string(f.Content) {
			own, err := readFile(w.Root, filepath.Join(systemd.AdminDir, f.Name))
			if err != nil {
				return err
			}
			if own == nil {
				continue // the package installed it
			}
		}
		edits = append(edits, newFile(filepath.Join(systemd.AdminDir, f.Name), f.Content, purposeUnit))
	}
	for _, f := range dropIns {
		if w.Disks == nil || f.Name != systemd.RootsDropIn {
			edits = append(edits, dropInEdit(f))
		}
	}
	flags, err := systemd.PassthroughFlags(w.Setting.Listen, w.Runtime)
	if err != nil {
		return err
	}
	if flags != nil {
		edits = append(edits, newFile(systemd.PassthroughFile, flags, purposeConfig))
	}
	config, err := p.config(w)
	if err != nil {
		return err
	}
	if config != nil {
		edits = append(edits, *config)
	}
	steps, err := p.edits(edits)
	if err != nil || len(steps) == 0 {
		return err
	}
	// When undoing, systemd reads its units after all of them are restored.
	read := append(do(VerbDaemonReload), restartUnits(w.States)...)
	if w.Redirect != nil && w.States[systemd.SnapshotterService].Active {
		// The snapshotter uses the containerd socket in its configuration.
		read = append(read, do(VerbRestart, systemd.SnapshotterService)...)
	}
	p.add(transaction.Step{Title: "make systemd reload its units", Undo: read})
	p.plan.Steps = append(p.plan.Steps, steps...)
	p.add(transaction.Step{Title: "make systemd reload its units", Do: read})
	return nil
}

// restartUnits makes a running cleave use its new files. Its socket can be recreated only while it
// does not run.
func restartUnits(states map[string]UnitState) []transaction.Action {
	if !states[systemd.Service].Active {
		return nil
	}
	units := []string{systemd.Service}
	if states[systemd.Socket].Active {
		units = []string{systemd.Socket, systemd.Service}
	}
	out := do(VerbStop, units...)
	if states[systemd.Socket].Active {
		out = append(out, do(VerbStart, systemd.Socket)...)
	}
	return append(out, do(VerbStart, systemd.Service)...)
}

func newFile(path string, content []byte, purpose string) transaction.Edit {
	return transaction.Edit{Path: path, After: &content, Mode: 0o644, Purpose: purpose}
}

// edits returns the steps of those edits that change a file.
func (p *planner) edits(edits []transaction.Edit) (steps []transaction.Step, _ error) {
	for _, e := range edits {
		s, err := p.edit(e)
		if err != nil {
			return nil, err
		}
		if s != nil {
			steps = append(steps, *s)
		}
	}
	return steps, nil
}

// edit makes a step of an edit whose Before is not set yet; nil if the file already has the right
// content.
func (p *planner) edit(e transaction.Edit) (*transaction.Step, error) {
	now, err := readFile(p.root, e.Path)
	if err != nil {
		return nil, err
	}
	e.Before = now
	if equal(now, e.After) {
		return nil, nil
	}
	verb := "change"
	switch {
	case now == nil:
		verb = "write"
	case e.After == nil:
		verb = "delete"
	}
	return &transaction.Step{Title: verb + " " + e.Path, Edit: &e}, nil
}

// config sets the mode in the configuration file, what a move needs, and if cleave takes containerd's
// place the two endpoints, and nothing else.
func (p *planner) config(w Wish) (*transaction.Edit, error) {
	now, err := readFile(w.Root, w.ConfigPath)
	if err != nil {
		return nil, err
	}
	text := w.Example
	if now != nil {
		text = *now
	}
	values := w.Disks.settings()
	if now == nil || w.ConfiguredMode != w.Mode {
		values = append(values, setting{key: "mode", value: w.Mode})
	}
	if r := w.Redirect; r != nil {
		values = append(values, setting{"runtime", "endpoint", "unix://" + r.To}, setting{"listen", "endpoint", "unix://" + r.From})
	}
	if l := w.Place; l != nil {
		values = append(values, setting{"runtime", "endpoint", "unix://" + l.Behind}, setting{"listen", "endpoint", "unix://" + w.Setting.Listen})
		if l.NodeFS != "" {
			values = append(values, setting{"filesystems", "nodefs", l.NodeFS})
		}
	}
	if len(values) == 0 {
		return nil, nil
	}
	for _, v := range values {
		if text, err = v.put(text); err != nil {
			return nil, fmt.Errorf("%s: %w", w.ConfigPath, err)
		}
	}
	e := newFile(w.ConfigPath, text, purposeConfig)
	return &e, nil
}

// containerd makes containerd use the split snapshotter, or listen elsewhere, or both with one
// restart.
func (p *planner) containerd(w Wish) error {
	var edits []transaction.Edit
	var without, with []string
	before, after := w.Runtime, w.Runtime
	if r := w.Redirect; r != nil {
		// systemd takes over a path even if another process listens there.
		if w.States[systemd.Socket].Active || w.States[systemd.Service].Active {
			return fmt.Errorf("cleave is already running and would take containerd's socket too early: run `systemctl stop %s %s` first", systemd.Socket, systemd.Service)
		}
		edits = append(edits, newFile(r.Path, r.DropIn, purposeRedirect))
		before, after = r.From, r.To
		without, with = append(without, "listen on "+r.From), append(with, "listen on "+r.To)
	}
	// Last, so that it is undone first: its snapshots are removed through containerd while that is
	// still on the socket in cleave's configuration, even after a power cut.
	if w.ContainerdDropIn != nil {
		edits = append(edits, newFile(w.ContainerdPath, w.ContainerdDropIn, purposeContainerd))
		without, with = append(without, "stop using the split snapshotter"), append(with, "use the split snapshotter")
	}
	steps, err := p.edits(edits)
	if err != nil || len(steps) == 0 {
		return err
	}
	restart := func(socket string) []transaction.Action {
		return append(do(VerbRestart, w.ContainerdUnit), check(CheckRuntime, socket)...)
	}
	undo := restart(before)
	if w.Disks != nil { // a move that has failed would fail again
		undo = append(w.Disks.do(DisksCancel), undo...)
	}
	p.add(transaction.Step{Title: "make containerd " + strings.Join(without, " and "), Undo: undo})
	p.plan.Steps = append(p.plan.Steps, steps...)
	p.add(transaction.Step{Title: "make containerd " + strings.Join(with, " and "), Do: restart(after)})
	return nil
}

// place makes the kubelet reconnect, because it is connected to the runtime, and checks that
// callers reach cleave.
func (p *planner) place(w Wish) {
	if k := w.Place.Kubelet; k != "" {
		p.add(transaction.Step{Title: "make the kubelet reconnect", Do: do(VerbRestart, k)})
	}
	p.add(transaction.Step{Title: "check that clients of " + w.Place.Socket + " reach cleave", Do: slices.Concat(
		check(CheckRuntime, w.Place.Socket), check(CheckPlace, w.Place.Socket, w.Setting.Listen))})
}

func (p *planner) enable(units []string, states map[string]UnitState) {
	for _, u := range units {
		if !states[u].Enabled {
			p.add(transaction.Step{Title: "enable " + u, Do: do(VerbEnable, u), Undo: do(VerbDisable, u)})
		}
	}
}

// bringUp enables and starts units that are not yet enabled or active.
func (p *planner) bringUp(units []string, states map[string]UnitState, checks []transaction.Action) {
	p.enable(units, states)
	var started []string
	for _, u := range units {
		if !states[u].Active {
			// A service and the socket that would restart it are stopped together.
			started = append(started, u)
			stopped := slices.Clone(started)
			if u == systemd.Service {
				stopped = append(stopped, systemd.Passthrough) // which may have taken its place
			}
			p.add(transaction.Step{Title: "start " + u, Do: do(VerbStart, u), Undo: do(VerbStop, stopped...)})
		}
	}
	p.add(transaction.Step{Title: "check that " + units[len(units)-1] + " answers", Do: checks})
}

// kubelet configures cleave's socket in the kubelet, and restarts it.
func (p *planner) kubelet(w Wish) error {
	changes, err := w.Kubelet.Set(w.Endpoint)
	if err != nil {
		return err
	}
	if len(changes) == 0 {
		return nil
	}
	var reload []transaction.Action
	if w.Kubelet.InUnit {
		reload = do(VerbDaemonReload)
	}
	restart := func(endpoint string) []transaction.Action {
		return slices.Concat(reload, do(VerbRestart, w.Kubelet.Service), check(CheckKubelet, endpoint, w.Kubelet.Service))
	}
	p.add(transaction.Step{Title: "connect the kubelet to the runtime again", Undo: restart(w.Kubelet.Endpoint)})
	for _, c := range changes {
		after := []byte(c.After)
		s, err := p.edit(transaction.Edit{Path: c.Path, After: &after, Mode: 0o644, Purpose: purposeKubelet, Old: c.Old, New: c.New})
		if err != nil {
			return err
		}
		if s == nil {
			continue
		}
		if was := s.Edit.Before; (was == nil) != (c.Before == nil) || was != nil && string(*was) != *c.Before {
			return fmt.Errorf("%s: %w: run the command again", c.Path, transaction.ErrChanged)
		}
		p.add(*s)
	}
	p.add(transaction.Step{Title: "connect the kubelet to cleave", Do: restart(w.Endpoint)})
	return nil
}

// Write shows a plan: each file as a diff, each action on a line.
func (p Plan) Write(w io.Writer) error { return p.write(w, true) }

// WriteBrief is [Plan.Write] without the text of cleave's own units, which is most of a plan.
func (p Plan) WriteBrief(w io.Writer) error { return p.write(w, false) }

func (p Plan) write(w io.Writer, withUnits bool) error {
	var b strings.Builder
	n := 0
	for _, s := range p.Steps {
		if !p.shown(s) {
			continue // only for undoing
		}
		n++
		fmt.Fprintf(&b, "%d. %s\n", n, s.Title)
		if s.Edit != nil && (withUnits || !isOwnUnit(*s.Edit)) {
			b.WriteString(showEdit(*s.Edit))
		}
		for _, a := range s.Do {
			if a.Verb != VerbDisks { // the title says it
				fmt.Fprintf(&b, "   %s\n", showAction(a))
			}
		}
	}
	for _, note := range p.Notes {
		fmt.Fprintf(&b, "Note: %s.\n", note)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func isOwnUnit(e transaction.Edit) bool {
	return filepath.Dir(e.Path) == systemd.AdminDir && strings.HasPrefix(filepath.Base(e.Path), "cleave") && (e.Before == nil || e.After == nil)
}

func showAction(a transaction.Action) string {
	if a.Verb == VerbRelease {
		return "only unpacked image layers are deleted"
	}
	if a.Verb != VerbCheck {
		return "systemctl " + a.String()
	}
	is := func(check string, args int) bool { return len(a.Args) == 1+args && a.Args[0] == check }
	switch {
	case is(CheckCleave, 1):
		return "wait until containerd answers through " + a.Args[1]
	case is(CheckRuntime, 1):
		return "wait until containerd answers on " + a.Args[1]
	case is(CheckSnapshotter, 0):
		return "wait until the split snapshotter reports its status"
	case is(CheckKubelet, 2):
		return "wait until " + a.Args[2] + " keeps running with " + a.Args[1]
	case is(CheckPlace, 2):
		return "wait until " + a.Args[1] + " leads to cleave and no kubelet bypasses it"
	}
	return a.String()
}

func showEdit(e transaction.Edit) string {
	name := func(side string, text *[]byte) string {
		if text == nil {
			return "/dev/null"
		}
		return side + e.Path
	}
	text := func(b *[]byte) string {
		if b == nil {
			return ""
		}
		return string(*b)
	}
	var out strings.Builder
	for line := range strings.Lines(fmt.Sprintf("--- %s\n+++ %s\n%s", name("a", e.Before), name("b", e.After), diff(text(e.Before), text(e.After)))) {
		out.WriteString("   " + line)
	}
	return out.String()
}

// readFile reads a file of the node; nil if there is none.
func readFile(root, path string) (*[]byte, error) {
	return transaction.Read(transaction.Place{Root: root}, path)
}

// refused is an error with all reasons against a plan; nil without reasons.
func refused(what string, reasons []string) error {
	if len(reasons) == 0 {
		return nil
	}
	return errors.New(what + ":\n  " + strings.Join(reasons, "\n  "))
}
