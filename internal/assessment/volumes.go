package assessment

import "github.com/cleave-cri/cleave/internal/lib/termtext"

// VolumeFaults are the troubles of pods' volumes that the figures of the node's disks do not show.
type VolumeFaults struct {
	FullInMemory []MemoryVolume    `json:"fullInMemory,omitempty"`
	Unmounted    []UnmountedVolume `json:"unmounted,omitempty"`
	// Unchecked says that the check hangs, so that these are the faults of an earlier one.
	Unchecked bool `json:"volumesUnchecked,omitempty"`
}

// MemoryVolume is a pod's /dev/shm, or one of its emptyDirs in memory.
type MemoryVolume struct {
	// Pod is namespace/name. Volume is the name of the emptyDir; empty for /dev/shm.
	Pod            string `json:"pod"`
	Volume         string `json:"volume,omitempty"`
	CapacityBytes  uint64 `json:"capacityBytes"`
	AvailableBytes uint64 `json:"availableBytes"`
	// SizedBy is empty while the pod's specification is not known.
	SizedBy SizedBy `json:"sizedBy,omitempty"`
}

// SizedBy says which setting of a pod gives a memory volume its size.
type SizedBy string

// The settings.
const (
	BySizeLimit   SizedBy = "sizeLimit"
	ByMemoryLimit SizedBy = "memoryLimit"
)

// Name names it for people.
func (v MemoryVolume) Name() string {
	if v.Volume == "" {
		return "/dev/shm of " + termtext.Name(v.Pod)
	}
	return "memory volume " + termtext.Name(v.Volume) + " of " + termtext.Name(v.Pod)
}

// UnmountedVolume is a persistent volume whose data is on a disk of the node, because its own filesystem is not mounted.
type UnmountedVolume struct {
	// Name is "claim NAMESPACE/NAME" or "volume NAME". Owner is its pod, if it has one.
	Name  string `json:"name"`
	Owner string `json:"owner"`
	// Mountpoint is where the mount is missing, and Device the filesystem that has the data.
	Mountpoint string `json:"mountpoint"`
	Device     string `json:"device"`
	Bytes      uint64 `json:"bytes"`
}
