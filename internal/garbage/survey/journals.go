package survey

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/reclaim/hostfiles"
)

// archivedName matches the files that journald has rotated, or set aside after a crash.
var archivedName = regexp.MustCompile(`@([0-9a-f]{32}(-[0-9a-f]{16}){2}\.journal|[0-9a-f]{16}-[0-9a-f]{16}\.journal~)$`)

// journals says what journalctl would free. That is more than a prune does: it also empties the files that a log shipper
// has open, which is usually all of them.
func journals(filesystemOf func(string) (fsstats.Filesystem, error)) (out []fix.Journal) {
	const persistent, volatile = "/var/log/journal", "/run/log/journal"
	machine, _ := os.ReadFile("/etc/machine-id") //nolint:errcheck // then each command names its folder
	for _, top := range []string{persistent, volatile} {
		on, err := filesystemOf(top)
		if err != nil {
			continue
		}
		folders, _ := os.ReadDir(top) //nolint:errcheck // then there is no advice
		for _, f := range folders {
			folder := filepath.Join(top, f.Name())
			j := fix.Vacuum(archived(folder))
			j.Device, j.Volatile = on.Device.String(), top == volatile
			if j.Volatile || f.Name() != strings.TrimSpace(string(machine)) {
				j.Folder = folder
			}
			if j.Inodes > 0 && f.IsDir() && !hostfiles.AuditJournal(folder) {
				out = append(out, j)
			}
		}
	}
	return out
}

// archived is the usage of each archived file in a folder, the oldest first.
func archived(folder string) (out []int64) {
	entries, _ := os.ReadDir(folder) //nolint:errcheck // then there are none
	var files []fs.FileInfo
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() && archivedName.MatchString(e.Name()) {
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int {
		return cmp.Or(a.ModTime().Compare(b.ModTime()), cmp.Compare(a.Name(), b.Name()))
	})
	for _, f := range files {
		if stat, ok := f.Sys().(*syscall.Stat_t); ok {
			out = append(out, stat.Blocks*512)
		}
	}
	return out
}
