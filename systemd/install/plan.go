// Package install installs and uninstalls cleave on a node: which files are changed and which units
// started, in which order, as a plan that is a value and can be shown; and its execution, which
// either completes or restores everything.
//
// A plan comes about in this order: the record says what the node has (history.go), the [Wish] says which files it is to have
// (files.go), both give the difference (difference.go), and that is put in order (order.go).
//
// The caller provides what it has to know about a node, and everything that it does besides
// changing files goes through [transaction.Performer]. internal/install provides both; of this
// module it imports systemd and the packages below itself.
//
// # The record
//
// The record lists the steps that an uninstall has to reverse. Each file has three contents: the original, the present one and the
// wanted one. The steps lead from the present to the wanted. The record leads from the original to the wanted, so it is always
// that of a first install, and any release can reverse it. It must have no action that 0.1.0 does not know.
//
// A file of the record that is missing is written again, and one that is not wanted is restored. One that was edited since stays,
// with a note; in the kubelet's files and in cleave's configuration only cleave's own values change.
package install

import (
	"errors"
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
	// CheckPod: a pod starts through the socket whose path follows. No plan of this package has it: a caller may add it to
	// [Plan.Steps].
	CheckPod = "pod"
)

// Purposes of edits.
const (
	purposeUnit       = "unit"
	purposeConfig     = "config"
	purposeContainerd = "containerd"
	purposeRedirect   = "redirect"
	purposeKubelet    = "kubelet"
)

// Keys in the note of an install's record.
const (
	noteMode = "mode"
	// noteKubelet has the kubelet's unit, and noteEndpoint the endpoint that it had without cleave. Both are empty in mode observe.
	noteKubelet, noteEndpoint = "kubelet", "endpoint"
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
	// Offline is for a node that does not run. A first install then adds a unit that checks it at the first boot. The plan has
	// the usual actions, because an uninstall reverses them on a running node. Its performer has to enable and disable units,
	// and to skip all else.
	Offline bool
	// KubeletConfig is the configuration file that the kubelet will get when its node joins a cluster, if cleave must not
	// start before that. It counts only with Offline.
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
	// record, unless nil, are the steps that the record has afterwards, in place of earlier and Steps.
	record []transaction.Step
	// offline says that of all actions only enabling is performed.
	offline bool
	// reverts says that the steps are those that undo an unfinished install.
	reverts bool
	// resumes says that the steps are the rest of an unfinished transaction.
	resumes bool
}

// Empty says that there is nothing to do.
func (p Plan) Empty() bool { return len(p.Steps) == 0 }

// Make plans an install on a node that has none. Errors say what prevents it.
func Make(w Wish) (Plan, error) { return change(w, nil) }

// MakeOffline is [Make] with [Wish.Offline].
func MakeOffline(w Wish) (Plan, error) {
	w.Offline = true
	return Make(w)
}

// Change plans how the node gets from whatever it has to the wanted state: it installs, completes, repairs or alters. The plan
// is empty if the node has that state. The error is [ErrInstalled] if only an uninstall can take away what is not wanted.
func (i Installer) Change(w Wish) (Plan, error) {
	r, err := i.Installed()
	if err != nil {
		return Plan{}, err
	}
	return change(w, r)
}

// change plans twice. The steps lead from the node as it is to the wanted state. The record leads there from the node as it
// would be without cleave, so an uninstall reverses one install, however many changes have followed the first.
func change(w Wish, r *transaction.Record) (Plan, error) {
	has := historyOf(r)
	if err := has.allows(w); err != nil {
		return Plan{}, err
	}
	files, notes, err := wantedFiles(w, has)
	if err != nil {
		return Plan{}, err
	}
	present, original := differences(w, has, files)
	steps, err := order(w, present)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{kind: kindInstall, Steps: steps, Notes: notes, offline: w.Offline}
	if len(present.files[ofKubelet]) > 0 {
		p.Notes = append(p.Notes, w.Kubelet.Notes...)
	}
	p.Notes = append(p.Notes, w.Notes...)
	p.note = map[string]string{noteMode: w.Mode, noteKubelet: w.Kubelet.Service, noteEndpoint: original.kubelet.from}
	if r != nil {
		p.again, p.earlier, p.made, p.leave = true, r.Steps, r.Made, r.Made
		if !slices.ContainsFunc(steps, changesNode) && r.Note[noteMode] == w.Mode {
			p.Steps = nil
		}
	}
	p.record, err = order(w, original)
	return p, err
}

// changesNode reports whether doing a step is more than a check.
func changesNode(s transaction.Step) bool {
	return s.Edit != nil || slices.ContainsFunc(s.Do, func(a transaction.Action) bool { return a.Verb != VerbCheck })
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
