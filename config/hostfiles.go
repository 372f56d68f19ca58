package config

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/config/strict"
)

const (
	hostFilesExample = `{pattern: "/var/log/*.gz", minAge: 24h}`
	// leastHostFileAge leaves a program the time between closing a file and compressing or sending it.
	leastHostFileAge = time.Minute
	wildcards        = "*?["
)

// HostFiles are files of the host that may be deleted (docs/options.md). Both fields must be given.
type HostFiles struct {
	// Pattern is an absolute path whose elements may have the wildcards of [path.Match].
	Pattern string
	// MinAge is how long ago a file must have been written to: 1m or more.
	MinAge time.Duration
}

// Folder is the part of the pattern before the first element with a wildcard, or before the last one.
func (h HostFiles) Folder() string {
	if i := strings.IndexAny(h.Pattern, wildcards); i >= 0 {
		return path.Dir(h.Pattern[:i+1])
	}
	return path.Dir(h.Pattern)
}

// HostFolders are the folders of HostFiles, sorted, each once.
func (r Reclaim) HostFolders() (out []string) {
	for _, h := range r.HostFiles {
		out = append(out, h.Folder())
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// ProtectedFolders are the folders in which nothing is deleted as a file of the host, each with its
// owner. A running cleave adds those that the kubelet and containerd really use.
func (c Config) ProtectedFolders() map[string]string {
	out := map[string]string{}
	add := func(owner string, folders ...string) {
		for _, folder := range folders {
			if folder = path.Clean(folder); path.IsAbs(folder) && folder != "/" {
				out[folder] = owner
			}
		}
	}
	add("the system", "/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys", "/usr", "/var/run", "/var/lib/dpkg", "/var/lib/rpm")
	add("Kubernetes", "/opt/cni", "/var/lib/cni", "/var/lib/etcd", "/var/lib/k0s", "/var/lib/rancher")
	add("the container runtime", "/var/lib/containerd", "/var/lib/containers", "/var/lib/docker", c.Filesystems.ImageFS, c.Filesystems.ContainerFS)
	add("the kubelet", "/var/lib/kubelet", "/var/log/containers", "/var/log/pods", c.Filesystems.NodeFS, c.Filesystems.Logs)
	add("cleave", "/var/lib/cleave", c.StateDir, c.Snapshotter.ImageRoot, c.Snapshotter.ContainerRoot, path.Dir(c.Snapshotter.Database))
	return out
}

func (c Config) hostFileFaults() (out Faults) {
	protected, listed := c.ProtectedFolders(), map[string]bool{}
	for i, h := range c.Reclaim.HostFiles {
		entry := fmt.Sprintf("reclaim.hostFiles[%d]", i)
		fault := func(key, message string) {
			out = append(out, Fault{Key: entry + "." + key, Message: message, Other: entry})
		}
		switch message := h.patternFault(protected); {
		case h.Pattern == "":
			fault("pattern", "is missing; an entry looks like "+hostFilesExample)
		case message != "":
			fault("pattern", strict.Shown(h.Pattern)+" "+message)
		case listed[h.Pattern]:
			fault("pattern", strict.Shown(h.Pattern)+" is listed twice")
		}
		listed[h.Pattern] = true
		if h.MinAge < leastHostFileAge {
			fault("minAge", "must be 1m or more: say how long a file is kept after its last write, such as 24h")
		}
	}
	return out
}

// patternFault says why a pattern is dangerous or can't be what was meant; empty if it is neither.
func (h HostFiles) patternFault(protected map[string]string) string {
	pattern, folder := h.Pattern, h.Folder()
	malformed := slices.ContainsFunc(strings.Split(pattern, "/"), func(element string) bool {
		_, err := path.Match(element, "")
		return err != nil
	})
	switch {
	case !path.IsAbs(pattern):
		return "must be an absolute path, such as /var/log/*.gz"
	case len(pattern) > maxPathBytes:
		return fmt.Sprintf("has %d bytes, but the kernel takes only %d", len(pattern), maxPathBytes)
	case textFault(pattern) != "":
		return "is no path: " + textFault(pattern)
	case strings.HasSuffix(pattern, "/"):
		return "names a folder, but only files are deleted: add their names, such as *.gz"
	case path.Clean(pattern) != pattern:
		return "has . or .. or // in it: write " + strict.Shown(path.Clean(pattern))
	case strings.Contains(pattern, "**"):
		return "has **, but a wildcard stands for one level only: write an entry for each, such as /var/log/*/*.gz"
	case strings.ContainsAny(pattern, `{}\`), strings.Contains(pattern, "[!"), strings.Contains(pattern, "[:"), malformed:
		return "is no pattern: the wildcards are *, ?, [0-9] and [^0-9]"
	case slices.Contains([]string{"/", "/home", "/mnt", "/opt", "/srv", "/var", "/var/lib"}, folder):
		return fmt.Sprintf("is too wide: name a folder below %s before the first wildcard", folder)
	}
	for above := folder; above != "/"; above = path.Dir(above) {
		if owner, ok := protected[above]; ok {
			return fmt.Sprintf("is in %s, which belongs to %s: remove the entry", above, owner)
		}
	}
	// All files may go only in one folder that is meant for them.
	anyName := strings.Trim(path.Base(pattern), "*?.") == ""
	if anyName && (path.Dir(pattern) != folder || path.Dir(folder) == "/" || folder == "/var/log") {
		return "matches files of any name: say which are meant, such as *.gz or core.*"
	}
	return ""
}
