package install

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// The roots of the split snapshotter that stay on the node's own disk, as in the Helm chart.
const defaultImages, defaultContainers = "/var/lib/cleave-images", "/var/lib/cleave-containers"

// plainPath matches the paths that unit files, YAML and the options of overlayfs all take literally.
var plainPath = regexp.MustCompile(`^(/[A-Za-z0-9._-]+)+$`)

// addDisks adds the layout. Before a move it checks the disks and their room.
func (i *Installer) addDisks(ctx context.Context, w wanted, has present, wish *install.Wish) error {
	l := *w.layout
	d := &install.Disks{Layout: has.layoutText, StateDir: i.cfg.StateDir, Copy: "copy the images to " + l.Images.Folder}
	d.Use = "have containerd keep images and writable layers in " + l.Images.Folder
	if l.Split() {
		// cleave derives them from the layout. The file gets them for the release before this one, which a node may go back to.
		d.Images, d.Containers = l.Images.Folder, l.Containers.Folder
		d.Use = fmt.Sprintf("have containerd keep images in %s, and writable layers in %s", d.Images, d.Containers)
	}
	find := endpoint.Find
	if i.offline != nil {
		find = endpoint.FindOffline
	}
	if found, err := find("/"); err == nil {
		d.Kubelet = found.Service
	}
	wish.Disks = d
	if !w.moves {
		return nil
	}
	text, err := json.Marshal(l)
	if err != nil {
		return err
	}
	d.Layout = string(text)
	if err = disks.ErrNotMounted; i.seesDisks() {
		err = i.examineMove(ctx, l, has, wish)
	}
	switch {
	case i.offline == nil:
	case errors.Is(err, disks.ErrNotMounted):
		wish.Notes = append(wish.Notes, "the images move when containerd starts next, which waits until the disk is mounted")
		return nil
	case err == nil && !endpoint.Configured("/") && started(ctx, containerdUnit): // so it has no pods
		i.movesAtOnce, wish.Notes = true, append(wish.Notes, "containerd is restarted, and moves its files")
	}
	return err
}

// CheckFolders returns why the folders in the options could not be used after an uninstall.
func (i *Installer) CheckFolders(ctx context.Context, o Options) error {
	l, err := i.layoutFor(ctx, o, false)
	if err != nil {
		return err
	}
	return l.Usable()
}

// layoutFor returns the layout for the folders in the options. With keepsRoots those of the installed split snapshotter stay.
func (i *Installer) layoutFor(ctx context.Context, o Options, keepsRoots bool) (l disks.Layout, _ error) {
	root, err := i.containerdRoot(ctx, o)
	if err != nil {
		return l, err
	}
	l = disks.Layout{Root: root, Namespace: i.cfg.Runtime.Namespace, Database: filepath.Clean(i.cfg.Snapshotter.Database)}
	var has config.Snapshotter
	if keepsRoots {
		has = i.cfg.Snapshotter
	}
	if l.Images, err = i.diskFor("--images", o.Images, has.ImageRoot, defaultImages, root); err != nil {
		return l, err
	}
	if l.Containers, err = i.diskFor("--containers", o.Containers, has.ContainerRoot, defaultContainers, root); err != nil {
		return l, err
	}
	// Before the disks are mounted, only their folders tell them apart.
	if a, b := l.Images, l.Containers; a.Apart && b.Apart && (a.Folder == b.Folder || i.seesDisks() && sameFilesystem(a.Folder, b.Folder) && !i.onOwnDisk(a.Folder, root)) {
		l.Containers, l.Database = disks.Disk{}, ""
	}
	return l, nil
}

func (i *Installer) seesDisks() bool { return i.offline == nil || i.offline.booted }

// onOwnDisk reports whether a folder is on a disk that the node has without cleave.
func (i *Installer) onOwnDisk(folder, root string) bool {
	return slices.ContainsFunc([]string{"/", root, i.cfg.Filesystems.NodeFS}, func(own string) bool { return sameFilesystem(folder, own) })
}

func sameFilesystem(a, b string) bool {
	layout, err := fsstats.NewProber().Resolve(map[fsstats.Role]string{fsstats.ImageFS: a, fsstats.ContainerFS: b})
	return err == nil && layout.SameFilesystem(fsstats.ImageFS, fsstats.ContainerFS)
}

// diskFor is the disk for the value of a flag. present is the root that an installed split snapshotter has for it, which stays.
func (i *Installer) diskFor(flag, given, present, usual, root string) (disks.Disk, error) {
	if given != "" {
		given = filepath.Clean(given)
	}
	if present != "" {
		present = filepath.Clean(present)
		apart := !sameFilesystem(present, root) && !sameFilesystem(present, "/")
		switch {
		case given != "" && !sameFilesystem(given, present), given == "" && apart:
			return disks.Disk{}, fmt.Errorf("the split snapshotter has %s for %s: give that, or first run `cleave uninstall --yes`", present, flag)
		case given != "" && given != usual:
			apart = true // so that a disk that is not mounted is refused
		}
		return disks.Disk{Folder: present, Apart: apart}, nil
	}
	switch {
	case given == "":
		return disks.Disk{Folder: usual}, nil
	case !plainPath.MatchString(given):
		return disks.Disk{}, fmt.Errorf("%s %q: name a folder by its absolute path, of letters, digits and . _ - only", flag, given)
	}
	for _, other := range []string{root, i.cfg.StateDir, i.cfg.Filesystems.NodeFS} {
		if fsstats.Within(given, other) || fsstats.Within(other, given) {
			return disks.Disk{}, fmt.Errorf("%s %s overlaps %s: name a folder of its own", flag, given, other)
		}
	}
	if i.offline == nil && i.onOwnDisk(given, root) {
		return disks.Disk{}, fmt.Errorf("%s %s is on the node's own disk: mount the other disk first, or leave %[1]s out", flag, given)
	}
	return disks.Disk{Folder: given, Apart: true}, nil
}

// containerdRoot returns containerd's root folder, if its files can be moved.
func (i *Installer) containerdRoot(ctx context.Context, o Options) (string, error) {
	if endpoint.OwnContainerd("/") != nil {
		return "", errors.New("k3s or rke2 starts its own containerd on this node, whose files cleave can't move: mount the disk at that containerd's root instead")
	}
	var places ctdconfig.Places
	var err error
	if i.offline == nil {
		places, err = i.node.containerdPlaces(ctx, o.Containerd)
	} else {
		places, err = ctdconfig.PlacesOf(ctx, o.Containerd, nil)
	}
	usesOurSplit := places.Snapshotter == ctdconfig.Snapshotter && i.HasSplit()
	switch {
	case errors.Is(err, errNoContainerdUnit):
		return "", fmt.Errorf("%w, which has to mount the disks: mount the disk at containerd's root instead", err)
	case err != nil:
		return "", err
	case places.Snapshotter != "overlayfs" && !usesOurSplit:
		return "", fmt.Errorf("containerd uses the snapshotter %q, and cleave moves only the layers of overlayfs: mount the disk at %s instead", places.Snapshotter, places.Root)
	case places.OverlayRoot != "":
		return "", fmt.Errorf("containerd keeps its layers in %s (root_path), outside of its root: move them back, and remove that setting", places.OverlayRoot)
	}
	return filepath.Clean(places.Root), nil
}

// examineMove checks the disks and their room, and names who is affected.
func (i *Installer) examineMove(ctx context.Context, l disks.Layout, has present, wish *install.Wish) error {
	move, err := i.node.disks().Examine(l)
	if err != nil {
		return err
	}
	wish.Disks.Copy = fmt.Sprintf("copy %s of images to %s, while containerd runs", termtext.Bytes(clamp.Uint64(move.Bytes)), move.To)
	if move.Inherits {
		wish.Notes = append(wish.Notes, l.Images.Folder+" has the images of another install. They stay, and pods can use them without a pull")
	} else {
		move.Bytes += disks.SpareBytes
	}
	for _, d := range []disks.Disk{l.Images, l.Containers} {
		if mountpoint := notMountedAtBoot(ctx, d); mountpoint != "" {
			wish.Notes = append(wish.Notes, Warning+"the next boot does not mount "+mountpoint+", and no pod starts without it. Add it to /etc/fstab, without noauto")
		}
	}
	if i.offline == nil {
		wish.Notes = append(wish.Notes, i.node.affectedBy(ctx, l)...)
	}
	if i.offline == nil && has.splitDropIn == "" {
		wish.Notes = append(wish.Notes, "running containers go on writing to the old disk, where the kubelet does not count their layers, until their pods are recreated")
	}
	return i.checkRoomFor(ctx, move, pruneRemedy)
}

// What to do about too little room. Without containerd no image can be deleted.
const (
	pruneRemedy  = "Delete unused images with `cleave prune`, or use a larger disk"
	outageRemedy = "Make room there. Or " + replaceDisk + ": containerd then starts, and `cleave prune` can delete unused images"
)

// checkRoomFor refuses a move that would leave its disk below a threshold of the kubelet.
func (i *Installer) checkRoomFor(ctx context.Context, move disks.Move, remedy string) error {
	place, err := fsstats.NewProber().Locate(move.To)
	if err != nil {
		return err
	}
	f := place.Filesystem
	if clamp.Uint64(move.Bytes) > f.AvailableBytes || f.InodesFree != nil && clamp.Uint64(move.Inodes) > *f.InodesFree {
		return fmt.Errorf("%s has too little room: the images need %s and %d inodes, and it has %s free. %s",
			move.To, termtext.Bytes(clamp.Uint64(move.Bytes)), move.Inodes, termtext.Bytes(f.AvailableBytes), remedy)
	}
	if short := i.shortAfter(ctx, effect{images: move.To, copies: map[string]int64{move.To: move.Bytes}}); len(short) > 0 {
		return fmt.Errorf("%s has too little room: the images would cause DiskPressure: %s. %s", move.To, short.Reasons(), remedy)
	}
	return nil
}

// checkWayBack checks that containerd's root has room for what an uninstall moves back.
func (i *Installer) checkWayBack(ctx context.Context, p *install.Plan, outage bool) error {
	move, err := i.node.disks().ExamineBack()
	if err != nil || move.To == "" {
		return err
	}
	p.Notes = append(p.Notes, fmt.Sprintf("%s of images are copied back to %s", termtext.Bytes(clamp.Uint64(move.Bytes)), move.To))
	if !outage {
		p.Notes = append(p.Notes, "running containers may have files on the other disk: keep it mounted, and delete nothing there, until their pods are recreated")
		if l := layoutOf(i.cfg); l != nil {
			p.Notes = append(p.Notes, i.node.podsMounting(ctx, *l)...)
		}
	}
	remedy := pruneRemedy
	if outage {
		remedy = outageRemedy
	}
	return i.checkRoomFor(ctx, move, remedy)
}

// weakness is that of a split snapshotter that was installed without a move.
func weakness(cfg config.Config) string {
	text := "the downloads of images stay on containerd's disk, and no pod starts after a disk has come back empty or as a copy"
	if cfg.Mode == config.ModeCRIO && !cfg.CorrectsEvictions() && !cfg.Reclaim.Evicts() {
		text += "; the kubelet evicts idle pods for one that fills its disk within a minute"
	}
	return text
}

// weaknesses are the notes for an install of only the split snapshotter.
func (i *Installer) weaknesses(mode config.Mode) []string {
	s := i.cfg.Snapshotter
	notes := []string{weakness(i.cfg) + ". `" + MoveCommand(i.cfg) + "` does better"}
	evicts := i.cfg.Reclaim.Evicts() && mode != config.ModeObserve
	if !evicts && !sameFilesystem(s.ContainerRoot, s.ImageRoot) && !sameFilesystem(s.ContainerRoot, i.cfg.Filesystems.NodeFS) {
		notes = append(notes, Warning+"nothing evicts a pod that fills the disk of "+s.ContainerRoot+", and the writes of all other pods then fail. Set reclaim.enabled and reclaim.evict")
	}
	return notes
}

// MoveCommand is the command that gives the roots of a configured split snapshotter all that belongs on their disks.
func MoveCommand(cfg config.Config) string {
	command, s := "cleave install", cfg.Snapshotter
	images, containers := !sameFilesystem(s.ImageRoot, cfg.Filesystems.NodeFS), !sameFilesystem(s.ContainerRoot, cfg.Filesystems.NodeFS)
	if images || !containers {
		command += " --images " + s.ImageRoot
	}
	if containers {
		command += " --containers " + s.ContainerRoot
	}
	return command + " --yes"
}
