package walk

import (
	"bytes"
	"context"
)

// How one worker gives half of its work to another. Only small things are passed: names of
// directories, or directory entries as returned by the kernel. The other worker opens the directory
// itself.

// minHandoffBytes is the smallest amount of entries worth giving, about 60 of them: 0.1 ms of work
// for the 10 µs that giving takes.
const minHandoffBytes = 2 << 10

// dot is a directory's name for itself.
var dot = [...]byte{'.', 0}

// giveNames gives directories still to be visited to an idle worker: half of those of the lowest
// directory on the stack that has some and is open. The directory at the top keeps at least one.
func (w *walker) giveNames(ctx context.Context) {
	top := len(w.stack) - 1
	for level := 0; level <= top; level++ {
		if level == 1 {
			level = max(level, top-maxOpen) // those between are closed
		}
		d := &w.stack[level]
		if d.fd < 0 || d.next >= d.end {
			continue
		}
		from, ok := half(w.names[d.next:d.end], level == top)
		if !ok {
			continue
		}
		from += d.next
		if w.give(ctx, level, handoff{names: w.names[from:d.end]}) {
			d.end = from
		}
		return
	}
}

// half returns where the second half of names begins; it is all of them if there is only one and
// none has to be kept.
func half(names []byte, keepOne bool) (from int, ok bool) {
	middle := bytes.IndexByte(names[(len(names)-1)/2:], 0)
	from = (len(names)-1)/2 + middle + 1
	if from < len(names) {
		return from, true
	}
	// The last name extends over the middle.
	from = bytes.LastIndexByte(names[:len(names)-1], 0) + 1
	return from, from > 0 || !keepOne
}

// giveEntries gives the second half of entries of d, the top of the stack, to an idle worker. keep
// is how many bytes stay, last the offset of the last entry of all. ok is false if nothing was
// given; keep is then all.
func (w *walker) giveEntries(ctx context.Context, d *dir, entries []byte) (keep int, last int64, ok bool) {
	keep = len(entries)
	for at := 0; at < len(entries); {
		entry, size, ok := parseEntry(entries[at:])
		if !ok {
			return len(entries), 0, false
		}
		at += size
		last = entry.offset
		if at >= len(entries)/2 && keep == len(entries) {
			keep = at
		}
	}
	if keep == len(entries) || !w.give(ctx, len(w.stack)-1, handoff{entries: entries[keep:]}) {
		return len(entries), 0, false
	}
	return keep, last, true
}

// give gives work below a level of the stack to an idle worker, if there still is one and the
// directory can be opened again.
func (w *walker) give(ctx context.Context, level int, g handoff) bool {
	if !w.claim() {
		return false
	}
	d := &w.stack[level]
	fd, err := openDir(d.fd, &dot[0])
	if err != nil {
		w.release()
		return false
	}
	g.fd, g.id, g.path, g.subtree = fd, d.id, w.path(level), d.subtree.use()
	g.entries, g.names = bytes.Clone(g.entries), bytes.Clone(g.names)
	w.start(ctx, g)
	return true
}
