package fix

import (
	"fmt"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// NewRoot is a directory on a disk for containerd's root. It is missing or empty, and its path needs no quoting.
type NewRoot struct {
	Path           string `json:"path"`
	Source         string `json:"source"`
	AvailableBytes uint64 `json:"availableBytes"`
}

// inodeBytes is the memory that the kernel sets aside for a file of a tmpfs (Linux, mm/shmem.c: BOGO_INODE_SIZE).
const inodeBytes = 1 << 10

// InMemory reports whether the filesystem is memory, and not a disk.
func (f Filesystem) InMemory() bool { return f.Type == "tmpfs" }

// EnlargeTmpfs returns the step that doubles the space or the inodes of a tmpfs. It adds at most a quarter of the available
// memory, so that no pod is evicted for memory instead. There is no step for a disk.
func (m Machine) EnlargeTmpfs(f Filesystem, inodes bool) []finding.Step {
	if !f.InMemory() {
		return nil
	}
	step := finding.Step{Device: f.Device.String(), Risk: finding.Safe, Grows: true}
	mostBytes := m.AvailableMemoryBytes / 4
	var option string
	if inodes && f.InodesTotal != nil {
		total := clamp.Int64(*f.InodesTotal)
		step.Inodes = min(total, mostBytes/inodeBytes)
		option = fmt.Sprintf("nr_inodes=%d", total+step.Inodes)
	} else {
		size := clamp.Int64(f.CapacityBytes)
		mebibytes := (size + min(size, mostBytes)) >> 20
		step.Bytes = mebibytes<<20 - size
		option = fmt.Sprintf("size=%dM", mebibytes)
	}
	if step.Bytes <= 0 && step.Inodes <= 0 {
		return nil
	}
	step.Command = "mount -o remount," + option + " " + shell.Quote(f.Top)
	step.Text = "enlarges the tmpfs until the next boot; its files take memory, of which " + termtext.Bytes(clamp.Uint64(m.AvailableMemoryBytes)) + " is available"
	return []finding.Step{step}
}

// leaveMemory returns the steps that move containerd's root from a tmpfs to a disk.
func (m Machine) leaveMemory(f Filesystem) []finding.Step {
	if !f.InMemory() {
		return nil
	}
	device := f.Device.String()
	if m.NewRoot == nil {
		return []finding.Step{Lasting(device, "", "the images are in memory: move the runtime's root to a disk")}
	}
	advice := fmt.Sprintf("containerd's root %s is in memory: move it to %s, which has %s free",
		termtext.Name(m.Root), termtext.Name(m.NewRoot.Source), termtext.Bytes(m.NewRoot.AvailableBytes))
	if m.Config == nil || m.Config.Root != m.Root {
		return []finding.Step{Lasting(device, "", advice+". Drain the node, set the root to "+m.NewRoot.Path+", and reboot")}
	}
	if f.AvailableBytes < roomToStopPods {
		return []finding.Step{Lasting(device, "", advice+". containerd needs room to stop its pods: make some, and ask again for the command")}
	}
	edit := fmt.Sprintf(`1i root = "%s"`, m.NewRoot.Path)
	if m.Config.RootLine > 0 {
		edit = fmt.Sprintf(`%ds|root *=.*|root = "%s"|`, m.Config.RootLine, m.NewRoot.Path)
	}
	// The root may be a mount point, or have the files of others. All that containerd keeps is in its plugins' directories.
	files := shell.Quote(m.Root) + "/io.containerd.*"
	command := withoutPods(
		"systemctl stop containerd",
		"mkdir -p "+m.NewRoot.Path,
		"cp -a "+files+" "+m.NewRoot.Path,
		"sed -i "+shell.Quote(edit)+" "+shell.Quote(m.Config.Path),
		"rm -r "+files,
	)
	return []finding.Step{
		Lasting(device, "", advice+". The next line does that"),
		Lasting(device, command, "moves containerd's root with the images. "+drainFirst),
	}
}
