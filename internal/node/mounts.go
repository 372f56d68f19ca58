package node

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
)

// mostMounts is how many of the host's mounts are kept: a privileged pod can make any number.
const mostMounts = 2048

// mounts is the mount table, without what containers have mounted.
type mounts struct {
	mountOrigin
	// complete says that the table was read to its end.
	complete bool
	host     fsstats.MountTable
	// volumes are the pods' mounted volumes and subpaths, by mountpoint.
	volumes map[string]fsstats.Mount
}

// mountOrigin says whose mount table was read, and for which kubelet.
type mountOrigin struct {
	// root leads to the root folder of the process whose table it is; empty for this one.
	root string
	// pods is the kubelet's folder of pods.
	pods string
}

// readMounts reads a mount table. pods is the kubelet's folder of pods.
func readMounts(pods string, each func(func(fsstats.Mount)) error) (mounts, error) {
	out := mounts{mountOrigin: mountOrigin{pods: pods}, volumes: map[string]fsstats.Mount{}}
	err := each(func(m fsstats.Mount) {
		below, ofPod := strings.CutPrefix(m.Mountpoint, pods+"/")
		switch {
		case ofPod && isVolume(below):
			m = cloned(m)
			out.volumes[m.Mountpoint] = m // the last mount covers the earlier ones
		case ofPod, len(out.host) == mostMounts, m.Type == "nsfs":
		case strings.Contains(m.Mountpoint, "/io.containerd.") && (strings.Contains(m.Mountpoint, "/rootfs") || strings.HasSuffix(m.Mountpoint, "/shm")):
		case strings.Contains(m.Mountpoint, "/"+volumesFolder+"/kubernetes.io~"), strings.Contains(m.Mountpoint, "/"+subpathsFolder+"/"): // through a bind mount
		default:
			out.host = append(out.host, cloned(m))
		}
	})
	out.complete = err == nil
	return out, err
}

// WithPresentMounts is a copy of the state with the mount table as it is now, if that can be read. Its own is that of the last survey.
func (s *State) WithPresentMounts() *State {
	table, err := os.Open(cmp.Or(strings.TrimSuffix(s.Host.Root, "/root"), "/proc/self") + "/mountinfo")
	if err != nil {
		return s
	}
	defer table.Close() //nolint:errcheck // only read
	m, err := readMounts(filepath.Join(s.Folders.KubeletRoot, "pods"), func(do func(fsstats.Mount)) error { return fsstats.ReadMounts(table, do) })
	if err != nil {
		return s
	}
	now := *s
	now.Host.Mounts, now.Host.volumeMounts = m.host, m.volumes
	return &now
}

// isVolume says whether a path below the folder of pods is POD/volumes/PLUGIN/NAME, where CSI drivers
// get a folder "mount", or POD/volume-subpaths/NAME/CONTAINER/NUMBER. Mounts that a pod makes inside
// its volumes are neither.
func isVolume(path string) bool {
	names := strings.SplitN(strings.TrimSuffix(path, "/mount"), "/", 6)
	return len(names) == 4 && names[1] == volumesFolder || len(names) == 5 && names[1] == subpathsFolder
}

// cloned copies a mount out of the table's buffer. Of its options it keeps the first, ro or rw.
func cloned(m fsstats.Mount) fsstats.Mount {
	m.Options, _, _ = strings.Cut(m.Options, ",")
	for _, s := range []*string{&m.Mountpoint, &m.Root, &m.Type, &m.Source, &m.Options} {
		*s = strings.Clone(*s)
	}
	return m
}

// ofVolume returns the mount of a volume's folder.
func (m mounts) ofVolume(folder string) (mount fsstats.Mount, ok bool) {
	if mount, ok = m.volumes[folder]; !ok {
		mount, ok = m.volumes[filepath.Join(folder, "mount")]
	}
	return mount, ok
}

// onDisk says whether a volume's mount takes space on a disk of this node.
func onDisk(m fsstats.Mount) bool { return m.Local() && (m.Type != "tmpfs" || m.Root != "/") }
