package checks

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/systemd"
)

// ownedByCleave is the owner of cleave's sockets in [kubelet.Socket].
const ownedByCleave = "cleave"

// ownerOf reports whether a socket accepts connections, and names the program or the socket unit that it belongs to.
// The name is empty if the listening process can't be seen.
func ownerOf(ctx context.Context, path string) (owner string, answers bool) {
	if alive, err := unixsock.Alive(path); err != nil || !alive {
		return "", false
	}
	// The kernel names the process that began to listen. For a socket unit that is systemd, whoever accepts the connections.
	program := process.ProgramOf(unixsock.Listener(ctx, path))
	switch {
	case program.Is("systemd"):
		return unitOwning(path, listSockets(ctx)), true
	case program.IsCleave():
		return ownedByCleave, true
	}
	return program.Name, true
}

// listSockets returns systemd's table of the sockets that it listens on; empty if systemd does not answer.
func listSockets(ctx context.Context) string {
	cmd := exec.CommandContext(ctx, "systemctl", "list-sockets", "--full", "--no-legend", "--no-pager")
	cmd.Env = append(os.Environ(), "SYSTEMD_IGNORE_CHROOT=1") // cleave's pods reach the node by chroot(2)
	table, err := cmd.Output()
	if err != nil {
		return ""
	}
	return string(table)
}

// unitOwning names the owner of a socket that systemd listens on. Each line of table begins with an address and its unit.
// Of two units with one path the later one has taken the file, so the socket is cleave's only if no other unit has the path.
func unitOwning(path, table string) string {
	var units []string
	for line := range strings.Lines(table) {
		columns := strings.Fields(line)
		if len(columns) >= 2 && sameFile(columns[0], path) {
			units = append(units, columns[1])
		}
	}
	if len(units) == 0 {
		return "an unknown socket unit of systemd"
	}
	others := slices.DeleteFunc(units, func(unit string) bool { return unit == systemd.Socket })
	if len(others) == 0 {
		return ownedByCleave
	}
	return strings.Join(others, " and ")
}

// sameFile reports whether two paths lead to one existing file.
func sameFile(a, b string) bool {
	first, errFirst := os.Stat(a)
	second, errSecond := os.Stat(b)
	return errFirst == nil && errSecond == nil && os.SameFile(first, second)
}
