package orphan

import (
	"os"
	"slices"
	"strconv"

	"github.com/cleave-cri/cleave/fsstats"
	processes "github.com/cleave-cri/cleave/internal/lib/process"
)

// nestedUpper finds the mount that has the upper folder of an overlay which was mounted inside a container, as by Docker
// in Docker: that path means nothing on the node. For any other overlay it returns the overlay.
func (s *search) nestedUpper(p *process, over mount, upper string) mount {
	if m, known := s.nested[over.device]; known {
		return m
	}
	lineage, ended := processes.Lineage("/proc", p.pid)
	found, last := over, ""
	for _, pid := range slices.Backward(lineage) {
		name := strconv.Itoa(pid)
		if namespace, err := namespaceOf(name); err == nil && namespace != last && found.kind == overlay {
			found, last = upperIn(name, over, upper), namespace
		}
	}
	if !ended && len(s.nested) < maxPlaces {
		s.nested[over.device] = found
	}
	return found
}

// upperIn is the mount that has an overlay's upper folder for a process which may have mounted it: one that sees it, but
// not as its root. For any other it is the overlay. It asks no filesystem.
func upperIn(pid string, over mount, upper string) mount {
	f, err := os.Open("/proc/" + pid + "/mountinfo")
	if err != nil {
		return over
	}
	defer f.Close() //nolint:errcheck // only read
	found, longest, sees, root := over, 0, false, false
	err = fsstats.ReadMounts(f, func(m fsstats.Mount) {
		switch {
		case m.Device == over.device:
			sees, root = true, root || m.Mountpoint == "/"
		case len(m.Mountpoint) >= longest && fsstats.Within(upper, m.Mountpoint):
			found, longest = mount{m.Device, kindOf(m.Type)}, len(m.Mountpoint)
		}
	})
	if err != nil || !sees || root {
		return over
	}
	return found
}
