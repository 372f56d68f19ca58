package crio

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/proxy/criocompat"
)

// Disks are the node's disks at present.
type Disks struct {
	// Known says that the places of images and of containers are known, if only from the
	// configuration.
	Known bool
	// Missing says that one of these paths does not exist, so that Disk is that of its parent
	// folder: the right one may not be mounted yet.
	Missing bool
	// Images and Containers are the disks of image layers and of writable layers.
	Images, Containers Disk
	// NodeDevice is the filesystem of the kubelet's root directory in cleave's configuration.
	// [Kubelet.NodeDevice] takes precedence.
	NodeDevice string
}

// Disk is one disk.
type Disk struct {
	// Mountpoint is the path that is reported to the kubelet.
	Mountpoint string `json:"mountpoint"`
	// Device identifies the filesystem: major and minor number as in the mount table.
	Device string `json:"device"`
}

func (d Disk) complete() bool { return filepath.IsAbs(d.Mountpoint) && d.Device != "" }

// Split says that images and containers are on different filesystems.
func (d Disks) Split() bool { return d.Known && d.Images.Device != d.Containers.Device }

// Kubelet has the facts that decide whether a split may be reported to a kubelet.
type Kubelet struct {
	PID int32
	// StartTicks is when it started, in the kernel's clock ticks since boot (proc_pid_stat(5),
	// starttime). With PID it names the process within one boot.
	StartTicks uint64
	// Version is the kubelet's version, such as v1.37.2; empty while unknown.
	Version string
	// StatsFromCRI is the feature gate PodAndContainerStatsFromCRI.
	StatsFromCRI bool
	// Refused says why a split must not be reported to it, with the remedy; empty if it may.
	Refused string
	// Unread says that its settings can't be read, so that its runtime may not be cleave.
	Unread bool
	// NodeDevice is the filesystem of its root directory, empty while unknown.
	NodeDevice string
	// OtherMounts says that it has another mount namespace than cleave.
	OtherMounts bool
}

// same says whether two are the same process.
func (k Kubelet) same(o Kubelet) bool { return k.PID == o.PID && k.StartTicks == o.StartTicks }

// Answer is the answer to a kubelet. It holds for that process's life: the kubelet never asks again
// (KSS-18).
type Answer struct {
	Kubelet Kubelet `json:"kubelet"`
	// Split says that two disks were reported.
	Split bool `json:"split"`
	// Unsplit says why only one disk was reported although there are two; empty otherwise.
	Unsplit string `json:"unsplit,omitempty"`
	// Images and Containers are the reported disks.
	Images     Disk `json:"images"`
	Containers Disk `json:"containers"`
	// Devices are the devices that were mounted at that moment. The kubelet's cAdvisor reads the
	// mount table only then: it does not know filesystems that are mounted later (OBS-8).
	Devices []string `json:"devices"`
}

// decide returns the answer to a kubelet about the node's disks.
func decide(k Kubelet, d Disks, mounted []string) Answer {
	t := Answer{Kubelet: k, Split: d.Split(), Images: d.Images, Containers: d.Containers, Devices: mounted}
	switch {
	case !t.Split:
	case d.Containers.Device != cmp.Or(k.NodeDevice, d.NodeDevice):
		// With a third disk the kubelet would act on the wrong one (LAY-13).
		t.Unsplit = "containers, images and the kubelet's root directory are on three disks; " +
			"the kubelet can only handle two: put containers on the kubelet's disk, or use mode cri"
		t.Split, t.Containers = false, t.Images
	case k.Refused != "":
		// With its own disk as the only one, it counts writable layers where they are (RANK-1). With the
		// disk of images it would ignore them when its own is short (RANK-2).
		t.Unsplit, t.Split, t.Images = k.Refused, false, t.Containers
	}
	return t
}

// hidesImages says that the kubelet's own disk was reported as the only one, while images are on another.
func (t Answer) hidesImages(now Disks) bool {
	return t.Unsplit != "" && now.Known && t.Images.Device == cmp.Or(t.Kubelet.NodeDevice, now.NodeDevice) && t.Images.Device != now.Images.Device
}

// info is the answer for cAdvisor.
func (t Answer) info(driver criocompat.Driver) criocompat.Info {
	i := criocompat.Info{StorageDriver: "overlay", StorageRoot: t.Containers.Mountpoint, CgroupDriver: driver}
	if t.Split {
		i.StorageImage = t.Images.Mountpoint
	}
	return i
}

// pinned returns the disk to report now. At its start the kubelet determined the filesystems of
// images and containers, and takes all figures from there for the rest of its life (OBS-8): the old
// disk stays, since that is what it measures, and the problem has the remedy (KSS-19).
func (t Answer) pinned(was, now Disk, what string) (_ Disk, problem string) {
	if now.Device == was.Device {
		return now, ""
	}
	why := "which was not reported to it and which it does not measure"
	if !slices.Contains(t.Devices, now.Device) {
		why = "which was mounted after it had started and which it can't measure"
	}
	return was, fmt.Sprintf("%s are on %s now, %s: the kubelet (pid %d) still measures %s: restart the kubelet once no threshold is met",
		what, cmp.Or(now.Mountpoint, now.Device), why, t.Kubelet.PID, was.Mountpoint)
}
