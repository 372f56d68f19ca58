package kubectl

import (
	"cmp"
	"strings"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// The roles of a summary's filesystems. The first one of each names it, since a summary names no devices.
const nodeFS, imageFS, containerFS = "nodefs", "imagefs", "containerfs"

// disks assesses the filesystems of a summary.
func (s summary) disks(diskPressure bool) (assessment.Disks, []gateway.Disk) {
	on, filesystems := s.filesystems()
	layout := engine.Detected{ImageApart: on[imageFS] != nodeFS, ContainerApart: on[containerFS] != on[imageFS]}
	facts := assessment.Facts{Kubelet: s.kubelet(layout), Filesystems: filesystems, DiskPressure: diskPressure}
	assessed := assessment.Of(facts)
	return assessed, gateway.DisksOf(assessed, func(d assessment.Disk, row *gateway.Disk) {
		var holds []string
		for _, data := range [][2]string{{nodeFS, "volumes"}, {imageFS, "images"}, {containerFS, "writable layers"}, {nodeFS, "logs"}} {
			if on[data[0]] == d.Device {
				holds = append(holds, data[1])
			}
		}
		// The kubelet adds up a pod's usage on all disks.
		if row.Holds = strings.Join(holds, ", "); !d.Inodes && d.Device == nodeFS && on[containerFS] == nodeFS {
			row.Largest = s.largestPod()
		}
	})
}

// filesystems lists each once, and says on which one each role is.
func (s summary) filesystems() (on map[string]string, all []assessment.Filesystem) {
	images := cmp.Or(s.Node.Runtime.ImageFS, s.Node.FS)
	stats := map[string]fsStats{nodeFS: *s.Node.FS, imageFS: *images, containerFS: *cmp.Or(s.Node.Runtime.ContainerFS, images)}
	on = map[string]string{}
	for _, role := range []string{nodeFS, imageFS, containerFS} {
		// Two filesystems of the same size are told apart by what is available, which was read at another moment.
		f, same := stats[role], -1
		least := f.CapacityBytes / 50
		for i, known := range all {
			other := stats[known.Device]
			if gap := max(f.AvailableBytes, other.AvailableBytes) - min(f.AvailableBytes, other.AvailableBytes); f.CapacityBytes == other.CapacityBytes && gap <= least {
				same, least = i, gap
			}
		}
		if same < 0 {
			sample := history.Sample{Capacity: history.AmountOf(f.CapacityBytes, f.Inodes), Available: history.AmountOf(f.AvailableBytes, f.InodesFree)}
			same, all = len(all), append(all, assessment.Filesystem{Sample: sample, Device: role, Lines: assessment.DefaultLines()})
		}
		all[same].Roles, on[role] = append(all[same].Roles, role), all[same].Device
	}
	return on, all
}

func (s summary) kubelet(layout engine.Detected) assessment.Kubelet {
	k := assessment.Kubelet{Found: true, SeesContainerFS: true, Thresholds: assessment.DefaultThresholds(), Assumed: true}
	if c := s.settings; c != nil {
		if own, err := engine.Parse(engine.Settings{Hard: c.EvictionHard, Soft: c.EvictionSoft, SoftGrace: c.EvictionSoftGracePeriod}); err == nil {
			k.Thresholds, _ = engine.WithContainerFS(own, layout.ThresholdLayout())
			k.Assumed = false
		}
	}
	return k
}

// largestPod is the one that uses most; empty if what is no pod's may all have one larger owner.
func (s summary) largestPod() (name string) {
	var most, all uint64
	for _, pod := range s.Pods {
		used := orZero(pod.Storage.UsedBytes)
		if all += used; used > most {
			most, name = used, pod.PodRef.Namespace+"/"+pod.PodRef.Name
		}
	}
	if f := s.Node.FS; most+all < f.CapacityBytes-min(f.AvailableBytes, f.CapacityBytes) {
		return ""
	}
	return name
}
