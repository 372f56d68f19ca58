package health

import (
	"bytes"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/blocks"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// mostOfDatabase is how much of a hidden database is searched.
const mostOfDatabase = 32 << 20

// imageInError matches the first image that an error names.
var imageInError = regexp.MustCompile(`image "([^"]+)"`)

// StoreBeneath returns the mount that hides a database of containerd which names the missing sandbox image; nil if there is
// none. It needs CAP_SYS_ADMIN and the calls for mounts, which the daemon's unit forbids.
func StoreBeneath(h detect.Health) *detect.Beneath {
	image := missingSandboxImage(h.Waiting)
	mounts, err := fsstats.OwnMounts()
	if err != nil || image == "" || h.Runtime.Root == "" {
		return nil
	}
	database := mounts.Resolve("", filepath.Join(h.Runtime.Root, ondisk.Database))
	mountpoint := mounts.Of(database).Mountpoint
	if mountpoint == "/" {
		return nil
	}
	parent := mounts.Of(filepath.Dir(mountpoint)).Mountpoint
	err = blocks.Uncover(parent, func(top string) error {
		hidden := filepath.Join(top, strings.TrimPrefix(database, parent))
		if isSameFile(hidden, database) || !contains(hidden, image) {
			return fs.ErrNotExist
		}
		return nil
	})
	if err != nil {
		return nil
	}
	return &detect.Beneath{Mountpoint: mountpoint, Parent: parent}
}

func missingSandboxImage(waits []podstart.Wait) string {
	for _, wait := range waits {
		if match := imageInError.FindStringSubmatch(wait.Error); match != nil && wait.Cause() == podstart.SandboxImage {
			return match[1]
		}
	}
	return ""
}

func isSameFile(a, b string) bool {
	first, firstErr := os.Stat(a)
	second, secondErr := os.Stat(b)
	return firstErr == nil && secondErr == nil && os.SameFile(first, second)
}

// contains searches a database without opening it as one, which would lock it.
func contains(database, text string) bool {
	file, err := os.Open(database)
	if err != nil {
		return false
	}
	defer file.Close() //nolint:errcheck // only read
	content, err := io.ReadAll(io.LimitReader(file, mostOfDatabase))
	return err == nil && bytes.Contains(content, []byte(text))
}
