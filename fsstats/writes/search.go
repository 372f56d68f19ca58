package writes

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
)

const (
	// mostEntries bounds one search of a folder, and mostOpen the open files of one process.
	mostEntries, mostOpen = 50_000, 4096
	// leastOpenBytes is how large an open file has to be to count: locks and databases are opened
	// for writing by those who only read them.
	leastOpenBytes = 1 << 20
)

// AddOpenFiles records the given processes as the writers of the large files they have open for
// writing, unless their writer is known. The processes see hostFolder at the path at; both are /
// for those of the host.
func (d Disk) AddOpenFiles(ctx context.Context, f *Files, pids []int, hostFolder, at string) {
	for _, pid := range pids {
		folder := "/proc/" + strconv.Itoa(pid) + "/fd/"
		dir, err := os.Open(folder)
		if err != nil || ctx.Err() != nil {
			continue // it has ended
		}
		fds, _ := dir.Readdirnames(mostOpen) //nolint:errcheck // as above
		_ = dir.Close()                      //nolint:errcheck // only read
		for _, fd := range fds {
			path, err := os.Readlink(folder + fd)
			if err != nil || !fsstats.Within(path, at) {
				continue
			}
			if path = d.usual(filepath.Join(hostFolder, strings.TrimPrefix(path, at))); path != "" && !f.known(filepath.Dir(path), filepath.Base(path)) && d.writable(folder+fd, path) {
				f.Add(d, path, WriterOf(pid))
			}
		}
	}
}

// writable says whether a descriptor is open for writing to the large file that the host has at a
// path. The link has the mode in which it was opened (proc_pid_fd(5)).
func (d Disk) writable(descriptor, path string) bool {
	if link, err := os.Lstat(descriptor); err != nil || link.Mode()&0o200 == 0 {
		return false
	}
	file, err := os.Lstat(d.Root + path)
	if err != nil || !file.Mode().IsRegular() || file.Size() < leastOpenBytes {
		return false
	}
	open, err := os.Stat(descriptor)
	return err == nil && os.SameFile(file, open)
}

// Unclaimed lists the files below a folder that have changed since a time and whose writer is not
// known, and returns their sum. Of a folder that is [Disk.Shared] it takes only the subfolders that
// were made since then. It stops early in a large tree.
func (d Disk) Unclaimed(ctx context.Context, f *Files, folder string, since time.Time) (files []Item, bytes int64) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	if folder = d.Mounts.PathOf(d.Mounts.Locate(folder)); folder == "" {
		return nil, 0
	}
	left := mostEntries
	count := func() {
		if left--; left == 0 {
			stop()
		}
	}
	for queue := []string{folder}; len(queue) > 0 && ctx.Err() == nil; queue = queue[1:] {
		dir, shared := queue[0], d.Shared(queue[0])
		want := func(name string) bool { count(); return !shared && !f.known(dir, name) }
		_ = d.list(ctx, dir, want, func(e entry) { //nolint:errcheck // what can't be read has no writer
			if !e.changed.Before(since) {
				files, bytes = append(files, Item{filepath.Join(dir, e.name), e.bytes, 1}), bytes+e.bytes
			}
		}, func(e entry) {
			if count(); !shared || !e.born.Before(since) || d.Shared(filepath.Join(dir, e.name)) {
				queue = append(queue, filepath.Join(dir, e.name))
			}
		})
	}
	return files, bytes
}
