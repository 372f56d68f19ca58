package hostfiles

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
)

// compressors matches the suffixes of compressed logs.
const compressors = `\.(?:gz|xz|zst|bz2|lz4|lzo|lzma|Z)`

// rotatedLogs recognises the earlier parts of logs, by the folder that they are in.
type rotatedLogs map[string][]func(File) bool

// rotatedBelow has the logs in a folder, which is /var/log on a node, and those that logrotate takes from below it or
// puts there. A subfolder may be a volume, so only logrotate's word counts there.
func rotatedBelow(top string, rotations []rotation) rotatedLogs {
	all := rotatedLogs{top: {func(f File) bool { return looksRotated(f, top, "*") }}}
	for _, r := range rotations {
		names, err := r.names()
		if err != nil || !fsstats.Within(r.logs, top) && !fsstats.Within(r.folderFor(path.Dir(r.logs)), top) {
			continue
		}
		folders, _ := filepath.Glob(path.Dir(r.logs)) //nolint:errcheck // then there are none
		for _, from := range folders {
			to := r.folderFor(from)
			if mayBeAudit(strings.TrimPrefix(from, top)) || mayBeAudit(strings.TrimPrefix(to, top)) || strings.ContainsAny(to, `*?[\`) {
				continue
			}
			// The configuration may have been another when the file was rotated.
			all[to] = append(all[to], func(f File) bool { return r.made(f, from, names) || looksRotated(f, from, path.Base(r.logs)) })
		}
	}
	return all
}

func (all rotatedLogs) has(f File) bool {
	return !mayBeAudit(path.Base(f.Path)) && slices.ContainsFunc(all[path.Dir(f.Path)], func(is func(File) bool) bool { return is(f) })
}

// made says that a file has the name that logrotate gives to one of its logs in a folder.
func (r rotation) made(f File, folder string, names *regexp.Regexp) bool {
	m, pattern := names.FindStringSubmatch(path.Base(f.Path)), path.Base(r.logs)
	if m == nil {
		return false
	}
	// By a wildcard alone, a name such as 10.0.0.1 may be a log of its own.
	isLog := func(name string) bool {
		return name == pattern || matches(pattern, name) && isFile(path.Join(folder, name))
	}
	return isLog(m[1]+m[2]) || m[2] == r.addExtension && isLog(m[1])
}

// rotatedName matches a log's name with a number or a date. Its groups are the name, the year, month and day, an
// extension that was kept last, and a compressor's suffix.
var rotatedName = regexp.MustCompile(`^(.+?)(?:\.[0-9]{1,3}|[-_.](20[0-9]{2})[-_.]?([01][0-9])[-_.]?([0-3][0-9])(?:[-_.T]?[0-9]+)*)(\.log)?(` + compressors + `)?$`)

// looksRotated says that a file is an earlier part of a log that matches a pattern in a folder, whatever has rotated it.
// Programs also put a number or a date into the name of the file that they write, and need not keep that open.
func looksRotated(f File, folder, pattern string) bool {
	m := rotatedName.FindStringSubmatch(path.Base(f.Path))
	if m == nil {
		return false
	}
	log, date, extension, compressed := m[1]+m[5], m[2]+m[3]+m[4], m[5], m[6] != ""
	hasLog, yesterday := isFile(path.Join(folder, log)), time.Now().AddDate(0, 0, -1)
	switch {
	case !matches(pattern, log), !hasLog && !strings.HasSuffix(m[1], ".log"):
		return false
	case compressed:
		return true
	case extension != "":
		return false
	}
	return date == "" || date < yesterday.Format("20060102") && (hasLog || f.WrittenAt().Before(yesterday))
}

func isFile(name string) bool {
	info, err := os.Lstat(name)
	return err == nil && info.Mode().IsRegular()
}
