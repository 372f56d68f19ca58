package install

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/crio/cgroupagents"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// The roots of the split snapshotter that stay on the node's own disk, as in the Helm chart.
const defaultImages, defaultContainers = "/var/lib/cleave-images", "/var/lib/cleave-containers"

// plainPath matches the paths that unit files, YAML and the options of overlayfs all take literally.
var plainPath = regexp.MustCompile(`^(/[A-Za-z0-9._-]+)+$`)

// plannedMove is a move of containerd's files that the node can make.
type plannedMove struct {
	install.Disks
	notes []string
}

// planMove checks the folders in the options, and sets the mode and the snapshotter for them. It returns nil if the node has
// them already. installed is nil on a node without cleave.
func (i *Installer) planMove(ctx context.Context, o *Options, installed *transaction.Record) (*plannedMove, error) {
	if filepath.Clean(o.ConfigPath) != config.DefaultPath {
		return nil, fmt.Errorf("the units read %s: move the configuration there, and leave --config out", config.DefaultPath)
	}
	l, err := i.layoutFor(ctx, *o)
	if err != nil {
		return nil, err
	}
	o.Split = l.Split()
	_, wanted, err := i.node.disks().Layouts()
	switch {
	case err != nil:
		return nil, err
	case installed == nil:
	case wanted != nil && wanted.Images.Folder == l.Images.Folder && wanted.Containers.Folder == l.Containers.Folder:
		return nil, nil
	case wanted != nil || i.offline != nil || l.Split() != i.HasSplit() || install.OnlySnapshotter(*installed) || string(o.Mode) != installed.Note["mode"]:
		return nil, fmt.Errorf("%w, in another way: first run `cleave uninstall --yes`", install.ErrInstalled)
	}
	m := &plannedMove{Disks: install.Disks{StateDir: i.cfg.StateDir, Copy: "copy the images to " + l.Images.Folder}}
	switch {
	case !l.Split():
		m.Use = "have containerd keep images and writable layers in " + l.Images.Folder
		if filepath.Clean(o.Containers) != l.Images.Folder {
			m.notes = append(m.notes, o.Containers+" is not used: it is on the disk of "+l.Images.Folder)
		}
	default:
		m.Images, m.Containers = l.Images.Folder, l.Containers.Folder
		m.Use = fmt.Sprintf("have containerd keep images in %s, and writable layers in %s", m.Images, m.Containers)
		i.cfg.Snapshotter.ImageRoot, i.cfg.Snapshotter.ContainerRoot = m.Images, m.Containers
		i.node.cfg = i.cfg
	}
	if err := i.cfg.Validate(); err != nil {
		return nil, fmt.Errorf("the resulting configuration is invalid: %w", err)
	}
	if err := i.chooseMode(ctx, o, l, installed != nil, m); err != nil {
		return nil, err
	}
	find := endpoint.Find
	if i.offline != nil {
		find = endpoint.FindOffline
	}
	if found, err := find("/"); err == nil && !i.HasSplit() { // it asks only once which disks it has (LAY-8)
		m.Kubelet = found.Service
	}
	if err = disks.ErrNotMounted; i.seesDisks() {
		err = i.examineMove(ctx, l, m)
	}
	switch {
	case i.offline != nil && errors.Is(err, disks.ErrNotMounted):
		m.notes = append(m.notes, "the images move when containerd starts next, which waits until the disk is mounted")
	case err != nil:
		return nil, err
	case i.offline != nil && !endpoint.Configured("/") && started(ctx, containerdUnit): // so it has no pods
		i.movesAtOnce, m.notes = true, append(m.notes, "containerd is restarted, and moves its files")
	}
	text, err := json.Marshal(l)
	m.Layout = string(text)
	return m, err
}

// layoutFor returns the layout for the folders in the options.
func (i *Installer) layoutFor(ctx context.Context, o Options) (l disks.Layout, _ error) {
	root, err := i.containerdRoot(ctx, o)
	if err != nil {
		return l, err
	}
	l = disks.Layout{Root: root, Namespace: i.cfg.Runtime.Namespace, Database: filepath.Clean(i.cfg.Snapshotter.Database)}
	var has config.Snapshotter
	if i.HasSplit() {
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
	target, args := o.Containerd, []string(nil)
	if i.offline == nil {
		p, err := properties(ctx, containerdUnit, "ExecStart")
		if err != nil {
			return "", err
		}
		if _, args = commandOf(p["ExecStart"]); args == nil {
			return "", errors.New("this node has no " + containerdUnit + ", which has to mount the disks: mount the disk at containerd's root instead")
		}
		if target, err = i.node.containerd(ctx, target); err != nil {
			return "", err
		}
	}
	places, err := ctdconfig.PlacesOf(ctx, target, args)
	switch {
	case err != nil:
		return "", err
	case places.Snapshotter != "overlayfs" && (places.Snapshotter != ctdconfig.Snapshotter || !i.HasSplit()):
		return "", fmt.Errorf("containerd uses the snapshotter %q, and cleave moves only the layers of overlayfs: mount the disk at %s instead", places.Snapshotter, places.Root)
	case places.OverlayRoot != "":
		return "", fmt.Errorf("containerd keeps its layers in %s (root_path), outside of its root: move them back, and remove that setting", places.OverlayRoot)
	}
	return filepath.Clean(places.Root), nil
}

// chooseMode makes sure that pods are evicted for each disk: by the kubelet if it can watch them all, and otherwise by cleave.
func (i *Installer) chooseMode(ctx context.Context, o *Options, l disks.Layout, installed bool, m *plannedMove) error {
	if !l.Split() {
		return nil
	}
	why := "it can't watch a disk of writable layers that has no images"
	if !l.Containers.Apart {
		why = i.againstCRIO(ctx)
		if why == "" && !o.ModeIsGiven && !o.Redirect && !installed {
			o.Mode = config.ModeCRIO
			m.notes = append(m.notes, "the mode is crio, in which the kubelet watches both disks")
		}
		why = cmp.Or(why, "it sees two disks only in mode crio")
	}
	switch {
	case o.Mode == config.ModeCRIO && l.Containers.Apart:
		return errors.New("mode crio can't work here: the kubelet needs the writable layers on its own disk. Leave --containers out, or the mode")
	case o.Mode == config.ModeCRIO:
		if m.CorrectEvictions = !i.cfg.Reclaim.Evicts(); m.CorrectEvictions {
			m.notes = append(m.notes, "in mode crio the kubelet's figures of containers are up to a minute old. "+
				"Where it is about to evict the wrong pod for that, cleave will evict the right one (crio.correctEvictions)")
		}
		return nil
	case o.Mode == config.ModeObserve:
		return fmt.Errorf("nothing would evict a pod that fills its disk. cleave does not in mode observe, nor the kubelet, since %s. Use another mode, or give --images and --containers the same folder", why)
	}
	if i.offline == nil {
		if client, err := i.APIServer(ctx); client == nil && err == nil {
			return fmt.Errorf("nothing would evict a pod that fills its disk. cleave has no API server to do it, and the kubelet does not, since %s. Give --images and --containers the same folder", why)
		}
	}
	m.Evict = true
	m.notes = append(m.notes, "cleave will delete garbage and evict pods when a disk is short (reclaim.enabled, reclaim.evict), in place of the kubelet: "+why+
		". With the same folder for --images and --containers the kubelet does that")
	return nil
}

// againstCRIO says why the kubelet can't be shown two disks; empty if nothing is known against it.
func (i *Installer) againstCRIO(ctx context.Context) string {
	if i.offline != nil {
		return ""
	}
	if agents := cgroupagents.Running(); len(agents) > 0 {
		return "it sees two disks only in mode crio, in which " + strings.Join(agents, " and ") + " would take containers for the host"
	}
	if k, err := i.Kubelet(ctx); err == nil {
		return crio.Refusal(ctx, k)
	}
	return ""
}

// examineMove checks the disks and their room.
func (i *Installer) examineMove(ctx context.Context, l disks.Layout, m *plannedMove) error {
	move, err := i.node.disks().Examine(l)
	if err != nil {
		return err
	}
	m.Copy = fmt.Sprintf("copy %s of images to %s, while containerd runs", termtext.Bytes(clamp.Uint64(move.Bytes)), move.To)
	if move.Inherits {
		m.notes = append(m.notes, l.Images.Folder+" has the images of another install. They stay, and pods can use them without a pull")
	} else {
		move.Bytes += disks.SpareBytes
	}
	if !i.HasSplit() && i.offline == nil {
		m.notes = append(m.notes, "running containers go on writing to the old disk, where the kubelet does not count their layers, until their pods are recreated")
	}
	for _, d := range []disks.Disk{l.Images, l.Containers} {
		if mountpoint := mountedByHand(ctx, d); mountpoint != "" {
			m.notes = append(m.notes, Warning+"neither /etc/fstab nor a unit mounts "+mountpoint+". After a boot no pod starts until it is mounted")
		}
	}
	return i.checkRoomFor(ctx, move, pruneRemedy)
}

// mountedByHand returns the mount point of a disk that systemd knows only from the mount table; empty for any other.
func mountedByHand(ctx context.Context, d disks.Disk) string {
	place, err := fsstats.NewProber().Locate(d.Folder)
	if !d.Apart || err != nil {
		return ""
	}
	if p, err := properties(ctx, place.Filesystem.Mountpoint, "FragmentPath"); err != nil || p["FragmentPath"] != "" {
		return ""
	}
	return place.Filesystem.Mountpoint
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
	}
	remedy := pruneRemedy
	if outage {
		remedy = outageRemedy
	}
	return i.checkRoomFor(ctx, move, remedy)
}

// moveInstalled plans a move on a node that has cleave.
func (i *Installer) moveInstalled(r transaction.Record, o Options, m *plannedMove) (install.Plan, error) {
	program, err := executable()
	if err != nil {
		return install.Plan{}, err
	}
	return i.installer().Move(r, install.Wish{
		Root: "/", Mode: string(o.Mode), ConfiguredMode: string(o.Mode), ConfigPath: o.ConfigPath, Example: config.Example(),
		Runtime: i.cfg.Runtime.Endpoint.Path(), Executable: program, ContainerdUnit: containerdUnit, Disks: &m.Disks, Notes: m.notes,
	})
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
