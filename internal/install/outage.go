package install

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// What [install.VerbDisks] does in an uninstall without the disks.
const (
	disksAbandon = "abandon"
	disksRecover = "recover"
	disksTidy    = "tidy"
)

// withoutDiskCommand shows the uninstall of a node that has lost a disk.
const withoutDiskCommand = "cleave uninstall --without-disk"

// replaceDisk is what makes containerd start on a node that has lost a disk.
const replaceDisk = "mount an empty disk in the place of the lost one, also in /etc/fstab, and run `systemctl reboot`"

// GiveUpDisks lets an uninstall take a disk that can't be used for lost.
func (i *Installer) GiveUpDisks() { i.givesUpDisks = true }

// outage is nil unless an install is complete, and containerd is not on its disks.
func (i *Installer) outage() (*disks.Outage, error) {
	if i.installer().Ready() != nil || !i.Touched() {
		return nil, nil
	}
	return i.node.disks().Outage()
}

// withLostDisk adds to the error of an interrupted run what to do if containerd has lost a disk meanwhile.
func (i *Installer) withLostDisk(err error) error {
	o, _ := i.node.disks().Outage() //nolint:errcheck // then there is nothing to add
	if !errors.Is(err, transaction.ErrUnfinished) || o == nil || !o.Moved {
		return err
	}
	return fmt.Errorf("%w\nA disk can't be used: %w\nIf it is lost, %s. Then run `cleave install --yes --revert`, and uninstall again", err, o.Cause, replaceDisk)
}

// undoInOutage plans an uninstall that asks nothing of containerd.
func (i *Installer) undoInOutage(o disks.Outage) (install.Plan, error) {
	title := "give up the move: containerd has never used the disks"
	if o.Moved {
		title = "give up the lost disk, and copy back what another one has"
		if err := o.Idle(); err != nil {
			return install.Plan{}, fmt.Errorf("%w\nThe uninstall can't do without it, because %w", o.Cause, err)
		}
		if !i.givesUpDisks {
			return install.Plan{}, fmt.Errorf("%w\nOnly if the disk is lost for good, run `%s`. Then %s", o.Cause, withoutDiskCommand, loss(o.Layout))
		}
	}
	layout, err := json.Marshal(o.Layout)
	if err != nil {
		return install.Plan{}, err
	}
	action := func(what string) transaction.Action {
		return transaction.Action{Verb: install.VerbDisks, Args: []string{what, string(layout)}}
	}
	repair := transaction.Step{Title: title, Do: []transaction.Action{action(disksAbandon)}}
	if !o.Moved { // otherwise the records of layers are gone, and no move brings them back
		repair.Undo = []transaction.Action{action(install.DisksUse), {Verb: install.VerbRestart, Args: []string{containerdUnit, "--no-block"}}}
	}
	p, err := i.installer().UndoStopped(containerdUnit, repair)
	if err != nil {
		return p, err
	}
	last := &p.Steps[len(p.Steps)-1]
	if last.Do = append(last.Do, action(disksRecover)); !o.Moved {
		return p, nil
	}
	p.Notes = append(p.Notes, Warning+loss(o.Layout), "the first step can't be undone: if a later one fails, run the command again")
	if o.Layout.Split() {
		p.Steps = append(p.Steps, transaction.Step{Title: "delete the split snapshotter's layers on the remaining disk", Do: []transaction.Action{action(disksTidy)}})
	}
	return p, nil
}

// loss says what a node loses with the lost disks of a layout.
func loss(l disks.Layout) string {
	folders, images := l.Images.Folder, "all images are pulled again, and one that is in no registry is lost"
	switch {
	case !l.Images.Lost:
		folders, images = l.Containers.Folder, "images stay, but one whose compressed layers were discarded is pulled again. If no registry has it, it is lost: the last step names it, and stops until you have imported or removed it"
	case l.Containers.Lost:
		folders += " and " + l.Containers.Folder
	}
	return "all containers are created anew, without what they have written; " + images + ". The files in " + folders + " stay untouched"
}

// tidyAfterOutage removes the images that the kubelet has to pull again, and deletes the split snapshotter's layers. Those may be
// all that is left of other images: then it fails, and the unfinished uninstall keeps a purge from deleting them.
func (n node) tidyAfterOutage(ctx context.Context) error {
	lost, errLost := n.lostImages(ctx, "", true)
	if sandbox, ok := errors.AsType[snapshotter.LostSandboxImage](errLost); ok {
		target, err := n.containerd(ctx, ctdconfig.Target{})
		if err == nil {
			err = n.fetch(ctx, target.MainFile, sandbox.Name)
		}
		if err != nil {
			errLost = fmt.Errorf("%w\nFetching the sandbox image has failed: %w", errLost, err)
		} else {
			lost, errLost = n.lostImages(ctx, "", true)
		}
	}
	if err := errors.Join(errLost, n.withStore(func(s *store) error { return s.removeImages(ctx, lost) })); err != nil {
		return err
	}
	return n.disks().DeleteAbandoned(ctx)
}
