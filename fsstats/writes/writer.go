package writes

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

// Writer is a container, a systemd service, or else a command. The zero value is a process that had
// ended before it could be identified.
type Writer struct {
	// Container is its ID. The other fields are empty then.
	Container string `json:"container,omitempty"`
	// Unit is a service, or the scope of Command, such as a login session.
	Unit    string `json:"unit,omitempty"`
	Command string `json:"command,omitempty"`
}

// WriterOf identifies a process by its cgroup. One that has left the cgroup of its pod, as a container of Docker in
// Docker does on cgroup v2, belongs to the container in whose PID namespace it was started.
func WriterOf(pid int) Writer {
	if pid == os.Getpid() {
		return Writer{Command: "cleave"}
	}
	folder := "/proc/" + strconv.Itoa(pid)
	cgroups, err := os.ReadFile(folder + "/cgroup")
	if err != nil {
		return Writer{}
	}
	own, _ := os.ReadFile("/proc/self/cgroup") //nolint:errcheck // then all of a cgroup's path counts
	w := writerIn(string(cgroups), string(own))
	switch lineage, ended := process.Lineage("/proc", pid); {
	case ended && w.Container != "": // it may have been a nested one
		return Writer{}
	case len(lineage) > 1:
		first, _ := os.ReadFile("/proc/" + strconv.Itoa(lineage[len(lineage)-1]) + "/cgroup") //nolint:errcheck // then it is in no container
		if outer := writerIn(string(first), string(own)); outer.Container != "" && !siblings(string(cgroups), w.Container, string(first), outer.Container) {
			return outer
		}
	}
	if w.Container != "" || strings.HasSuffix(w.Unit, ".service") {
		return w
	}
	// On cgroup v1 a process that is ending shows in the root cgroup, whoever it was.
	stat, err := os.ReadFile(folder + "/stat")
	from, to := strings.IndexByte(string(stat), '('), strings.LastIndexByte(string(stat), ')')
	if err != nil || from < 0 || to < from || ending(strings.Fields(string(stat[to+1:]))) {
		return Writer{}
	}
	w.Command = string(stat[from+1 : to])
	return w
}

// ending says whether a process has begun to exit, by the fields after its name in proc_pid_stat(5).
func ending(stat []string) bool {
	const flags, exiting = 6, 0x4 // PF_EXITING
	if len(stat) <= flags {
		return true
	}
	n, err := strconv.ParseUint(stat[flags], 10, 64)
	return err != nil || n&exiting != 0
}

var containerID = regexp.MustCompile(`[0-9a-f]{64}`)

// writerIn finds the container or the unit in a process's cgroups (cgroups(7), /proc/PID/cgroup).
// What they share with this process's own is left out: the whole node may be a container. Of nested
// containers the outer one counts.
func writerIn(cgroups, own string) (w Writer) {
	shared := map[string][]string{}
	for line := range strings.Lines(own) {
		hierarchy, names := parseCgroup(line)
		shared[hierarchy] = names
	}
	for line := range strings.Lines(cgroups) {
		hierarchy, names := parseCgroup(line)
		for ours := shared[hierarchy]; len(ours) > 0 && len(names) > 0 && ours[0] == names[0]; {
			ours, names = ours[1:], names[1:]
		}
		for _, name := range names {
			if id := containerID.FindString(name); id != "" {
				return Writer{Container: id}
			}
			if (hierarchy == "" || hierarchy == "name=systemd") && (strings.HasSuffix(name, ".service") || strings.HasSuffix(name, ".scope")) {
				w.Unit = name
			}
		}
	}
	return w
}

// siblings says whether the cgroups of two containers have the same parent, as those of a pod do. They may share a PID namespace.
func siblings(cgroups, container, otherCgroups, other string) bool {
	return container != "" && slices.Equal(above(cgroups, container), above(otherCgroups, other))
}

// above is the path of the cgroup that has a container's.
func above(cgroups, container string) []string {
	for line := range strings.Lines(cgroups) {
		_, names := parseCgroup(line)
		if i := slices.IndexFunc(names, func(name string) bool { return strings.Contains(name, container) }); i >= 0 {
			return names[:i]
		}
	}
	return nil
}

func parseCgroup(line string) (hierarchy string, names []string) {
	_, line, _ = strings.Cut(strings.TrimSuffix(line, "\n"), ":")
	hierarchy, path, _ := strings.Cut(line, ":")
	return hierarchy, strings.Split(path, "/")
}
