package detect

import (
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/podstart"
)

// Health is what a check has seen of all that a pod needs to start and to write.
type Health struct {
	// At is zero if the node was not checked.
	At time.Time `json:"at,omitzero"`
	// Node is the node's name.
	Node string `json:"node,omitempty"`
	// Disks and Directories list only those with a fault.
	Disks       []DiskFault      `json:"disks,omitempty"`
	Directories []DirectoryFault `json:"directories,omitempty"`
	// NotMounted are the mount points in /etc/fstab that would hold a directory of the node, and have no mount.
	NotMounted []string `json:"notMounted,omitempty"`
	// Freeze is nil unless the kubelet or the runtime waits for a frozen filesystem.
	Freeze  *Freeze `json:"freeze,omitempty"`
	Runtime Runtime `json:"runtime"`
	Kubelet Service `json:"kubelet"`
	// APIServerError is the kubelet's, while it can't reach the API server.
	APIServerError string `json:"apiServerError,omitempty"`
	// KubeletLogUnread says that the kubelet's log was not read in time. APIServerError and Waiting then lack its errors.
	KubeletLogUnread bool `json:"kubeletLogUnread,omitempty"`
	// Waiting are the pods that have not started.
	Waiting []podstart.Wait `json:"waiting,omitempty"`
	// LastStart is when the newest container that was seen running was created.
	LastStart time.Time `json:"lastStart,omitzero"`
	// Running is how many containers run now.
	Running int `json:"running,omitempty"`
}

// DiskFault is what is wrong with a filesystem or its device.
type DiskFault struct {
	Device     string `json:"device"`
	Source     string `json:"source"`
	Type       string `json:"type"`
	Mountpoint string `json:"mountpoint"`
	// Essential says that every pod needs it.
	Essential bool `json:"essential,omitempty"`
	// Gone says that the kernel no longer has its device.
	Gone bool `json:"gone,omitempty"`
	// IOError is the error with which it answers.
	IOError string `json:"ioError,omitempty"`
	// ReadOnly is about the filesystem, not one mount of it. AfterError says that the kernel is known to have made it so.
	ReadOnly   bool `json:"readOnly,omitempty"`
	AfterError bool `json:"afterError,omitempty"`
	// Errors is how many the filesystem has recorded since it was last checked, and LastError when the newest was.
	Errors    int       `json:"errors,omitempty"`
	LastError time.Time `json:"lastError,omitzero"`
	// SilentSince is since when it has completed no request, though it has some.
	SilentSince time.Time `json:"silentSince,omitzero"`
	// KernelLog is the kernel's newest error about it.
	KernelLog string `json:"kernelLog,omitempty"`
}

// DirectoryFault is a directory in which the kubelet or the runtime can't create files.
type DirectoryFault struct {
	Path string `json:"path"`
	// Device, Type and Mountpoint are its filesystem's.
	Device     string   `json:"device,omitempty"`
	Type       string   `json:"type,omitempty"`
	Mountpoint string   `json:"mountpoint,omitempty"`
	Obstacle   Obstacle `json:"obstacle"`
}

// Obstacle says why no file can be created in a directory.
type Obstacle string

// The obstacles.
const (
	Missing       Obstacle = "is missing"
	BrokenLink    Obstacle = "is a link that leads nowhere"
	NotDirectory  Obstacle = "is not a directory"
	Immutable     Obstacle = "is immutable"
	ReadOnlyMount Obstacle = "is mounted read-only"
	NoLayers      Obstacle = "can't hold writable layers"
)

// Freeze is a process that waits for a frozen filesystem.
type Freeze struct {
	Process string `json:"process"`
	// Suspects are the filesystems that it may be.
	Suspects []Mount `json:"suspects"`
}

// Mount is a mounted filesystem.
type Mount struct {
	Device     string `json:"device"`
	Source     string `json:"source"`
	Mountpoint string `json:"mountpoint"`
}

// Service is the runtime or the kubelet.
type Service struct {
	// Unit is its systemd unit; empty if that is not known.
	Unit string `json:"unit,omitempty"`
	// Down says how it fails, such as "is not running"; empty if it works.
	Down string `json:"down,omitempty"`
	// Error is its newest error, while it is down.
	Error string `json:"error,omitempty"`
	// StoppedPID is its process, if a signal has stopped that.
	StoppedPID int `json:"stoppedPID,omitempty"`
}

// Runtime is the container runtime.
type Runtime struct {
	Service
	Name string `json:"name,omitempty"`
	// Root is containerd's root directory; empty for another runtime.
	Root string `json:"root,omitempty"`
	// Records is empty if all in Root can be moved aside. Otherwise it has the databases and directories to move instead.
	Records []string `json:"records,omitempty"`
	// SilentSnapshotter names the configured snapshotter and its socket, if it does not answer.
	SilentSnapshotter string `json:"silentSnapshotter,omitempty"`
	// Damage is nil unless one of its databases is damaged.
	Damage *Damage `json:"damage,omitempty"`
	// LockedBy is the process outside Unit that has locked its database while it is down; 0 if there is none.
	LockedBy int `json:"lockedBy,omitempty"`
	// Truncated is nil unless pods fail, and files of layers are shorter than in their images.
	Truncated *Truncated `json:"truncated,omitempty"`
	// Replaced is nil unless the database that it has open is no longer the one in Root.
	Replaced *Replaced `json:"replaced,omitempty"`
	// Beneath is nil unless a mount hides an earlier store at Root, which has the missing sandbox image.
	Beneath *Beneath `json:"beneath,omitempty"`
	// Lost are the containers that run, and that it does not list.
	Lost []LostContainer `json:"lost,omitempty"`
}

// Damage is a database whose pages are inconsistent.
type Damage struct {
	Path   string `json:"path"`
	Device string `json:"device,omitempty"`
	Reason string `json:"reason"`
}

// Truncated are the files of layers that have lost their ends.
type Truncated struct {
	Files  int      `json:"files"`
	First  string   `json:"first"`
	Images []string `json:"images"`
}

// Replaced says what has become of the database that containerd has open.
type Replaced struct {
	// Mountpoint is that of the mount that covers it; empty if it was deleted or moved.
	Mountpoint string `json:"mountpoint,omitempty"`
	// OpenAs is the kernel's name for it.
	OpenAs string `json:"openAs"`
}

// Beneath is a mount that hides a store.
type Beneath struct {
	Mountpoint string `json:"mountpoint"`
	// Parent is the mount point of the filesystem that has the store.
	Parent string `json:"parent"`
}

// LostContainer is a container or sandbox that runs without the runtime knowing it.
type LostContainer struct {
	ID  string `json:"id"`
	PID int    `json:"pid"`
	// Name is namespace/pod, and for a container /name; empty if it is not known.
	Name string `json:"name,omitempty"`
	// Replaced says that the runtime has made another container of that name since.
	Replaced bool `json:"replaced,omitempty"`
	// Listed says that the runtime has found it again, but only after it was replaced.
	Listed bool `json:"listed,omitempty"`
}
