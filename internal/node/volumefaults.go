package node

import (
	"bytes"
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

// VolumeMountpoints are those of the pods' volumes, which Mounts leaves out.
func (h Host) VolumeMountpoints() []string { return slices.Sorted(maps.Keys(h.volumeMounts)) }

// volumeCheckWait is how long a check is waited for. It takes about a millisecond.
const volumeCheckWait = time.Second

// VolumeChecker finds [VolumeFaults] on demand. The zero value is ready; several goroutines may use it.
type VolumeChecker struct {
	mu   sync.Mutex
	last assessment.VolumeFaults // guarded by mu
	// ended is closed when the check that began at since has ended; nil if there is none. Both are guarded by mu.
	ended chan struct{}
	since time.Time
}

// Check looks at the volumes of a state. While a disk hangs it returns the last result.
func (c *VolumeChecker) Check(s *State) assessment.VolumeFaults {
	c.mu.Lock()
	if c.ended == nil {
		c.ended, c.since = make(chan struct{}), time.Now()
		go func() { // ends when the disks answer; there is one at most
			found := assessment.VolumeFaults{FullInMemory: s.fullInMemory(), Unmounted: s.unmounted()}
			c.mu.Lock()
			defer c.mu.Unlock()
			close(c.ended)
			c.last, c.ended = found, nil
		}()
	}
	ended, left := c.ended, volumeCheckWait-time.Since(c.since)
	c.mu.Unlock()
	select {
	case <-ended:
	case <-time.After(left):
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	faults := c.last
	faults.Unchecked = c.ended == ended
	return faults
}

// fullInMemory lists the memory volumes of running pods that have less than a twentieth of their space left.
func (s *State) fullInMemory() (out []assessment.MemoryVolume) {
	check := func(pod, volume, path string, sizedBy func(capacityBytes uint64) assessment.SizedBy) {
		var fs syscall.Statfs_t
		if syscall.Statfs(s.Host.Root+path, &fs) == nil && fs.Bavail*20 < fs.Blocks && isMountpoint(s.Host.Root+path) {
			capacity := fs.Blocks * uint64(fs.Bsize)
			out = append(out, assessment.MemoryVolume{Pod: pod, Volume: volume, CapacityBytes: capacity, AvailableBytes: fs.Bavail * uint64(fs.Bsize), SizedBy: sizedBy(capacity)})
		}
	}
	running := map[string]string{}
	for _, sandbox := range s.Workloads.Sandboxes {
		if !sandbox.Ready {
			continue
		}
		if running[sandbox.UID] = sandbox.Namespace + "/" + sandbox.Name; s.Folders.Runtime.State != "" {
			check(running[sandbox.UID], "", filepath.Join(s.Folders.Runtime.State, criFolder, "sandboxes", sandbox.ID, "shm"), func(uint64) assessment.SizedBy { return "" })
		}
	}
	for _, p := range s.Folders.Pods {
		for _, v := range p.Volumes {
			if running[p.UID] != "" && v.Plugin == owners.PluginEmptyDir && s.Host.volumeMounts[v.Path].Type == "tmpfs" {
				check(running[p.UID], v.Name, v.Path, func(capacity uint64) assessment.SizedBy { return s.sizedBy(p.UID, running[p.UID], v.Name, capacity) })
			}
		}
	}
	slices.SortFunc(out, func(a, b assessment.MemoryVolume) int {
		return cmp.Or(cmp.Compare(a.Pod, b.Pod), cmp.Compare(a.Volume, b.Volume))
	})
	return out
}

// sizedBy says which setting gives a memory volume of a pod its size; empty if the pod is not known.
func (s *State) sizedBy(uid, pod, volume string, capacityBytes uint64) assessment.SizedBy {
	namespace, name, _ := strings.Cut(pod, "/")
	known, ok := s.KubePods.Pod(uid, namespace, name)
	if !ok {
		return ""
	}
	for _, v := range known.Pod.Volumes {
		hasLimit := v.Name == volume && v.SizeLimit != nil && !v.SizeLimit.IsZero()
		if hasLimit && clamp.Uint64(v.SizeLimit.Value()) <= capacityBytes {
			return assessment.BySizeLimit
		}
	}
	return assessment.ByMemoryLimit
}

// isMountpoint says whether a folder is on another filesystem than its parent.
func isMountpoint(folder string) bool {
	var own, parent syscall.Stat_t
	return syscall.Stat(folder, &own) == nil && syscall.Stat(filepath.Dir(folder), &parent) == nil && own.Dev != parent.Dev
}

// unmounted lists the volumes with a mebibyte or more in a folder on which something should be mounted, the largest first.
func (s *State) unmounted() (out []assessment.UnmountedVolume) {
	missing := sync.OnceValue(s.Host.MissingMounts)
	for i := range s.Ledger {
		e := &s.Ledger[i]
		if e.Part.Gone || e.total().Bytes < 1<<20 {
			continue
		}
		v := assessment.UnmountedVolume{Name: cmp.Or(e.Name, "a volume"), Bytes: e.total().Bytes}
		switch plugin, name, _ := strings.Cut(e.Key.Part, "/"); {
		case e.Key.Kind == owners.Pod: // the ledger has only those of its volumes that are not mounted
			v.Name, v.Mountpoint = "volume "+name, mountpointOf(plugin, e.Folder)
		case e.Key.Kind != owners.Volume:
		case filepath.Base(e.Folder) == "globalmount" && s.Host.Mounts.Of(e.Folder).Mountpoint != e.Folder: // where a CSI driver stages it
			v.Mountpoint = e.Folder
		default:
			for _, point := range missing() {
				if fsstats.Within(e.Folder, point) && fsstats.Within(point, s.Host.Mounts.Of(e.Folder).Mountpoint) {
					v.Mountpoint = point
				}
			}
		}
		if v.Mountpoint != "" && s.Host.Mounts.Of(v.Mountpoint).Device == e.Device {
			v.Owner, v.Device = e.Owner.String(), e.Device.String()
			out = append(out, v)
		}
	}
	slices.SortStableFunc(out, func(a, b assessment.UnmountedVolume) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return out
}

// mountpointOf is where a plugin mounts the volume with this folder; empty if it need not mount any.
func mountpointOf(plugin, folder string) string {
	switch strings.TrimPrefix(plugin, "kubernetes.io~") {
	case "csi": // the driver of an inline volume may simply write files
		if text, err := os.ReadFile(filepath.Join(folder, "vol_data.json")); err != nil || !bytes.Contains(text, []byte(`"Ephemeral"`)) {
			return filepath.Join(folder, "mount")
		}
	case "nfs", "iscsi", "fc", "rbd", "cephfs", "local-volume":
		return folder
	}
	return ""
}

// MissingMounts are the mount points of /etc/fstab on which nothing is mounted, except those with the option noauto.
func (h Host) MissingMounts() (points []string) {
	text, _ := os.ReadFile(h.Root + "/etc/fstab") //nolint:errcheck // not every node has one
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if len(f) < 4 || strings.HasPrefix(f[0], "#") || !filepath.IsAbs(f[1]) || slices.Contains(strings.Split(f[3], ","), "noauto") {
			continue
		}
		if point := h.Mounts.Resolve(h.Root, fsstats.Unescape(f[1])); h.Mounts.Of(point).Mountpoint != point {
			points = append(points, point)
		}
	}
	return points
}
