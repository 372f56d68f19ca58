package kubelet

import (
	"cmp"
	"context"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

// Errors that callers can distinguish.
var (
	// ErrNotRunning says that no process is a kubelet.
	ErrNotRunning = errors.New("no kubelet runs on this node")
	// ErrOther says that there are kubelets, but all of them use other runtimes.
	ErrOther = errors.New("the kubelet of this node uses another runtime")
	// ErrSeveral says that several kubelets run, and none of them can be singled out.
	ErrSeveral = errors.New("several kubelets run on this node")
	// ErrGone says that the process ended, or its number was reused, while its settings were read.
	ErrGone = errors.New("the process ended while its settings were read")
	// ErrEmbedded says that the kubelet runs inside another program's process, and that its
	// settings could not be read. It comes with ErrNotRunning if that program runs no kubelet now.
	ErrEmbedded = errors.New("the kubelet is part of another program")
	// ErrInPod says that the process runs in a pod, where any program may call itself a kubelet.
	ErrInPod = errors.New("the process runs in a pod, and a node's kubelet does not")
)

const (
	// ticksPerSecond is USER_HZ, the unit of times in /proc; 100 on all of Linux's platforms that
	// cleave is built for.
	ticksPerSecond = 100
	// maxArgsBytes limits argv: the kernel allows a quarter of the stack's limit, usually 2 MiB
	// (execve(2)).
	maxArgsBytes = 4 << 20
	maxStatBytes = 1 << 16
	// attempts is how often the settings of a kubelet that is being restarted are read.
	attempts = 3
)

// Reader reads processes below Proc.
type Reader struct {
	// Proc is where the proc file system is; /proc if empty.
	Proc string
	// Configz, unless nil, returns /configz of the kubelet in a process. It is called only if files
	// don't tell the settings.
	Configz func(pid int) ([]byte, error)
}

// Choice selects a kubelet.
type Choice struct {
	// PID selects the process; needed if it is neither named kubelet nor a Program. 0 means any.
	PID int
	// Endpoints are cleave's own CRI sockets, as paths. Of several kubelets the one that uses one
	// of them is selected.
	Endpoints []string
	// Behind is the socket of the runtime behind them, as a path. If it is set, a kubelet that uses
	// neither is not selected, even if it is the only one.
	Behind string
}

func (r Reader) path(elements ...string) string {
	return filepath.Join(append([]string{cmp.Or(r.Proc, "/proc")}, elements...)...)
}

// Find reads the settings of the kubelet that choice selects.
//
// Errors are ErrNotRunning, ErrSeveral, ErrGone, ErrEmbedded, a FileError (see errors.As) if one of
// the kubelet's files is invalid, and system errors.
func (r Reader) Find(ctx context.Context, choice Choice) (Settings, error) {
	var err error
	for range attempts {
		var s Settings
		if s, err = r.find(ctx, choice); !errors.Is(err, ErrGone) {
			return s, err
		}
		if ctx.Err() != nil {
			return Settings{}, ctx.Err()
		}
	}
	return Settings{}, err
}

func (r Reader) find(ctx context.Context, choice Choice) (Settings, error) {
	if choice.PID != 0 {
		return r.Read(choice.PID)
	}
	all, err := r.kubelets(ctx)
	if err != nil {
		return Settings{}, err
	}
	if len(all) == 1 {
		s, err := all[0].settings, all[0].err
		if err == nil && choice.Behind != "" && !r.uses(s, append(slices.Clip(choice.Endpoints), choice.Behind)) {
			return Settings{}, fmt.Errorf("%w: process %d has %s, which belongs neither to cleave nor to the runtime behind it", ErrOther, s.PID, s.RuntimeEndpoint.Value)
		}
		return s, err
	}
	var ours, behind []Settings
	var seen []string
	for _, k := range all {
		pid, s, err := k.pid, k.settings, k.err
		switch {
		case errors.Is(err, ErrGone):
			return Settings{}, err
		case err != nil:
			seen = append(seen, fmt.Sprintf("process %d (%v)", pid, err))
			continue
		}
		seen = append(seen, fmt.Sprintf("process %d with %s", pid, s.RuntimeEndpoint.Value))
		switch {
		case r.uses(s, choice.Endpoints):
			ours = append(ours, s)
		case r.uses(s, []string{choice.Behind}):
			behind = append(behind, s)
		}
	}
	if len(ours) == 0 && choice.Behind != "" {
		ours = behind
	}
	switch {
	case len(ours) == 1:
		return ours[0], nil
	case len(ours) == 0 && choice.Behind != "":
		return Settings{}, fmt.Errorf("%w, which belongs neither to cleave nor to the runtime behind it: %s", ErrOther, strings.Join(seen, ", "))
	}
	which := "none of them uses a socket of cleave's"
	if len(ours) > 1 {
		which = fmt.Sprintf("%d of them use a socket of cleave's", len(ours))
	}
	return Settings{}, fmt.Errorf("%w, and %s: %s", ErrSeveral, which, strings.Join(seen, ", "))
}

// candidate is the result of reading one process.
type candidate struct {
	pid      int
	settings Settings
	err      error
}

// kubelets reads all of the node's kubelets; there is at least one. A Program that runs none does
// not count.
func (r Reader) kubelets(ctx context.Context) ([]candidate, error) {
	pids, err := r.matching(ctx, func(p process.Program) bool { return p.Is("kubelet") || programOf(p) != "" })
	if err != nil {
		return nil, err
	}
	var out []candidate
	none := ErrNotRunning
	for _, pid := range pids {
		if s, err := r.Read(pid); errors.Is(err, ErrNotRunning) {
			none = err
		} else {
			out = append(out, candidate{pid, s, err})
		}
	}
	if len(out) == 0 {
		return nil, none
	}
	return out, nil
}

// Uses says whether all of the kubelet's calls to a runtime, including those for images, go to one
// of the sockets.
func (r Reader) Uses(s Settings, sockets []string) bool {
	return r.uses(s, sockets) && r.isOne(s.PID, SocketPath(s.EffectiveImageEndpoint()), sockets)
}

// uses says whether the kubelet's runtime endpoint is one of the sockets.
func (r Reader) uses(s Settings, sockets []string) bool {
	return r.isOne(s.PID, SocketPath(s.RuntimeEndpoint.Value), sockets)
}

// isOne says whether a path in a process's view is one of the sockets. The process may have other
// mounts, so the files are compared, not their names.
func (r Reader) isOne(pid int, path string, sockets []string) bool {
	if path == "" {
		return false
	}
	theirs, theirErr := r.statInRoot(pid, path)
	for _, socket := range sockets {
		ours, err := os.Stat(socket)
		switch {
		case theirErr == nil && err == nil:
			if os.SameFile(theirs, ours) {
				return true
			}
		case theirErr != nil && err != nil:
			// Neither exists yet: cleave is not running.
			if withoutVar(path) == withoutVar(socket) {
				return true
			}
		}
	}
	return false
}

func (r Reader) statInRoot(pid int, path string) (fs.FileInfo, error) {
	t, err := openRoot(r.path(strconv.Itoa(pid), "root"), "/")
	if err != nil {
		return nil, err
	}
	defer t.close() //nolint:errcheck // only read
	return t.stat(path)
}

// withoutVar replaces /var/run by /run, which it usually links to.
func withoutVar(path string) string {
	path = filepath.Clean(path)
	if rest, ok := strings.CutPrefix(path, "/var/run/"); ok {
		return "/run/" + rest
	}
	return path
}

// SocketPath is the path in an endpoint as the kubelet parses it: unix:///path, or /path. Empty if
// it is not a unix socket.
func SocketPath(endpoint string) string {
	if strings.HasPrefix(endpoint, "/") {
		return filepath.Clean(endpoint)
	}
	if rest, ok := strings.CutPrefix(endpoint, "unix://"); ok && strings.HasPrefix(rest, "/") {
		return filepath.Clean(rest)
	}
	return ""
}

// Named lists the node's own processes that run the program of this name, in the order of their
// numbers. Processes in pods are left out: there any program may use that name, and pass files that
// take a gibibyte to read. A kubelet runs as root, and in the PID namespace of the node, like CRI-O
// and cleave. Also left out are processes that only print their version or help, and children that
// have not called exec yet.
func (r Reader) Named(ctx context.Context, name string) ([]int, error) {
	return r.matching(ctx, func(p process.Program) bool { return p.Is(name) })
}

// matching is Named for any test of the program.
func (r Reader) matching(ctx context.Context, matches func(process.Program) bool) ([]int, error) {
	entries, err := os.ReadDir(r.path())
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	var out []int
	for _, e := range entries {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid <= 0 {
			continue
		}
		args, err := r.args(pid)
		if err != nil || len(args) == 0 {
			continue // it has ended, or is a kernel thread or a zombie
		}
		if matches(process.Identify(r.path(), pid, args)) && r.ofNode(pid) && !r.transient(pid, args) {
			out = append(out, pid)
		}
	}
	slices.Sort(out)
	return out, nil
}

// ofNode says whether a process is root in this process's PID and user namespace, and in no pod.
func (r Reader) ofNode(pid int) bool {
	for _, namespace := range []string{"pid", "user"} {
		ours, err := os.Readlink(r.path("self", "ns", namespace))
		if errors.Is(err, fs.ErrNotExist) {
			continue // a kernel without it
		}
		theirs, theirErr := os.Readlink(r.path(strconv.Itoa(pid), "ns", namespace))
		if err != nil || theirErr != nil || ours != theirs {
			return false
		}
	}
	ids, err := r.userIDs(pid)
	return err == nil && len(ids) > 1 && ids[1] == "0" && r.outsidePods(pid) == nil // the effective UID
}

func (r Reader) args(pid int) ([]string, error) {
	data, err := readFile(r.path(strconv.Itoa(pid), "cmdline"), maxArgsBytes)
	if err != nil {
		return nil, err
	}
	return splitArgs(data), nil
}

// splitArgs reads /proc/PID/cmdline: each argument ends with a zero byte, and an empty one is an
// argument too.
func splitArgs(data []byte) []string {
	if len(data) == 0 {
		return nil
	}
	return strings.Split(strings.TrimSuffix(string(data), "\x00"), "\x00")
}

// Read reads the settings of one process, which the caller believes to be a kubelet, or hyperkube
// or a Program running one. A process in a pod gives ErrInPod.
func (r Reader) Read(pid int) (Settings, error) {
	s, err := r.read(pid)
	if err != nil {
		return Settings{}, fmt.Errorf("read the settings of the kubelet, process %d: %w", pid, err)
	}
	return s, nil
}

func (r Reader) read(pid int) (Settings, error) {
	before, err := r.Started(pid)
	if err != nil {
		return Settings{}, err
	}
	if err := r.outsidePods(pid); err != nil {
		return Settings{}, err
	}
	args, err := r.args(pid)
	if err != nil {
		return Settings{}, gone(err)
	}
	if len(args) == 0 {
		return Settings{}, ErrGone // a zombie; a kernel thread has a process ID but is never a kubelet
	}
	tree, err := r.rootOf(pid)
	if err != nil {
		return Settings{}, gone(err)
	}
	defer tree.close() //nolint:errcheck // only read
	s, err := r.settings(pid, args, tree)
	// The results are valid only if it is still the same process.
	if after, againErr := r.Started(pid); againErr != nil || after != before {
		return Settings{}, ErrGone
	}
	if err != nil {
		return Settings{}, err
	}
	s.PID, s.StartTicks = pid, before
	s.RootDir.Value = filepath.Clean(tree.abs(s.RootDir.Value))
	if s.Kubeconfig.Value != "" {
		s.Kubeconfig.Value = filepath.Clean(tree.abs(s.Kubeconfig.Value))
	}
	if s.Started, err = r.timeOf(before); err != nil {
		return Settings{}, err
	}
	return s, nil
}

// settings reads the settings of a process with these arguments and files.
func (r Reader) settings(pid int, argv []string, tree *root) (Settings, error) {
	running := process.Identify(r.path(), pid, argv)
	if program := programOf(running); program != "" {
		return r.embedded(pid, program, running.Args, tree)
	}
	args, err := kubeletArgs(running)
	if err != nil {
		return Settings{}, err
	}
	s, err := assemble(args, tree)
	s.Version = r.version(pid)
	return s, err
}

// gone converts the errors for an ended process to ErrGone.
func gone(err error) error {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) {
		return ErrGone
	}
	return err
}

// kubeletArgs returns the kubelet's own arguments from the command line of a program.
func kubeletArgs(p process.Program) ([]string, error) {
	if len(p.Args) == 0 {
		return nil, errors.New("its program is unknown")
	}
	for _, distribution := range []string{"k3s", "rke2", "k0s", "microk8s", "minikube"} {
		if isOf(p, distribution) {
			return nil, fmt.Errorf("%w, %s, whose arguments are not the kubelet's", ErrEmbedded, p.Name)
		}
	}
	rest := p.Args[1:]
	if !p.Is("kubelet") && len(rest) > 0 && rest[0] == "kubelet" {
		rest = rest[1:] // hyperkube kubelet --flags
	}
	return rest, nil
}

func (r Reader) rootOf(pid int) (*root, error) {
	dir := r.path(strconv.Itoa(pid), "root")
	cwd, err := os.Readlink(r.path(strconv.Itoa(pid), "cwd"))
	if err != nil {
		return nil, err
	}
	// The kernel names the folder relative to this process's root; after chroot(2) that is not the
	// kubelet's.
	if top, err := os.Readlink(dir); err == nil && top != "/" {
		if rest, ok := strings.CutPrefix(cwd, top+"/"); ok {
			cwd = "/" + rest
		}
	}
	return openRoot(dir, cwd)
}

// Started reads when a process started, in 1/100 s since boot, which together with its number
// identifies it uniquely: field 22 of /proc/PID/stat. The name before it may contain anything,
// including parentheses.
func (r Reader) Started(pid int) (uint64, error) {
	data, err := readFile(r.path(strconv.Itoa(pid), "stat"), maxStatBytes)
	if err != nil {
		return 0, gone(err)
	}
	return parseStarted(string(data))
}

// StartedAt is [Reader.Started] as a time of day.
func (r Reader) StartedAt(pid int) (time.Time, error) {
	ticks, err := r.Started(pid)
	if err != nil {
		return time.Time{}, err
	}
	return r.timeOf(ticks)
}

func parseStarted(stat string) (uint64, error) {
	const starttime = 22
	return statNumber(stat, starttime)
}

// statNumber reads a field of /proc/PID/stat that follows the name. They are numbered from 1.
func statNumber(stat string, field int) (uint64, error) {
	end := strings.LastIndexByte(stat, ')')
	fields := strings.Fields(stat[end+1:])
	const first = 3 // after the name
	if end < 0 || len(fields) <= field-first {
		return 0, errors.New("its stat file in /proc is malformed (proc(5))")
	}
	n, err := strconv.ParseUint(fields[field-first], 10, 64)
	if err != nil {
		return 0, fmt.Errorf("field %d of its stat file in /proc: %w", field, err)
	}
	return n, nil
}

// timeOf converts ticks since boot to a time of day.
func (r Reader) timeOf(ticks uint64) (time.Time, error) {
	data, err := readFile(r.path("stat"), maxFileBytes) // a line for each processor and interrupt
	if err != nil {
		return time.Time{}, fmt.Errorf("time of boot: %w", err)
	}
	for line := range strings.Lines(string(data)) {
		if text, ok := strings.CutPrefix(line, "btime "); ok {
			boot, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
			if err != nil {
				return time.Time{}, fmt.Errorf("time of boot: %w", err)
			}
			const longest = 1 << 62 / int64(time.Second) * ticksPerSecond
			if ticks > uint64(longest) {
				return time.Time{}, errors.New("time of start: out of range")
			}
			return time.Unix(boot, 0).Add(time.Duration(ticks) * (time.Second / ticksPerSecond)), nil
		}
	}
	return time.Time{}, errors.New("time of boot: no btime in /proc/stat")
}

// Version is the version of a kubelet.
type Version struct {
	Major, Minor, Patch int
	// Text is the whole version, such as "v1.37.2-gke.100"; empty if unknown.
	Text string
}

// Known says whether the version is known. An unknown one is not an old one.
func (v Version) Known() bool { return v.Text != "" }

// String returns Text, or says that the version is unknown.
func (v Version) String() string {
	if !v.Known() {
		return "unknown version"
	}
	return v.Text
}

// AtLeast says whether v is known to be major.minor or later.
func (v Version) AtLeast(major, minor int) bool {
	return v.Known() && (v.Major > major || v.Major == major && v.Minor >= minor)
}

var (
	versionText = regexp.MustCompile(`^v(\d{1,4})\.(\d{1,4})\.(\d{1,4})([-+].*)?$`)
	// stampedVersion matches the version that Kubernetes' own build sets.
	stampedVersion = regexp.MustCompile(`-X[ =]['"]?k8s\.io/component-base/version\.gitVersion=([^\s'"]+)`)
)

// version reads the version from the program file, without running it: Go stores the modules and
// build settings there. Programs built with -trimpath lack the settings, and a Kubernetes built
// from its own tree has no module version before Go 1.24; then the version is unknown.
func (r Reader) version(pid int) Version {
	info, err := buildinfo.ReadFile(r.path(strconv.Itoa(pid), "exe"))
	if err != nil {
		return Version{}
	}
	return versionOf(info)
}

func versionOf(info *buildinfo.BuildInfo) Version {
	for _, setting := range info.Settings {
		if setting.Key != "-ldflags" {
			continue
		}
		if m := stampedVersion.FindStringSubmatch(setting.Value); m != nil {
			if v := parseVersion(m[1]); v.Known() {
				return v
			}
		}
	}
	const kubernetes = "k8s.io/kubernetes"
	if info.Main.Path == kubernetes {
		return parseVersion(info.Main.Version)
	}
	for _, dep := range info.Deps {
		if dep.Path != kubernetes {
			continue
		}
		if dep.Replace != nil {
			dep = dep.Replace
		}
		return parseVersion(dep.Version)
	}
	return Version{}
}

// parseVersion reads "v1.37.2". The version that Go invents for untagged trees (v0.0.0-date-commit)
// does not count.
func parseVersion(s string) Version {
	m := versionText.FindStringSubmatch(s)
	if m == nil || m[1] == "0" {
		return Version{}
	}
	v := Version{Text: s}
	for i, to := range []*int{&v.Major, &v.Minor, &v.Patch} {
		n, err := strconv.Atoi(m[i+1])
		if err != nil {
			return Version{}
		}
		*to = n
	}
	return v
}
