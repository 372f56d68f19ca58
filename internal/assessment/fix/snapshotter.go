package fix

import (
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// copiesLayers reports whether one of containerd's snapshotters copies all the files below each new layer.
func copiesLayers(snapshotter string) bool {
	return snapshotter == "native" || snapshotter == "blockfile"
}

// takesOverlays reports whether overlayfs can keep its writable layers on a type of filesystem.
func takesOverlays(filesystem string) bool {
	return slices.Contains([]string{"ext4", "xfs", "btrfs", "tmpfs"}, filesystem)
}

// stopCopying returns the steps that replace a snapshotter whose copies take more than a fifth of a disk.
func (m Machine) stopCopying(f Filesystem) []finding.Step {
	if !copiesLayers(m.Snapshotter) || f.LayerShare <= 0.2 || f.SharesExtents {
		return nil
	}
	device := f.Device.String()
	cause := "containerd's snapshotter " + m.Snapshotter + " stores a full copy of an image for each of its layers and containers"
	if !takesOverlays(f.Type) {
		return []finding.Step{Lasting(device, "", fmt.Sprintf("%s: move its root from %s to ext4 or xfs, and use overlayfs", cause, termtext.Name(f.Type)))}
	}
	if m.Config == nil || m.Config.DiscardsDownloads || !slices.Contains(m.Config.Snapshotters, m.Snapshotter) {
		return []finding.Step{Lasting(device, "", cause+": drain the node, remove its pods and images, and set the snapshotter to overlayfs")}
	}
	if f.AvailableBytes < roomToStopPods {
		return []finding.Step{Lasting(device, "", cause+". To switch to overlayfs containerd needs room: make some, and ask again for the command")}
	}
	// The copy is all that is left of an image whose download is gone, whichever setting has discarded it.
	const hasAllDownloads = "! ctr -n k8s.io images check | grep -w -e incomplete -e unavailable"
	// Without these labels containerd deletes the copies. It unpacks each image again from its download.
	release := "ctr -n k8s.io content ls -q | xargs -I% ctr -n k8s.io content label % containerd.io/gc.ref.snapshot." + m.Snapshotter + "= >/dev/null"
	// A stop would interrupt the collection, and containerd would never look at that snapshotter again.
	const collect = "ctr -n k8s.io leases delete --sync $(ctr -n k8s.io leases create)"
	command := withoutPods(
		"sed -i '/^ *snapshotter *=/s/"+m.Snapshotter+"/overlayfs/' "+shell.Quote(m.Config.Path),
		release,
		collect,
		"systemctl stop containerd",
	)
	return []finding.Step{
		Lasting(device, "", cause+". The next line switches to overlayfs, which shares them"),
		Lasting(device, hasAllDownloads+" && "+command, "deletes the copies, and keeps the images; if one lacks its download, it only lists that. "+drainFirst),
	}
}
