package orphans

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// process finds out since when containerd runs, and which downloads it has closed.
func (f Finder) process(ctx context.Context, contentRoot string) (p inventory.Process, _ error) {
	id, err := snapshot.NewStore(f.Conn, f.Runtime.Namespace).Identity(ctx)
	if err != nil {
		return p, err
	}
	started, err := kubelet.Reader{}.StartedAt(int(id.PID))
	if err != nil {
		return p, fmt.Errorf("find when containerd started: %w", err)
	}
	socket, err := os.Stat(f.Runtime.Endpoint.Path())
	if err != nil {
		return p, fmt.Errorf("find when containerd started: %w", err)
	}
	open, err := openFiles(id.PID)
	if err != nil {
		return p, fmt.Errorf("list containerd's open files: %w", err)
	}
	// The kernel's time is up to a second early, and moves when the clock is set; the socket's does not. Whichever
	// way the clock was set, no lease of this process is older than both.
	p.StartedAt = slices.MinFunc([]time.Time{started.Add(time.Second), socket.ModTime()}, time.Time.Compare)
	p.Closed = closedDownloads(contentRoot, open)
	return p, nil
}

// openFiles are the paths that a process has open, as it sees them.
func openFiles(pid int32) (paths []string, _ error) {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		path, err := os.Readlink(filepath.Join(dir, e.Name()))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		paths = append(paths, path)
	}
	return paths, err
}

// closedDownloads reads the folders of downloads. Each has a file "ref" with NAMESPACE/NUMBER/REF, and one that is
// written when the download is closed (containerd, plugins/content/local).
func closedDownloads(contentRoot string, open []string) map[inventory.Download]time.Time {
	closed := map[inventory.Download]time.Time{}
	for _, dir := range files(filepath.Join(contentRoot, "ingest"), 1) {
		ref, err := os.ReadFile(filepath.Join(dir.Path, "ref"))
		parts, inside := strings.SplitN(string(ref), "/", 3), dated(files(dir.Path, 1))
		isOpen := slices.ContainsFunc(open, func(path string) bool { return strings.Contains(path, "/"+dir.Name+"/") })
		if err == nil && len(parts) == 3 && len(inside) > 0 && !isOpen {
			last := slices.MaxFunc(inside, func(a, b inventory.Folder) int { return a.ModifiedAt.Compare(b.ModifiedAt) })
			closed[inventory.Download{Namespace: parts[0], Ref: parts[2]}] = last.ModifiedAt
		}
	}
	return closed
}
