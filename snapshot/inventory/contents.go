// Package inventory attributes the content of containerd's store: what each image
// takes, what comes free when it is removed, what keeps the rest, and what has no
// owner at all. It is pure: it computes a [Picture] from the content of a store
// and the usage of its parts. Package snapshot reads the contents.
//
// What comes free is what containerd's garbage collector would remove, by its
// rules (CTD-80, CTD-94; containerd, core/metadata/gc.go). It imports nothing of
// this module.
package inventory

import "time"

// Contents is the content of a store. It is read in parts, so the reader has to
// report missing ones.
type Contents struct {
	// At is when the reading began; expiry times are compared with it.
	At time.Time
	// Namespaces are all of containerd's namespaces, by name: they share blobs.
	Namespaces []Namespace
	// Snapshotters are the snapshotters that containerd could start, by name.
	Snapshotters []Snapshotter
	// ContentRoot is the content store's folder, empty if containerd does not
	// report it.
	ContentRoot string
	// Documents are the indexes, manifests and configurations that the images
	// refer to, by digest, as far as they are in the store.
	Documents map[string]Document
	// Unread says what could not be read, a sentence each. While there is any,
	// nothing may be considered unreferenced.
	Unread []string
	// Unsettled says that the store kept changing while it was read: parts may
	// be from different moments.
	Unsettled bool
}

// Namespace is one of containerd's namespaces. It shares only the bytes of blobs
// with others.
type Namespace struct {
	Name       string
	Images     []Record
	Blobs      []Blob
	Ingests    []Ingest
	Leases     []Lease
	Snapshots  []Snapshot
	Containers []Container
	Sandboxes  []Sandbox
}

// Snapshotter is a snapshot plugin of containerd.
type Snapshotter struct {
	Name string
	// Root is its data folder as it reports it, empty if it does not.
	Root string
}

// Record is one of containerd's images: a name for a target. One image of the
// CRI has several, for its tag, its digest and its ID.
type Record struct {
	Name string
	// Target is the digest of an index or a manifest.
	Target    string
	Labels    map[string]string
	CreatedAt time.Time
	// Imported says that its target was named by the index of an archive. Further tags inherit that.
	Imported bool
}

// Blob is an entry of the content store.
type Blob struct {
	Digest string
	// SizeBytes is its length.
	SizeBytes int64
	Labels    map[string]string
	// UpdatedAt is when its labels were last written.
	CreatedAt, UpdatedAt time.Time
}

// Ingest is a download, running or interrupted.
type Ingest struct {
	Ref string
	// OffsetBytes have been downloaded.
	OffsetBytes int64
	// Expected is the digest of the complete download, if known.
	Expected             string
	StartedAt, UpdatedAt time.Time
}

// Lease protects objects from the garbage collector.
type Lease struct {
	ID        string
	Labels    map[string]string
	CreatedAt time.Time
	Resources []Resource
}

// Resource is an object that a lease holds: Type is content, ingests, images or
// snapshots/NAME (containerd, core/metadata/leases.go).
type Resource struct {
	Type, ID string
}

// Kind is the snapshotter's kind of a snapshot.
type Kind uint8

// The kinds.
const (
	Committed Kind = iota
	Active
	View
)

// Snapshot is one snapshot. Only those labels matter that containerd's garbage
// collector reads: pods and images can set others (CTD-25).
type Snapshot struct {
	Snapshotter, Key, Parent string
	Kind                     Kind
	Labels                   map[string]string
	CreatedAt                time.Time
}

// Container is a container or a pod's sandbox in containerd's records, running or
// not.
type Container struct {
	ID string
	// Image is the name of the image that it was created from, which may no
	// longer exist.
	Image                    string
	Snapshotter, SnapshotKey string
	Labels                   map[string]string
}

// Sandbox is an entry of containerd's sandbox store.
type Sandbox struct {
	ID     string
	Labels map[string]string
}

// Document has the relevant parts of an index, a manifest or an image's
// configuration.
type Document struct {
	// Manifests are the manifests of an index for this node's platform, the best
	// match first.
	Manifests []string
	// Config and Layers are set for a manifest; Config is empty for any other
	// document.
	Config string
	Layers []Descriptor
	// ConfigSizeBytes is the length of the configuration as given in the
	// manifest.
	ConfigSizeBytes int64
	// ChainIDs are set for a configuration: the names of its layers' snapshots,
	// lowest first.
	ChainIDs []string
	// SizeBytes is the document's own length.
	SizeBytes int64
}

// Descriptor is a blob as a manifest names it.
type Descriptor struct {
	Digest    string
	SizeBytes int64
}

// Labels that the CRI plugin sets (containerd, internal/cri/labels).
const (
	LabelPinned  = "io.cri-containerd.pinned"
	PinnedValue  = "pinned"
	LabelKind    = "io.cri-containerd.kind"
	KindSandbox  = "sandbox"
	LabelPodUID  = "io.kubernetes.pod.uid"
	LabelPodName = "io.kubernetes.pod.name"
)

// LabelSource is the prefix of labels with the repositories of a registry from
// which a blob was pulled (containerd, core/remotes/docker/handler.go).
const LabelSource = "containerd.io/distribution.source."
