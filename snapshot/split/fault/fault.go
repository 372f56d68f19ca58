// Package fault names the moments at which a crash of the snapshotter leaves
// something incomplete. A binary that was built with the tag "faultpoints"
// kills itself with SIGKILL at the moment that the environment variable
// CLEAVE_FAULT names, as "name" or "name:n" for the n-th time that the moment
// is reached. In any other binary nothing happens.
//
// It imports nothing. Only snapshot/split and the packages below it may import
// it.
package fault

// Point is a moment in the work of the snapshotter. They are in the order of
// the work.
type Point string

// The moments. Package split says what a crash leaves, and what repairs it.
const (
	// CreateMarked: the temporary folder has its project ID, if these are used.
	CreateMarked Point = "create-marked"
	// CreateMade: the temporary folder is ready, nothing is in the database.
	CreateMade Point = "create-made"
	// CreateRenamed: the folder has its ID, the transaction is not committed.
	CreateRenamed Point = "create-renamed"
	// CreateCommitted: everything is done except the answer to the caller.
	CreateCommitted Point = "create-committed"
	// CommitSynced: the image root is synced, the transaction has not begun.
	CommitSynced Point = "commit-synced"
	// CommitOpen: the transaction has the new name and is not committed.
	CommitOpen Point = "commit-open"
	// CommitCommitted: everything is done except the answer to the caller.
	CommitCommitted Point = "commit-committed"
	// LayersSynced: the layers are on disk, and still on record as unsynced.
	LayersSynced Point = "layers-synced"
	// RemakeUnpacked: a doubtful layer is unpacked again under a temporary name.
	RemakeUnpacked Point = "remake-unpacked"
	// RemakeOpen: the new folder is in place, the layer is still on record as doubtful.
	RemakeOpen Point = "remake-open"
	// UsageMeasured: a committed layer was measured, the figure is not stored.
	UsageMeasured Point = "usage-measured"
	// RemoveOpen: the transaction has deleted the record and is not committed.
	RemoveOpen Point = "remove-open"
	// RemoveCommitted: the record is deleted, the folder is in place.
	RemoveCommitted Point = "remove-committed"
	// RemoveTrashed: the folder is in the trash.
	RemoveTrashed Point = "remove-trashed"
	// SweepMoving: some strays are in the trash, others are not.
	SweepMoving Point = "sweep-moving"
	// TrashDeleting: an entry of the trash is partly deleted.
	TrashDeleting Point = "trash-deleting"
	// BallastReleased: the ballast is released, the transaction not yet retried.
	BallastReleased Point = "ballast-released"
	// InitMarked: both roots have their marker, there is no database.
	InitMarked Point = "init-marked"
	// InitWritten: the database is written under its temporary name.
	InitWritten Point = "init-written"
)

// Points lists all of them.
func Points() []Point {
	return []Point{
		CreateMarked, CreateMade, CreateRenamed, CreateCommitted,
		CommitSynced, CommitOpen, CommitCommitted,
		LayersSynced, RemakeUnpacked, RemakeOpen,
		UsageMeasured,
		RemoveOpen, RemoveCommitted, RemoveTrashed,
		SweepMoving, TrashDeleting,
		BallastReleased,
		InitMarked, InitWritten,
	}
}
