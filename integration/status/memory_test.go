package status

import (
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
)

// TestContainerdInMemory: the verdict says that a short tmpfs is memory, and its first FIX ends the shortage. No systemd runs
// this containerd, so FIX has neither a command that restarts it nor an install.
func TestContainerdInMemory(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, layout{disks: []disk.FS{disk.Ext4, memory}, on: map[area]int{containerdRoot: 1}})
	testnode.Allocate(t, filepath.Join(n.tops[1], "data"), 220<<20)
	text := n.both(t, "status", `(?m)^SHORT  tmpfs on \S+ \(in memory: images`, `\nFIX    mount -o remount,size=640M `, `lasting: .* in memory: move `)
	matches(t, text, "!a larger disk", "!systemctl", "!cleave install")
	n.runsFix(t, fixLine(t, text, "^mount "), n.tops[1])
	matches(t, n.both(t, "status", "No disk is short"), "!remount")
}
