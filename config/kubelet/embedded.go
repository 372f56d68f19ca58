package kubelet

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

// Program is a program that runs a kubelet inside its own process.
type Program string

// The programs whose kubelets can be read.
const (
	// K3s is `k3s server` or `k3s agent`.
	K3s Program = "k3s"
	// Kubelite is all of Kubernetes in microk8s.
	Kubelite Program = "kubelite"
)

var (
	// errIdle says that a program has not started its kubelet, or has none.
	errIdle = fmt.Errorf("%w: it has not started one", ErrNotRunning)
	// errUntold says that the files don't tell what the program gave to its kubelet.
	errUntold = errors.New("its arguments are unknown")
)

// k3sTitle matches what k3s overwrites its arguments with while it runs a node. A parent that only
// collects its log has "init" there.
var k3sTitle = regexp.MustCompile(` (server|agent)$`)

// programOf returns the Program that a process runs; empty if it is none of them.
func programOf(p process.Program) Program {
	switch {
	case p.Is(string(Kubelite)):
		return Kubelite
	case isOf(p, string(K3s)) && k3sTitle.MatchString(p.Args[0]):
		return K3s
	}
	return ""
}

// isOf reports whether a program is a distribution's own, such as k3s or k3s-server.
func isOf(p process.Program, distribution string) bool {
	return p.Is(distribution) || strings.HasPrefix(p.Name, distribution+"-")
}

// host is a running process of a Program.
type host struct {
	Reader
	pid     int
	argv    []string
	tree    *root
	version Version
	// roots are the folders in which it listens as a kubelet does in its root folder.
	roots []string
}

// embedded reads the settings of the kubelet inside a process. Every error is an ErrEmbedded.
func (r Reader) embedded(pid int, program Program, argv []string, tree *root) (s Settings, err error) {
	h := host{Reader: r, pid: pid, argv: argv, tree: tree}
	switch h.roots, err = r.rootDirs(pid); {
	case err != nil:
	case len(h.roots) == 0:
		// Files that are there may be those of its last run.
		err = errIdle
	case program == K3s:
		h.version = r.version(pid)
		s, err = h.k3s()
	default:
		h.version = r.version(pid)
		s, err = h.kubelite()
	}
	if err != nil {
		return Settings{}, fmt.Errorf("%w, %s: %w", ErrEmbedded, program, err)
	}
	s.Program = program
	return s, nil
}

// assemble combines the settings for arguments that were worked out from files, and checks the root
// folder against the one that the kubelet is seen to use.
func (h host) assemble(args []string) (Settings, error) {
	s, err := assemble(args, h.tree)
	if err != nil {
		return Settings{}, err
	}
	dir := h.tree.abs(s.RootDir.Value)
	named, err := h.tree.stat(dir)
	if err != nil || !slices.ContainsFunc(h.roots, func(root string) bool {
		used, err := h.tree.stat(root)
		return err == nil && os.SameFile(named, used)
	}) {
		return Settings{}, fmt.Errorf("%w: by its files the root folder is %s, but it uses %q", errUntold, dir, h.roots[0])
	}
	s.Version = h.version
	started := h.kubeletStarted(s)
	for i := range s.Sources {
		s.Sources[i].ReadBy = started
	}
	return s, nil
}

// kubeletStarted is when the kubelet made its socket, or zero. The program writes the kubelet's
// files before that, but after its own start.
func (h host) kubeletStarted(s Settings) time.Time {
	socket, err := h.tree.stat(filepath.Join(h.tree.abs(s.RootDir.Value), "pod-resources", "kubelet.sock"))
	if err != nil {
		return time.Time{}
	}
	return socket.ModTime()
}

// podResources matches a listening socket in /proc/PID/net/unix, with its inode and the root
// folder. Every kubelet has one there (pkg/kubelet/kubelet.go, ListenAndServePodResources), which
// it binds under a temporary name.
var podResources = regexp.MustCompile(`^\S+ \S+ \S+ 00010000 \S+ \S+ +(\d+) (/.*)/pod-resources/[^/]+$`)

// rootDirs lists the root folders of the kubelet in a process, by its own sockets. There is one,
// but another process can forge more with a line break in the name of a socket.
func (r Reader) rootDirs(pid int) ([]string, error) {
	table, err := os.Open(r.path(strconv.Itoa(pid), "net", "unix"))
	if err != nil {
		return nil, fmt.Errorf("list its sockets: %w", err)
	}
	defer table.Close() //nolint:errcheck // only read
	bySocket := map[string][]string{}
	lines := bufio.NewScanner(table)
	for lines.Scan() {
		if m := podResources.FindStringSubmatch(lines.Text()); m != nil {
			socket := "socket:[" + m[1] + "]"
			bySocket[socket] = append(bySocket[socket], m[2])
		}
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("list its sockets: %w", err)
	}
	if len(bySocket) == 0 {
		return nil, nil
	}
	open, err := os.ReadDir(r.path(strconv.Itoa(pid), "fd"))
	if err != nil {
		return nil, fmt.Errorf("list its open files: %w", err)
	}
	var out []string
	for _, fd := range open {
		if target, err := os.Readlink(r.path(strconv.Itoa(pid), "fd", fd.Name())); err == nil {
			out = append(out, bySocket[target]...)
		}
	}
	slices.Sort(out)
	return slices.Compact(out), nil
}

// options are the values of a program's own flags, by name, in their order.
type options map[string][]string

// add reads the flags with these names, which all take a value, from a command line.
func (o options) add(args []string, names map[string]string) {
	for i := 0; i < len(args); i++ {
		flag, value, given := strings.Cut(args[i], "=")
		name, ok := names[strings.TrimLeft(flag, "-")]
		if !ok || !strings.HasPrefix(flag, "-") {
			continue
		}
		if !given && i+1 < len(args) {
			i++
			value = args[i]
		}
		o[name] = append(o[name], value)
	}
}

// last is the value that counts; empty if there is none.
func (o options) last(name string) string {
	if values := o[name]; len(values) > 0 {
		return values[len(values)-1]
	}
	return ""
}
