package disks

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/atomicwriter"

	"github.com/cleave-cri/cleave/internal/lib/statefile"
)

// format is the version of the state file and of the markers.
const format = 1

// Node is this node's disks.
type Node struct {
	// StateDir is cleave's state folder.
	StateDir string
	// Out gets lines of progress.
	Out io.Writer
	// StopSnapshotter stops a running split snapshotter, whose database has to move. [Node.Attach] and [Node.Abandon] need it.
	StopSnapshotter func(context.Context) error
	// PurgeSnapshotter deletes or only lists the files of a layout's split snapshotter, for [Node.Purge]. nil leaves them.
	PurgeSnapshotter func(_ context.Context, _ Layout, dry bool) ([]string, error)
	// OtherRoot returns the root that containerd is configured with, if that is known and is not the given one. It may be nil.
	OtherRoot func(_ context.Context, root string) string
	// StartDependents starts what systemd has given up on while [Node.Attach] failed. After such a failure, each Attach that
	// succeeds calls it, until it has succeeded once. It may be nil.
	StartDependents func(context.Context) error
	// Problem is the file that says why the last [Node.Attach] has failed. An empty file says that the disks are back, and the
	// dependents are still to start. The file has to be gone after a boot. The default is [problemFile].
	Problem string
}

// state is what the node remembers, on its root disk.
type state struct {
	Version int `json:"version"`
	// Wanted is the layout that the next start of containerd brings about, and Current the one that has the data. nil stands
	// for containerd's own root. Writing Current is what completes a move.
	Wanted  *Layout `json:"wanted,omitempty"`
	Current *Layout `json:"current,omitempty"`
	// Leaving is the former Current after a move back, until its folders have their names again.
	Leaving *Layout `json:"leaving,omitempty"`
	// Abandoning is Current with its lost disks, from the moment at which records of their data may have been deleted.
	Abandoning *Layout `json:"abandoning,omitempty"`
	// Leftovers are the layouts that a move has begun to fill and no purge has deleted, the newest last.
	Leftovers []leftover `json:"leftovers,omitempty"`
	// ID is in the markers of the disks whose records fit each other and this node. A move back ends it.
	ID string `json:"id,omitempty"`
	// Inherits says that the wanted image disk has come with images.
	Inherits bool `json:"inherits,omitempty"`
	// Importing says that the split snapshotter has not got the layers of overlayfs yet.
	Importing bool `json:"importing,omitempty"`
	// Settled says that the install has succeeded, so the old copies may be deleted.
	Settled bool `json:"settled,omitempty"`
}

// StateFile is the file with the state, below the state folder.
const StateFile = "disks/state.json"

func (n Node) statePath() string { return filepath.Join(n.StateDir, StateFile) }

// readVersioned reads one of our JSON files. found is false if there is none.
func readVersioned(path string, into any) (found bool, _ error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(text) == 0 {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	var head struct{ Version int }
	if err := json.Unmarshal(text, &head); err != nil {
		return false, fmt.Errorf("read %s: %w", path, err)
	}
	if head.Version != format {
		return false, fmt.Errorf("read %s: it has version %d, and this cleave reads %d: use the version that wrote it", path, head.Version, format)
	}
	return true, json.Unmarshal(text, into)
}

func (n Node) read() (s state, err error) {
	_, err = readVersioned(n.statePath(), &s)
	return s, err
}

func (n Node) save(s *state) error {
	s.Version = format
	text, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	if err := atomicwriter.WriteFile(n.statePath(), append(text, '\n'), 0o600); err != nil {
		return fmt.Errorf("record where containerd's files are: %w", err)
	}
	return statefile.SyncDir(filepath.Dir(n.statePath()))
}

// locked runs use with the state, while no other process changes it or the disks.
func (n Node) locked(ctx context.Context, use func(*state) error) error {
	dir := filepath.Dir(n.statePath())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	lock, err := awaitLock(ctx, dir)
	if err != nil {
		return err
	}
	s, err := n.read()
	if err == nil {
		err = use(&s)
	}
	return errors.Join(err, lock.Close())
}

// Layouts returns the layout that has containerd's files, and the one that is to have them. nil stands for containerd's root.
func (n Node) Layouts() (current, wanted *Layout, _ error) {
	s, err := n.read()
	return s.Current, s.Wanted, err
}

// Settled reports whether containerd's files have moved, and no rollback or uninstall needs the old ones.
func (n Node) Settled() bool {
	s, err := n.read()
	return err == nil && s.Current != nil && s.Settled
}

// HasLeft reports whether containerd's files count as being in its own root, or can only go there. If that is unknown, they may.
func (n Node) HasLeft() bool {
	s, err := n.read()
	return err != nil || s.Current == nil || s.Abandoning != nil
}

// markerName is the file that makes a folder ours. It is written before anything else there.
const markerName = "cleave-disk.json"

// marker identifies the data on a disk.
type marker struct {
	Version int    `json:"version"`
	Holds   role   `json:"holds"`
	ID      string `json:"id"`
	// Complete says that containerd runs on the data, or has. Otherwise it is only a copy, whole or not.
	Complete bool `json:"complete"`
}

// MarkerFile is the path of the disk's marker.
func (d Disk) MarkerFile() string { return d.path(markerName) }

// marker is zero if the disk has none.
func (d Disk) marker() (m marker, err error) {
	_, err = readVersioned(d.path(markerName), &m)
	return m, err
}

// mark overwrites the marker in place, within one sector: that is atomic, and works on a full disk.
func (d Disk) mark(m marker) error {
	const markerBytes = 256
	m.Version = format
	text, err := json.Marshal(m)
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(d.Folder, 0o711), os.MkdirAll(d.path(), 0o700)); err != nil {
		return err
	}
	f, err := os.OpenFile(d.path(markerName), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(append(append(text, bytes.Repeat([]byte(" "), markerBytes-1-len(text))...), '\n'))
	return errors.Join(err, f.Sync(), f.Close(), statefile.SyncDir(d.path()))
}

// markAll gives each disk that is not lost its marker.
func (l Layout) markAll(id string, complete bool) error {
	for holds, d := range l.disks() {
		if d.Lost {
			continue
		}
		if err := d.mark(marker{Holds: holds, ID: id, Complete: complete}); err != nil {
			return err
		}
	}
	return nil
}

// belongsTo reports whether a disk's marker has a node's ID.
func (d Disk) belongsTo(id string) (bool, error) {
	m, err := d.marker()
	return m.ID == id, err
}

// belongsTo reports whether the markers of all disks have a node's ID.
func (l Layout) belongsTo(id string) (bool, error) {
	for _, d := range l.disks() {
		if own, err := d.belongsTo(id); err != nil || !own {
			return false, err
		}
	}
	return true, nil
}
