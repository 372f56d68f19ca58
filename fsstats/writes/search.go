package writes

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
)

const (
	// mostOpen bounds the open files, and the mappings, of one process.
	mostOpen = 4096
	// leastOpenBytes is how large an open file has to be to count: locks and databases are opened
	// for writing by those who only read them.
	leastOpenBytes = 1 << 20
)

// AddOpenFiles records the given processes as writers of the large files they have open for writing, unless the host
// is known to write them. The processes see hostFolder at the path at; both are / for those of the host. Those of a
// container are also searched for files that they have mapped.
func (d Disk) AddOpenFiles(ctx context.Context, f *Files, pids []int, hostFolder, at string) {
	for _, pid := range pids {
		if d.addLinked(ctx, f, pid, "/fd/", hostFolder, at); at != "/" {
			d.addLinked(ctx, f, pid, "/map_files/", hostFolder, at)
		}
	}
}

func (d Disk) addLinked(ctx context.Context, f *Files, pid int, links, hostFolder, at string) {
	folder := "/proc/" + strconv.Itoa(pid) + links
	dir, err := os.Open(folder)
	if err != nil {
		return // it has ended
	}
	names, _ := dir.Readdirnames(mostOpen) //nolint:errcheck // as above
	_ = dir.Close()                        //nolint:errcheck // only read
	writer := sync.OnceValue(func() Writer { return WriterOf(pid) })
	for _, name := range names {
		path, err := os.Readlink(folder + name)
		if err != nil || ctx.Err() != nil || !fsstats.Within(path, at) {
			continue
		}
		if path = d.usual(filepath.Join(hostFolder, strings.TrimPrefix(path, at))); path == "" {
			continue
		}
		if ws := f.writersOf(filepath.Dir(path), filepath.Base(path)); (!ws.known() || ws.inContainers()) && d.writable(folder+name, path) {
			f.add(d, path, writer(), d.writingUntil(writer(), folder+name))
		}
	}
}

// writingUntil is until when an open file counts as being written. Being open stands in only for writes that would go
// unreported, such as those through a mapping, and a file that is not open for reading too can't be mapped.
func (d Disk) writingUntil(w Writer, descriptor string) time.Time {
	if link, err := os.Lstat(descriptor); err == nil && link.Mode()&0o400 == 0 && slices.Contains(d.Heard, w.Container) {
		return time.Time{}
	}
	return time.Now().Add(openFor)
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
