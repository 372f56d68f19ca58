package install

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// present is what a node has of cleave, by its record. It is zero on a node without one.
type present struct {
	installed bool
	record    transaction.Record
	// splitDropIn is the path of containerd's drop-in for the split snapshotter; empty without that.
	splitDropIn string
	// layout is nil unless containerd's files have moved. layoutText is the same as the record has it.
	layout     *disks.Layout
	layoutText string
	// redirect or place is set if cleave answers on containerd's socket.
	redirect *install.Redirect
	place    *install.Place
}

func (i *Installer) present() (present, error) {
	r, err := i.installer().Installed()
	if err != nil || r == nil {
		return present{}, err
	}
	has := present{installed: true, record: *r, splitDropIn: edited(r.Steps, ctdconfig.DefaultDropIn)}
	if args := has.did(install.VerbDisks, install.DisksUse); args != nil {
		has.layoutText = args[0]
		if err := json.Unmarshal([]byte(has.layoutText), &has.layout); err != nil {
			return has, fmt.Errorf("read the layout of the disks in the install's record: %w", err)
		}
	}
	if args := has.did(install.VerbCheck, install.CheckPlace); args != nil {
		has.place = &install.Place{Socket: args[0], Behind: i.cfg.Runtime.Endpoint.Path()}
	}
	if path := edited(r.Steps, ctdconfig.DefaultRedirect); path != "" {
		from, to := has.did(install.VerbCheck, install.CheckCleave), has.did(install.VerbCheck, install.CheckRuntime)
		if from == nil || to == nil {
			return has, fmt.Errorf("the install's record has %s, but not its sockets: run `cleave uninstall --yes`, and install again", path)
		}
		has.redirect = &install.Redirect{From: from[0], To: to[0], Path: path, DropIn: has.wrote(path)}
	}
	return has, nil
}

// did returns the other arguments of the install's last action with a verb and a first argument; nil if it has done none.
func (p present) did(verb, first string) []string {
	for _, s := range slices.Backward(p.record.Steps) {
		for _, a := range s.Do {
			if a.Verb == verb && len(a.Args) > 0 && a.Args[0] == first {
				return a.Args[1:]
			}
		}
	}
	return nil
}

// wrote returns what the install has written to a file; nil if nothing.
func (p present) wrote(path string) []byte {
	for _, s := range slices.Backward(p.record.Steps) {
		if s.Edit != nil && s.Edit.Path == path && s.Edit.After != nil {
			return *s.Edit.After
		}
	}
	return nil
}

// namesLayers reports whether the install has containerd name the disk of the writable layers as its own.
func (p present) namesLayers() bool {
	dropIn, err := os.ReadFile(p.splitDropIn)
	return err == nil && ctdconfig.NamesContainerRoot(dropIn)
}

func (p present) mode() config.Mode { return config.Mode(p.record.Note["mode"]) }

// kubeletsEndpoint is the one that the install has given the kubelet; empty if it has given none.
func (p present) kubeletsEndpoint() string {
	if args := p.did(install.VerbCheck, install.CheckKubelet); args != nil {
		return args[0]
	}
	return ""
}

// program is the one that the install's units run; empty if there is none.
func (p present) program() string {
	if !p.installed {
		return ""
	}
	return unitsProgram()
}

func unitsProgram() string {
	command, err := endpoint.CommandOf("/", systemd.Service)
	if err != nil || len(command.Args) == 0 || !exists(command.Args[0]) {
		return ""
	}
	return command.Args[0]
}

var directoryMode = regexp.MustCompile(`(?m)^DirectoryMode=(\d+)$`)

// socketFolderMode is the mode that the socket's drop-in has for its folder; empty if it has none.
func (p present) socketFolderMode() string {
	for _, s := range p.record.Steps {
		if s.Edit == nil || filepath.Base(filepath.Dir(s.Edit.Path)) != systemd.Socket+".d" {
			continue
		}
		if found := directoryMode.FindSubmatch(p.wrote(s.Edit.Path)); found != nil {
			return string(found[1])
		}
	}
	return ""
}

// unitStates returns the states of cleave's units, as far as a plan has to change them.
func (i *Installer) unitStates(ctx context.Context, has present) (map[string]install.UnitState, error) {
	states := map[string]install.UnitState{}
	bypassed := i.offline == nil && has.installed && started(ctx, systemd.Passthrough)
	for _, unit := range []string{systemd.Service, systemd.Socket, systemd.SnapshotterService, systemd.SnapshotterSocket} {
		if i.offline != nil { // the next boot starts what is enabled
			enabled := has.did(install.VerbEnable, unit) != nil
			states[unit] = install.UnitState{Enabled: enabled, Active: enabled}
			continue
		}
		p, err := properties(ctx, unit, "ActiveState", "UnitFileState")
		if err != nil {
			return nil, err
		}
		replaced := bypassed && (unit == systemd.Service || unit == systemd.Socket) // a start would end the bypass
		states[unit] = install.UnitState{Active: p["ActiveState"] == "active" || replaced, Enabled: p["UnitFileState"] == "enabled"}
	}
	return states, nil
}
