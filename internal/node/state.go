package node

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/diskstats"
	"github.com/cleave-cri/cleave/snapshot"
)

// State is all that is known of the node at one moment. It is immutable once published.
type State struct {
	// Facts are for corrected answers to the kubelet.
	Facts *diskstats.Facts
	// Layout has each role's last good place, and those of further filesystems; Stuck are the roles that do not answer:
	// nothing may be deleted on the basis of their places.
	Layout  fsstats.Layout
	Stuck   []fsstats.Standing
	Kubelet Kubelet
	// Lines apply to filesystems for which the kubelet has no threshold.
	Lines assessment.Lines
	Host  Host
	// KubePods are the pods as Kubernetes knows them, as far as they are being watched.
	KubePods kube.View

	Ledger Ledger
	// Accounts group the ledger by filesystem and class.
	Accounts map[fsstats.Device]Account
	// Pods group the ledger by pod.
	Pods []PodUsage

	// Workloads are the runtime's pods and containers, Folders the pods' folders.
	Workloads Workloads
	Folders   owners.Folders
	// Layers are the writable layers of containers and sandboxes.
	Layers []Layer

	// NamedImages is the runtime's own word for the folder of images; empty if it gave none.
	NamedImages string
	// NamesLayers says that it gives the split snapshotter's root for writable layers instead. NamedImages is the other root then.
	NamesLayers bool
	// Support says how much of its store the runtime shows.
	Support snapshot.Support

	// Skipped is [Once.Skipped].
	Skipped bool
	// Rates are the result of a [Once]'s two looks while it is recent; nil otherwise.
	Rates *Rates
	// History has samples of the ledger.
	History history.Trend

	// The rest says how recent and how complete the figures are.

	// ReadAt is when the runtime's store was read, zero before that.
	ReadAt time.Time
	// Listed says that the runtime has listed its pods and containers.
	Listed bool
	// MeasuredAt is the end of the last survey of owners, zero before the first; Cost is how long
	// it took.
	MeasuredAt time.Time
	Cost       time.Duration
	// IndexedAt is when the figures were taken from the usage index.
	IndexedAt time.Time
	// Since is the moment before which all writes of running containers are in the
	// figures; zero while a figure is missing.
	Since time.Time
	// Entries counts the inodes that were examined since the start.
	Entries index.Entries
	// OpenCounted says that deleted files that are still open were counted once since the start.
	OpenCounted bool
	// Restoring are the filesystems whose saved writers are still missing in the ledger. Compared with
	// such a state, they would seem to have grown.
	Restoring []index.FS
	// WasComplete says that all usage was measured in this state or an earlier one. A new owner
	// has no figure for a moment, and that does not make the others' worthless.
	WasComplete bool
	// Measuring says that a [Once] has not taken both of its looks yet.
	Measuring bool
	// Problem says why figures are missing or old; empty if none is.
	Problem string

	// publishedAt is when it became the newest state; replaced is closed when it ceases to be.
	publishedAt time.Time
	replaced    chan struct{}
}

// Layer is the writable layer of a container or a sandbox.
type Layer struct {
	// ID is the container's or sandbox's.
	ID      string
	Sandbox bool
	// Snapshotter is the name of the one that has it.
	Snapshotter string
	// Folder has its files, empty while unknown.
	Folder string
	// Bytes is its usage, nil while unknown, and Filesystem the ID of where that is.
	Bytes      *int64
	Filesystem string
}

// ImagesUnwatched says that the kubelet takes the disk of the writable layers for that of the images too, which are on another.
func (s *State) ImagesUnwatched() bool {
	k, layout := s.Kubelet.Settings, Detected(s.Layout)
	seesOneDisk := k != nil && !k.SeesContainerFS()
	hasTwoDisks := layout != nil && layout.ContainerApart
	return s.NamesLayers && seesOneDisk && hasTwoDisks
}

// Incomplete says why usage has not been fully measured since the start; empty once it has.
func (s *State) Incomplete() string {
	if s.WasComplete {
		return ""
	}
	if !s.Listed || s.ReadAt.IsZero() {
		return "the runtime has not listed its pods yet"
	}
	for _, role := range []fsstats.Role{fsstats.NodeFS, fsstats.ImageFS, fsstats.ContainerFS} {
		place, ok := s.Layout.Get(role)
		if !ok || slices.ContainsFunc(s.Accounts[place.Filesystem.Device].Classes, func(c ClassUsage) bool { return c.Unmeasured > 0 && !neverFreed(c.Class) }) {
			return "not all usage is measured yet"
		}
	}
	if !s.OpenCounted {
		return "deleted files that are still open have not been counted since the start"
	}
	return ""
}
