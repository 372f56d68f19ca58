package observe

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/agent/observe/ephemeral"
	"github.com/cleave-cri/cleave/agent/observe/owners"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/proxy/diskstats"
)

// NodeState is all that is known of the node at one moment. It is immutable once published.
type NodeState struct {
	// Facts are for corrected answers to the kubelet.
	Facts *diskstats.Facts
	// Layout has each role's last good place; Stuck are the roles that do not answer:
	// nothing may be deleted on the basis of their places.
	Layout fsstats.Layout
	Stuck  []fsstats.Standing
	// ReadAt is when the runtime's store was read, zero before that.
	ReadAt time.Time
	// Accounts are the usage by owner class, for each filesystem.
	Accounts map[fsstats.Device]Account
	// Pods are the pods' usage, Held the same pods with their parts.
	Pods []ephemeral.Usage
	Held []ephemeral.PodParts

	// Listed says that the runtime has listed its pods and containers, which are Workloads.
	Listed    bool
	Workloads Workloads
	// Folders are the pods' folders.
	Folders owners.Folders
	// Layers are the writable layers of containers and sandboxes.
	Layers []Layer

	// MeasuredAt is the end of the last survey of owners, zero before the first; Cost is how long
	// it took.
	MeasuredAt time.Time
	Cost       time.Duration
	// Since is the moment before which all writes of running containers are in the
	// figures; zero while a figure is missing.
	Since time.Time
	// Entries counts the inodes that were examined since the start.
	Entries index.Entries
	// OpenCounted says that deleted files that are still open were counted once since the start.
	OpenCounted bool
	// Problem says why the state is incomplete, empty if it is complete.
	Problem string
}

// Workloads are the runtime's pods and containers.
type Workloads struct {
	Sandboxes  []ephemeral.Sandbox
	Containers []ephemeral.Container
}

// Layer is the writable layer of a container or a sandbox.
type Layer struct {
	// ID is the container's or sandbox's.
	ID      string
	Sandbox bool
	// Folder has its files, empty while unknown.
	Folder string
	// Bytes is its usage, nil while unknown, and Filesystem the ID of where that is.
	Bytes      *int64
	Filesystem string
}

// Incomplete says why usage is not fully measured; empty if it is.
func (s *NodeState) Incomplete() string {
	if !s.Listed || s.ReadAt.IsZero() {
		return "the runtime has not listed its pods yet"
	}
	for _, role := range []fsstats.Role{fsstats.NodeFS, fsstats.ImageFS, fsstats.ContainerFS} {
		place, ok := s.Layout.Get(role)
		if !ok || s.Accounts[place.Filesystem.Device].Unmeasured > 0 {
			return "not all usage is measured yet"
		}
	}
	if !s.OpenCounted {
		return "deleted files that are still open have not been counted since the start"
	}
	return ""
}

// Of returns the sandboxes and containers of a pod, by its UID.
func (w Workloads) Of(uid string) (of Workloads) {
	for _, sandbox := range w.Sandboxes {
		if sandbox.UID == uid {
			of.Sandboxes = append(of.Sandboxes, sandbox)
		}
	}
	for _, c := range w.Containers {
		if slices.ContainsFunc(of.Sandboxes, func(s ephemeral.Sandbox) bool { return s.ID == c.SandboxID }) {
			of.Containers = append(of.Containers, c)
		}
	}
	return of
}

// The classes by which usage is counted.
const (
	ClassImages     = "image layers"
	ClassUnpacking  = "layers being unpacked"
	ClassContainers = "container layers"
	ClassDead       = "layers of ended containers"
	ClassSandboxes  = "sandbox layers"
	ClassOther      = "other snapshots"
	ClassForeign    = "snapshots of other containerd namespaces"
	ClassContent    = "content store"
	ClassLogs       = "pods' logs"
	ClassVolumes    = "pods' volumes"
	ClassPods       = "pods' other files"
	ClassDeadPods   = "pods that have ended"
	ClassKubelet    = "the kubelet's own files"
	ClassLocal      = "local volumes"
	ClassOpen       = "deleted files, still open"
)

// ClassUsage is the usage of one class on a filesystem.
type ClassUsage struct {
	Class  string `json:"class"`
	Bytes  uint64 `json:"bytes"`
	Inodes uint64 `json:"inodes"`
	// Unmeasured is how many parts of the class have no figure yet.
	Unmeasured int `json:"unmeasured,omitempty"`
}

// Account divides a filesystem's usage by owner. Always
//
//	OwnedBytes + UnattributedBytes = UsedBytes
//
// and the same for inodes where the kernel counts them.
type Account struct {
	// Classes add up to the owned usage, the largest first.
	Classes []ClassUsage `json:"classes"`
	// OwnedBytes and OwnedInodes are their sums.
	OwnedBytes  uint64 `json:"ownedBytes"`
	OwnedInodes uint64 `json:"ownedInodes"`
	// UnattributedBytes is used, but no known owner has it. It is negative if more
	// is counted than is used: extents that files share, or figures from before a
	// deletion.
	UnattributedBytes int64 `json:"unattributedBytes"`
	// UnattributedInodes is nil where the kernel counts none.
	UnattributedInodes *int64 `json:"unattributedInodes,omitempty"`
	// Known are the parts of it that have a name: folders without an owner, the largest first.
	Known []KnownUsage `json:"known,omitempty"`
	// ReservedBytes is what only root may still write; it is not part of the usage.
	ReservedBytes uint64 `json:"reservedBytes,omitempty"`
	// Unmeasured is how many parts have no figure yet, Partial how many have only a lower bound.
	Unmeasured int `json:"unmeasured,omitempty"`
	Partial    int `json:"partial,omitempty"`
	// Oldest is the time up to which all figures are known to hold; nil without any.
	Oldest *time.Time `json:"oldest,omitempty"`
}

// KnownUsage is a folder without an owner.
type KnownUsage struct {
	Path   string `json:"path"`
	Bytes  uint64 `json:"bytes"`
	Inodes uint64 `json:"inodes"`
}
