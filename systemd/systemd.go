// Package systemd holds cleave's unit files, as they are in packages and as `cleave install` writes
// them. The packages below it: notify and activation are a serving process's interface to systemd,
// and install installs and uninstalls cleave on a node.
//
// It imports nothing else of this module.
package systemd

import (
	"cmp"
	"embed"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// The units.
const (
	Service            = "cleave.service"
	Socket             = "cleave.socket"
	Passthrough        = "cleave-passthrough.service"
	SnapshotterService = "cleave-snapshotter.service"
	SnapshotterSocket  = "cleave-snapshotter.socket"
)

// Folders that systemd reads units from, in the order of precedence (systemd.unit(5), "Unit File
// Load Path").
const (
	AdminDir  = "/etc/systemd/system"
	VendorDir = "/usr/lib/systemd/system"
)

// Executable is the program's path in the units.
const Executable = "/usr/bin/cleave"

//go:embed units
var units embed.FS

// File is a unit file, or a drop-in with its folder.
type File struct {
	// Name is the path below a folder that systemd reads units from.
	Name    string
	Content []byte
}

// Units returns all units, in the order of their names, for a program at a path: [Executable], or
// an absolute path of letters, digits and . _ - /, which systemd takes literally.
func Units(executable string) ([]File, error) {
	entries, err := units.ReadDir("units")
	if err != nil {
		return nil, err
	}
	var out []File
	for _, e := range entries {
		f, err := Unit(e.Name(), executable)
		if err != nil {
			return nil, err
		}
		out = append(out, f)
	}
	return out, nil
}

func checkExecutable(path string) error {
	if !plain(path) || !filepath.IsAbs(path) {
		return fmt.Errorf("write units for %q: systemd would interpret special characters in that path: move the program to %s", path, Executable)
	}
	return nil
}

func checkPaths(paths ...string) error {
	for _, p := range paths {
		if !filepath.IsAbs(p) || !plain(p) {
			return fmt.Errorf("write units for the path %q: it must be absolute, of letters, digits and . _ - only: choose another", p)
		}
	}
	return nil
}

// within reports whether a path is a folder or below it.
func within(path, folder string) bool { return strings.HasPrefix(filepath.Clean(path)+"/", folder+"/") }

// plain reports whether systemd takes a path in a unit file literally: it has specifiers, escapes,
// quotes and blanks (systemd.syntax(7)).
func plain(path string) bool {
	return path != "" && strings.IndexFunc(path, func(r rune) bool {
		return !(r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune("._-/", r))
	}) < 0
}

// Setting has the differences between nodes' units.
type Setting struct {
	// Listen is the absolute path of the socket for the kubelet.
	Listen string
	// FolderMode is the mode of its folder, if systemd has to create it, such as "0711"; empty
	// leaves the units' own.
	FolderMode string
	// HostMounts is for mode crio: cleave makes mounts that the kubelet has to see, and so must run
	// in the kubelet's mount namespace.
	HostMounts bool
	// PodLogs is the kubelet's folder of pods' logs; empty for the usual one.
	PodLogs string
	// KubeletDir is the kubelet's root folder, if cleave deletes leftovers there.
	KubeletDir string
	// HostFolders are the folders in which cleave deletes files of the host.
	HostFolders []string
	// MemoryLimitBytes is the soft limit of each process; 0 if there is none.
	MemoryLimitBytes int64
	// Roots are the roots of the split snapshotter; none without it.
	Roots []string
	// SnapshotterSockets are the sockets of the split snapshotter.
	SnapshotterSockets []string
	// Place is the path of a runtime's socket that cleave's socket replaces, because the runtime
	// can't be configured to listen elsewhere; empty if the sockets keep their names.
	Place string
	// Behind is the name that the runtime's socket then gets.
	Behind string
	// Program is the path of cleave's program for Place; empty means [Executable].
	Program string
}

const (
	// defaultListen is the socket in the units.
	defaultListen = "/run/cleave/cleave.sock"
	// dropInName is sorted after a distribution's drop-ins and before an administrator's, which
	// would be called 90-something.
	dropInName = "50-cleave-install.conf"
	head       = "# Written by `cleave install`.\n"
)

// hostMounts removes all settings that give a service its own mount namespace, and adds what bind
// mounts require.
const hostMounts = `
[Service]
ProtectSystem=no
ProtectHome=no
PrivateTmp=no
PrivateDevices=no
ProtectKernelTunables=no
ProtectKernelModules=no
ProtectKernelLogs=no
ProtectControlGroups=no
ProtectClock=no
ProtectHostname=no
ReadWritePaths=
SystemCallFilter=@mount
`

// DropIns returns the drop-ins for a setting, in the order of their names; none for the default
// one.
func DropIns(s Setting) ([]File, error) {
	paths := slices.Concat([]string{s.Listen, cmp.Or(s.PodLogs, usualLogs)}, s.Roots, s.SnapshotterSockets)
	if s.Place != "" {
		paths = append(paths, s.Place, s.Behind)
	}
	if err := checkPaths(paths...); err != nil {
		return nil, err
	}
	out, err := OptionDropIns(s)
	if err != nil {
		return nil, err
	}
	out = slices.DeleteFunc(out, func(f File) bool { return f.Content == nil })
	add := func(unit, text string) {
		out = append(out, File{Name: unit + ".d/" + dropInName, Content: []byte(head + text)})
	}
	var roots string
	if len(s.Roots) > 0 {
		roots = "\n[Unit]\nRequiresMountsFor=" + strings.Join(s.Roots, " ") + "\n"
		add(SnapshotterService, roots)
		if !slices.Equal(s.SnapshotterSockets, defaultSnapshotterSockets()) {
			add(SnapshotterSocket, listenLines(s.SnapshotterSockets))
		}
	}
	switch writes := s.writes(); {
	case s.HostMounts:
		add(Service, roots+hostMounts)
	case s.Place != "":
		add(Service, inPlace(s))
	case len(writes) > 0:
		add(Service, "\n[Service]\n"+writable(writes))
	}
	var text string
	if s.Listen != defaultListen {
		text = listenLines([]string{s.Listen})
		if s.FolderMode != "" {
			text += "DirectoryMode=" + s.FolderMode + "\n"
		}
	}
	if s.Place != "" {
		text += giveBack(s)
	}
	if text != "" {
		add(Socket, text)
	}
	slices.SortFunc(out, func(a, b File) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
}

// inPlace makes the service take a runtime's place. All names must be on one mount, because it
// gives a second name to each socket (link(2)): below /run that is /run itself, otherwise the
// runtime's folder, which then also has cleave's socket. Through netlink the kernel reports which
// processes are connected past cleave.
func inPlace(s Setting) string {
	text := "\n[Unit]\n# When the socket ends, its name goes back to the runtime: no cleave may hold it then.\nBindsTo=" + Socket +
		"\n\n[Service]\nEnvironment=CLEAVE_SERVE=--in-place-of=" + s.Place + "\nRestrictAddressFamilies=AF_NETLINK\n"
	if strings.HasPrefix(s.Listen, "/run/") {
		text += "RuntimeDirectory=\nReadWritePaths=/run\n"
	}
	return text + writable(s.writes())
}

// writable lets a service write to folders, if they exist.
func writable(folders []string) string {
	if len(folders) == 0 {
		return ""
	}
	return "ReadWritePaths=-" + strings.Join(folders, " -") + "\n"
}

// giveBack is what the socket unit runs when systemd has stopped listening, for any reason: it
// makes the name lead to the runtime again. If the program can't do that, because it is too old for
// example, the shell does, if the name still leads to cleave's socket.
func giveBack(s Setting) string {
	program := s.Program
	if program == "" {
		program = Executable
	}
	return "\n[Socket]\nExecStopPost=-/bin/sh -c '" + program + " bypass --in-place-of=" + s.Place +
		" || { [ " + s.Place + " -ef " + s.Listen + " ] && mv -f " + s.Behind + " " + s.Place + "; }'\n"
}

// usualLogs is the folder for pods' logs that the units let the service write to.
const usualLogs = "/var/log"

// writes are the additional folders that the service has to write to.
func (s Setting) writes() []string {
	var out []string
	if folder := filepath.Dir(s.Listen); folder != filepath.Dir(defaultListen) {
		out = append(out, folder) // cleave gives its socket the owner and mode of the runtime's
	}
	if s.PodLogs != "" && !within(s.PodLogs, usualLogs) {
		// The parent folder, since the kubelet may create this one later.
		above := filepath.Dir(filepath.Clean(s.PodLogs))
		if above == "/" {
			above = filepath.Clean(s.PodLogs)
		}
		out = append(out, above)
	}
	return out
}

// PassthroughFile is the file with the pass-through's flags.
const PassthroughFile = "/etc/cleave/passthrough.env"

// PassthroughFlags is the content of [PassthroughFile], nil for the usual sockets.
func PassthroughFlags(listen, runtime string) ([]byte, error) {
	if !plain(listen) || !plain(runtime) {
		return nil, fmt.Errorf("write the pass-through's flags: the sockets %q and %q must be of letters, digits and . _ - only", listen, runtime)
	}
	if listen == defaultListen && runtime == "/run/containerd/containerd.sock" {
		return nil, nil
	}
	return []byte(head + "CLEAVE_PASSTHROUGH=--listen=" + listen + " --runtime-endpoint=" + runtime + "\n"), nil
}

// defaultSnapshotterSockets are the sockets in the units.
func defaultSnapshotterSockets() []string {
	return []string{"/run/cleave/snapshotter.sock", "/run/cleave/snapshotter-status.sock"}
}

// listenLines makes a socket unit listen only on these paths.
func listenLines(paths []string) string {
	text := "\n[Socket]\nListenStream=\n"
	for _, p := range paths {
		text += "ListenStream=" + p + "\n"
	}
	return text
}
