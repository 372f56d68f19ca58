package writes

import (
	"slices"
	"time"
)

const (
	// freshFor is how old a file may be when its writer is found, and still count as new.
	freshFor = 10 * time.Second
	// openFor is how long a file counts as being written after it was found open for writing.
	openFor = 15 * time.Second
	// firstWriteWithin is how soon after its creation a file is usually written.
	firstWriteWithin = 100 * time.Millisecond
	// mostUnnamed is how many sizes a folder keeps of files that are not remembered by name.
	mostUnnamed = 64
)

// fileID identifies a file through renames. Inode numbers alone are reused.
type fileID struct {
	inode uint64
	born  int64
}

// baseline tells what containers have added to a folder from what was there before it had a writer.
type baseline struct {
	// at is when the folder's last measurement began, zero before the first.
	at time.Time
	// sizes are the bytes that the containers' files had then.
	sizes map[fileID]int64
	// written is until when a container is known to have written files of each shape. A tree has one, which is empty.
	written map[string]time.Time
}

func (b *baseline) wrote(shape string, w Writer, until time.Time) {
	if b.written == nil {
		b.written = map[string]time.Time{}
	}
	if w.Container != "" && until.After(b.written[shape]) {
		b.written[shape] = until
	}
}

// added is what some containers have added to a file since the baseline. That takes proof of a write since then, and
// either the file's earlier size or that it is new.
func (b *baseline) added(d Disk, e entry, ws writers) (bytes, inodes int64) {
	if !b.written[shapeOf(e.name)].After(b.at) {
		return 0, 0
	}
	if size, known := b.sizes[e.id]; known {
		return max(e.bytes-size, 0), 0
	}
	if b.isNew(d, e, ws) {
		return e.bytes, 1
	}
	return 0, 0
}

// isNew says whether a file was made since the baseline or a moment ago, and may be the work of its latest writer.
func (b *baseline) isNew(d Disk, e entry, ws writers) bool {
	after, known := d.NewAfter[ws[len(ws)-1].Container]
	return known && e.born.After(after) && (time.Since(e.born) < freshFor || !b.at.IsZero() && e.born.After(b.at))
}

// awaitsWriter says that a file was made after the listener was last read, so that its writer is yet to be reported. If it
// counted for the earlier writers of such files, what it has by now would never be the new writer's growth.
func (b *baseline) awaitsWriter(d Disk, e entry) bool {
	return !d.collectedAt.IsZero() && e.born.After(d.collectedAt.Add(-firstWriteWithin)) && time.Since(e.born).Abs() < freshFor && !b.written[shapeOf(e.name)].After(b.at)
}

func (ws writers) inContainers() bool {
	return len(ws) > 0 && !slices.ContainsFunc(ws, func(w Writer) bool { return w.Container == "" })
}
