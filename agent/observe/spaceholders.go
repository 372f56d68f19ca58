package observe

import "time"

// Holder is what one owner uses on a filesystem.
type Holder struct {
	// Namespace and UID are a pod's; other owners have none.
	Namespace string `json:"namespace,omitempty"`
	// Name is the pod's, or says what the owner is: one of the constants below, or a path.
	Name   string `json:"name"`
	UID    string `json:"uid,omitempty"`
	Device string `json:"device"`
	Bytes  uint64 `json:"bytes"`
	Inodes uint64 `json:"inodes"`
	// AtLeast says that a part has no figure yet, or an incomplete one.
	AtLeast bool `json:"atLeast,omitempty"`
	// Parts are its kinds of data, the largest first.
	Parts []HeldPart `json:"parts,omitempty"`
	// Grew is by how much it has grown; nil while that is not known.
	Grew *Growth `json:"grew,omitempty"`
	// Largest are the largest folders and files in it, none of which contains another; empty while
	// they were not looked for.
	Largest []KnownUsage `json:"largest,omitempty"`
}

// The names of owners that are no pods.
const (
	HolderImages  = "images"
	HolderKubelet = "the kubelet"
	HolderOther   = "other snapshots"
	// HolderNone is what no known owner has.
	HolderNone = "no owner"
)

// HeldPart is a part of what a holder uses.
type HeldPart struct {
	// Class is the kind of data, as in [ClassUsage].
	Class string `json:"class"`
	// Name is the volume's, for volumes.
	Name   string `json:"name,omitempty"`
	Bytes  uint64 `json:"bytes"`
	Inodes uint64 `json:"inodes"`
	// Count is how many there are of it, such as layers.
	Count int `json:"count"`
	// Path is its folder, if it has just one.
	Path string `json:"path,omitempty"`
	// Folders are all of its folders, for searches.
	Folders []string `json:"-"`
}

// Growth is a change between Since and now.
type Growth struct {
	Bytes  int64     `json:"bytes"`
	Inodes int64     `json:"inodes"`
	Since  time.Time `json:"since"`
}
