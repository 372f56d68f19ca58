// Package diskstats has the interceptors that correct the CRI's answers
// about filesystems: ImageFsInfo, the stats calls and the disk metrics. They
// are pure rewrites of one answer with facts that were measured before; they
// do no I/O and never wait.
//
// internal/node supplies the facts. Only cleave itself may import it.
//
// Timestamps say when cleave asked the kernel, because the kubelet ignores figures whose timestamp has not advanced (SYN-17). In
// ImageFsInfo they are rounded down to 10 s, containerd's own period, so that the kubelet evicts no faster than without cleave.
package diskstats

import "github.com/cleave-cri/cleave/usage"

// Source provides the facts.
type Source interface {
	// Facts returns the newest facts, never nil. It does not block. The value
	// is shared and must not be changed.
	Facts() *Facts
	// Wanted says that an answer needed something that the facts do not have:
	// the layer of a new container. It does not block.
	Wanted()
}

// Facts are the facts about the node's disks at one moment.
type Facts struct {
	// Images is the place of image layers, Containers that of writable layers.
	Images, Containers Store
	// Devices are the filesystems of the mountpoints that the runtime has
	// named, by path. The strings only identify a filesystem.
	Devices map[string]string
	// Layers are the writable layers by container ID.
	Layers map[string]Layer
}

// Store is one of the two filesystems that ImageFsInfo is about.
type Store struct {
	// Mountpoint is the path to report: it exists and has a capacity. It is
	// the same for both stores if they share a filesystem. Empty while
	// unknown.
	Mountpoint string
	// Guessed says that neither the runtime nor the configuration has
	// confirmed the place yet: a path that the runtime reports takes
	// precedence.
	Guessed bool
	// Device identifies the filesystem as in [Facts.Devices].
	Device string
	// Used is the usage of the store itself, nil while not yet measured.
	Used *usage.Usage
	// Whole is the usage of the whole filesystem.
	Whole usage.Usage
}

// Layer is a container's writable layer.
type Layer struct {
	// Mountpoint is the path for the layer's filesystem, the same string as in
	// [Store.Mountpoint] if it is that filesystem.
	Mountpoint string
	// Used is nil while not yet measured.
	Used *usage.Usage
	// CapacityBytes is the capacity of the layer's filesystem, 0 while
	// unknown.
	CapacityBytes uint64
	// InodesTotal and InodesFree are those of the layer's filesystem, nil
	// while unknown or if inodes are not limited.
	InodesTotal, InodesFree *uint64
}
