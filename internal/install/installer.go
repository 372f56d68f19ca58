// Package install is what `cleave install`, `cleave uninstall` and `cleave bypass` do on a real
// node: it collects the facts that systemd/install needs, and carries out its actions.
//
// An install goes through these files in turn: present.go reads what the node has, wanted.go decides what it is to have, and
// plan.go has systemd/install plan the difference. node.go performs the steps, and proof.go checks the outcome.
//
// The command, the chart and an offline install only state what is wanted. A first install, a repair, another mode and a move are
// the same plan from different states. A flag that is left out takes nothing away. The plan refuses, and asks for an uninstall,
// where the pods would have to go or containerd's clients to reconnect.
package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// stateName is the folder below the state folder for the journal.
const stateName = "install"

// crioEndpoint is the exact endpoint that a kubelet needs in mode crio: this text decides how it
// measures (KSS-1).
const crioEndpoint = "unix:///var/run/crio/crio.sock"

// Warning begins a note of a plan that must not be missed.
const Warning = "WARNING: "

// Options are what is asked for. An installed node keeps the split snapshotter, its disks and its sockets without being asked.
type Options struct {
	// Mode is cri, crio or observe.
	Mode config.Mode
	// Split makes containerd use the split snapshotter.
	Split bool
	// ConfigPath is cleave's configuration file, HasConfig whether it exists.
	ConfigPath string
	HasConfig  bool
	// Redirect makes cleave take containerd's place on its socket.
	Redirect bool
	// Images and Containers are folders on other disks, to which those kinds of containerd's files move; empty for none.
	Images, Containers string
	// ModeIsGiven keeps a move from choosing the mode.
	ModeIsGiven bool
	// Containerd is containerd's configuration; only with Split, Redirect or a move.
	Containerd ctdconfig.Target
	// Program is the path of a cleave that is not on the node yet, for a plan that will not be run.
	Program string
}

// Installer works on this node.
type Installer struct {
	cfg  config.Config
	node node
	out  io.Writer
	// offline is nil on a running node.
	offline *Root
	// movesAtOnce says that an offline install restarts containerd, which has started before user data ran.
	movesAtOnce bool
	// ignoresPressure is set by [Installer.IgnorePressure].
	ignoresPressure bool
	// givesUpDisks is set by [Installer.GiveUpDisks].
	givesUpDisks bool
}

// bootedMark exists if systemd runs the node (sd_booted(3)).
const bootedMark = "/run/systemd/system"

// New returns an installer that prints its progress to out.
// byHand says what to do instead on a node that is not run by systemd.
func New(cfg config.Config, out io.Writer, byHand ByHand) (*Installer, error) {
	return newInstaller(cfg, out, bootedMark, byHand)
}

func newInstaller(cfg config.Config, out io.Writer, booted string, byHand ByHand) (*Installer, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("this changes files in /etc and restarts services: run it as root")
	}
	if _, err := os.Stat(booted); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("this node does not run systemd. Nothing was changed.\n%s", byHand(cfg))
	}
	return &Installer{cfg: cfg, node: node{cfg: cfg, out: out}, out: out}, nil
}

func (i *Installer) installer() install.Installer {
	in := install.Installer{
		Place:     transaction.Place{Dir: filepath.Join(i.cfg.StateDir, stateName), Root: "/"},
		Performer: i.node,
		Tell:      func(line string) { fmt.Fprintln(i.out, line) },
		InUse:     node{cfg: i.cfg}.unused, // a pod that may be restarted counts as long as it is there
		Repaired:  func() bool { return i.node.disks().HasLeft() },
	}
	if i.offline != nil {
		in.Performer, in.InUse = unstarted{i.node}, nil
	}
	return in
}

// Run executes a plan. After [ErrPressure] the node is as before.
func (i *Installer) Run(ctx context.Context, p install.Plan) error {
	if i.offline != nil {
		if err := i.offline.run(ctx, func() error { return i.installer().Run(ctx, p) }); err != nil || !i.movesAtOnce {
			return err
		}
		fmt.Fprintln(i.out, "restart containerd, which moves its files")
		return i.node.Perform(ctx, transaction.Action{Verb: install.VerbRestart, Args: []string{containerdUnit}})
	}
	if _, err := i.CheckSteps(ctx, p.Steps); err != nil {
		return err
	}
	in := i.installer()
	in.Performer = i.withSecondLook(p.Steps)
	return in.Run(ctx, p)
}

// Resume finishes an interrupted run, with the configuration that the run has planned for the file at configPath.
//
// It has no [secondLook]: the interrupted run may have restarted the kubelet, so a rollback could not leave that restart out.
func (i *Installer) Resume(ctx context.Context, configPath string) error {
	steps, err := i.remaining(false)
	if err != nil {
		return err
	}
	planned := withPendingRoots(i.cfg, configPath, steps)
	i.cfg, i.node.cfg = planned, planned
	if err := i.checkAndNote(ctx, steps); err != nil {
		return err
	}
	if !i.installer().Installing() {
		return i.withoutInsistingOnAPod(ctx, func() error { return orNotInterrupted(i.installer().Resume(ctx)) })
	}
	return orNotInterrupted(i.installer().Resume(ctx))
}

// Revert undoes an interrupted run.
func (i *Installer) Revert(ctx context.Context) error {
	if err := i.checkRemaining(ctx, true); err != nil {
		return err
	}
	return orNotInterrupted(i.installer().Revert(ctx))
}

func orNotInterrupted(found bool, err error) error {
	if err == nil && !found {
		return errors.New("there is no interrupted run")
	}
	return err
}

// trimmed is a program's output, for a message.
func trimmed(out []byte) string { return strings.TrimSpace(string(out)) }
