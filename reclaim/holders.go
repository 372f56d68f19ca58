package reclaim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/orphan"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// namedHolders is how many holders are named; the rest are only counted.
	namedHolders = 3
	// leastHeldBytes is the size below which a holder is not mentioned.
	leastHeldBytes = 1 << 20
	// filesPerSecond is how many open files are examined per second.
	filesPerSecond = 50_000
	// holdersGrace is how long a search may take to notice its timeout.
	holdersGrace = time.Second
)

// holders finds out what still holds space that did not come free.
type holders struct {
	node  Node
	store Pictures
	// busy is shared by all searches of a Reclaimer.
	busy *atomic.Bool
	// device is the filesystem, layers are those of each image of the step.
	device fsstats.Device
	layers map[string][]garbage.Layer
}

// Holders implements [Holders]: parts of an image that are still in containerd's store,
// with the objects that reference them; deleted files that are still open; overlays that are
// mounted on removed layers.
func (h holders) Holders(ctx context.Context, kind string, item record.Item, missingBytes int64) string {
	return inTime(ctx, h.busy, func() string { return h.look(ctx, kind, item, missingBytes) })
}

// inTime returns the result of look, or stops waiting when ctx ends. A look that does not return
// then hangs in the kernel, as on layers of a FUSE filesystem whose process is stopped, and is
// abandoned: it only serves an explanation, and nothing must wait for it. busy is set meanwhile, so
// that there is at most one.
func inTime(ctx context.Context, busy *atomic.Bool, look func() string) string {
	if !busy.CompareAndSwap(false, true) {
		return "who holds them is not looked for, because a filesystem did not answer the last time"
	}
	found := make(chan string, 1)
	go func() { // ends when the filesystems answer
		defer busy.Store(false)
		found <- look()
	}()
	select {
	case text := <-found:
		return text
	case <-ctx.Done():
	}
	select {
	case text := <-found:
		return text
	case <-time.After(holdersGrace):
		return "who holds them can't be found out, because a filesystem does not answer"
	}
}

func (h holders) look(ctx context.Context, kind string, item record.Item, missingBytes int64) string {
	var found []string
	var unknown []error
	left := missingBytes
	if kind == "image" {
		text, bytes, err := h.inStore(ctx, item.ID)
		found, left = append(found, text...), left-bytes
		unknown = append(unknown, err)
	}
	if left > leastHeldBytes {
		pids, err := orphan.AllProcesses()
		text, bytes, err2 := h.open(ctx, pids)
		found, left = append(found, text...), left-bytes
		unknown = append(unknown, err, err2)
	}
	if kind == "image" && left > leastHeldBytes {
		text, err := staleOverlays()
		found, unknown = append(found, text...), append(unknown, err)
	}
	if err := errors.Join(unknown...); err != nil {
		found = append(found, "not all could be looked at: "+strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	if len(found) == 0 {
		return "no holder is known; other processes may have written meanwhile"
	}
	return strings.Join(found, "; ")
}

// inStore is what containerd's store still has of a deleted image.
func (h holders) inStore(ctx context.Context, id string) (found []string, bytes int64, _ error) {
	ids := make([]string, 0, len(h.layers[id]))
	for _, l := range h.layers[id] {
		ids = append(ids, l.ID)
	}
	h.store.Forget(ctx)
	p, err := h.store.Picture(ctx, 0, nil)
	if err != nil {
		return nil, 0, err
	}
	left, filesystem := p.Leftover(ids), h.device.String()
	if b := left.Uncollected.On(filesystem).Bytes; b > 0 {
		found = append(found, "containerd has not collected "+formatBytes(b)+" yet")
	}
	for i, k := range left.GCRoots {
		if i == namedHolders {
			found = append(found, fmt.Sprintf("%d more", len(left.GCRoots)-i))
			break
		}
		found = append(found, fmt.Sprintf("%s %s of namespace %s keeps %s", k.Kind, nameOf(p, k), k.Namespace, formatBytes(k.Kept.On(filesystem).Bytes)))
	}
	return found, left.There.On(filesystem).Bytes, nil
}

// nameOf is the readable name of a GC root.
func nameOf(p *inventory.Picture, k inventory.GCRoot) string {
	if image, ok := p.Image(inventory.Key{Namespace: k.Namespace, ID: k.ID}); ok && k.Kind == inventory.GCRootImage && len(image.Names) > 0 {
		return image.Names[0]
	}
	return k.ID
}

// open looks for deleted files on the filesystem that processes still have open.
func (h holders) open(ctx context.Context, pids []int) (found []string, bytes int64, _ error) {
	processes := make([]orphan.Holder, 0, len(pids))
	for _, pid := range pids {
		processes = append(processes, orphan.Holder{ID: strconv.Itoa(pid), PIDs: []int{pid}})
	}
	report, err := orphan.Find(ctx, processes, orphan.Options{
		EntriesPerSecond: filesPerSecond,
		DeviceOf: func(path string) (fsstats.Device, error) {
			f, err := h.node.FilesystemOf(path)
			return f.Device, err
		},
	})
	type holder struct {
		pid   string
		bytes int64
	}
	var list []holder
	for at, sum := range report.Sums {
		if at.Device == h.device && sum.Bytes >= leastHeldBytes {
			list = append(list, holder{at.Holder, sum.Bytes})
			bytes += sum.Bytes
		}
	}
	slices.SortFunc(list, func(a, b holder) int { return cmp.Or(cmp.Compare(b.bytes, a.bytes), cmp.Compare(a.pid, b.pid)) })
	for i, l := range list {
		if i == namedHolders {
			found = append(found, fmt.Sprintf("%d more processes", len(list)-i))
			break
		}
		found = append(found, fmt.Sprintf("%s (process %s) has deleted files open, %s", commandOf(l.pid), l.pid, formatBytes(l.bytes)))
	}
	return found, bytes, err
}

// commandOf is a process's name (proc_pid_comm(5)).
func commandOf(pid string) string {
	name, err := os.ReadFile(filepath.Join("/proc", pid, "comm"))
	if err != nil {
		return "a program that has ended"
	}
	return termtext.Name(strings.TrimSpace(string(name)))
}

// staleOverlays lists overlay mounts with a lowerdir that no longer exists: while they are mounted,
// its files that are in use take space.
func staleOverlays() (found []string, _ error) {
	gone := 0
	err := fsstats.EachMount(func(m fsstats.Mount) {
		if m.Type != "overlay" {
			return
		}
		for option := range strings.SplitSeq(m.Options, ",") {
			lower, ok := strings.CutPrefix(option, "lowerdir=")
			if !ok || !slices.ContainsFunc(strings.Split(lower, ":"), missing) {
				continue
			}
			if gone++; gone <= namedHolders {
				found = append(found, "the mount at "+m.Mountpoint+" is on layers that have gone")
			}
		}
	})
	if err != nil {
		return nil, err
	}
	if gone > namedHolders {
		found = append(found, fmt.Sprintf("%d more mounts", gone-namedHolders))
	}
	return found, nil
}

// missing says that an absolute path certainly does not exist.
func missing(path string) bool {
	if !filepath.IsAbs(path) {
		return false
	}
	_, err := os.Lstat(path)
	return errors.Is(err, os.ErrNotExist)
}

func formatBytes(bytes int64) string { return termtext.Bytes(uint64(max(bytes, 0))) }
