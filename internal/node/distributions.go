package node

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// Distribution says where a distribution of Kubernetes has containerd and the kubelet.
type Distribution struct {
	Name string
	// Socket, Root and State are containerd's.
	Socket, Root, State string
	// NodeFS is the kubelet's root folder if it is not the usual one.
	NodeFS string
}

// Distributions are those that bring a containerd of their own. All others, such as kubeadm, EKS, AKS and GKE, use the system's.
func Distributions() []Distribution {
	const snap = "/var/snap/microk8s/common"
	return []Distribution{
		{"k3s or rke2", "/run/k3s/containerd/containerd.sock", "/var/lib/rancher/k3s/agent/containerd", "/run/k3s/containerd", ""},
		{"k3s or rke2", "/run/k3s/containerd/containerd.sock", "/var/lib/rancher/rke2/agent/containerd", "/run/k3s/containerd", ""},
		{"k0s", "/run/k0s/containerd.sock", "/var/lib/k0s/containerd", "/run/k0s/containerd", "/var/lib/k0s/kubelet"},
		{"microk8s", snap + "/run/containerd.sock", snap + "/var/lib/containerd", snap + "/run/containerd", snap + "/var/lib/kubelet"},
	}
}

// SystemContainerd is the containerd of the system's packages.
func SystemContainerd() Distribution {
	var file struct{ Root, State string }
	if text, err := os.ReadFile("/etc/containerd/config.toml"); err == nil {
		_ = toml.Unmarshal(text, &file) //nolint:errcheck // then the defaults are the best guess
	}
	return Distribution{Socket: config.Default().Runtime.Endpoint.Path(), Root: cmp.Or(file.Root, runtimes.Containerd().Root), State: cmp.Or(file.State, "/run/containerd")}
}

// ErrNoNode says that a machine has no trace of a runtime or of a kubelet.
var ErrNoNode = errors.New("neither a container runtime nor a kubelet was found on this machine")

// Found is a node's containerd and kubelet, as far as they were found. Neither has to be running.
type Found struct {
	// Config has their socket and folders in place of the defaults.
	Config config.Config
	// Kubelet is nil if none is running.
	Kubelet *kubelet.Settings
	// Scope is for the caller to widen; widest is as far as that makes sense here.
	Scope, widest Scope
	runtime       runtimeFolders
}

// Find finds them. It looks for another socket than the configured one only if that is the default, and not fixed.
// sockets are those that the kubelet may use besides the runtime's.
func Find(ctx context.Context, cfg config.Config, fixed bool, sockets []string) (Found, error) {
	f, known := Found{Config: cfg}, append(Distributions(), SystemContainerd())
	fixed = fixed || cfg.Runtime.Endpoint != config.Default().Runtime.Endpoint
	choice := kubelet.Choice{Endpoints: sockets}
	if fixed {
		choice.Behind = cfg.Runtime.Endpoint.Path()
	}
	if s, err := (kubeletapi.Client{TokenFile: cfg.CRIO.KubeletTokenFile}).Reader(ctx).Find(ctx, choice); err == nil {
		f.Kubelet = &s
	}
	if !fixed {
		f.Config.Runtime.Endpoint = config.Endpoint(orOther(ctx, socketOf(f.Kubelet, sockets, known), f.Kubelet, known))
	}
	socket := f.Config.Runtime.Endpoint.Path()
	var distribution Distribution
	f.runtime, distribution = guessFolders(ctx, socket, known)
	if distribution.NodeFS != "" && cfg.Filesystems.NodeFS == config.Default().Filesystems.NodeFS {
		f.Config.Filesystems.NodeFS = distribution.NodeFS
	}
	if f.Kubelet != nil && cfg.Filesystems.NodeFS == config.Default().Filesystems.NodeFS && !absent(f.Kubelet.RootDir.Value) {
		f.Config.Filesystems.NodeFS = f.Kubelet.RootDir.Value
	}
	if f.Kubelet != nil && cfg.Filesystems.Logs == config.Default().Filesystems.Logs && !absent(f.Kubelet.PodLogsDir.Value) {
		f.Config.Filesystems.Logs = f.Kubelet.PodLogsDir.Value
	}
	// Removing a kubelet or a runtime leaves its empty folder.
	switch nodeFS := f.Config.Filesystems.NodeFS; {
	case f.Kubelet != nil, !absent(filepath.Join(nodeFS, "pods")):
	case f.runtime.root == "" && absent(socket) && absent(nodeFS):
		f.widest = OnlyDisks
		return f, ErrNoNode
	case fixed:
	case !absent(socket), f.runtime.root != "" && !absent(filepath.Join(f.runtime.root, ondisk.Database)):
		f.widest = AllDisks
	default:
		f.widest = OnlyDisks
	}
	return f, nil
}

// guessFolders finds the folders of the containerd at a socket without asking it, and its distribution if it has one.
func guessFolders(ctx context.Context, socket string, known []Distribution) (runtimeFolders, Distribution) {
	folders := foldersOfProcesses(ctx, socket)
	for _, d := range known {
		if filepath.Dir(d.Socket) == runFolder(socket) && !absent(cmp.Or(folders.root, d.Root)) {
			folders.root = cmp.Or(folders.root, d.Root)
			folders.state = cmp.Or(folders.state, d.State)
			return folders, d
		}
	}
	return folders, Distribution{}
}

// GuessRuntimeDirectories returns the root and the state of a containerd that does not answer; each is empty if nothing tells.
func GuessRuntimeDirectories(ctx context.Context, socket string) (root, state string) {
	folders, _ := guessFolders(ctx, socket, append(Distributions(), SystemContainerd()))
	return folders.root, folders.state
}

// orOther returns the socket of another runtime than containerd if that is the node's, and else the one that was found.
// The kubelet's endpoint does not settle it: in mode crio, CRI-O's socket is cleave's, or systemd holds it for cleave.
func orOther(ctx context.Context, found string, k *kubelet.Settings, known []Distribution) string {
	noContainerd := absent(found) && !slices.ContainsFunc(known, func(d Distribution) bool { return !absent(d.Root) })
	for _, r := range runtimes.Others() {
		if k == nil && !exists(r.Socket) || k != nil && strings.TrimPrefix(kubelet.SocketPath(k.RuntimeEndpoint.Value), "/var") != r.Socket {
			continue
		}
		if noContainerd || k != nil && r.Name != "CRI-O" {
			return r.Socket
		}
		if pid := unixsock.Listener(ctx, r.Socket); pid > 1 && !process.ProgramOf(pid).IsCleave() {
			return r.Socket
		}
	}
	return found
}

// socketOf is the socket of the kubelet's runtime. Without a kubelet it is that of the first distribution that is
// running, or else installed: the system's containerd may be Docker's.
func socketOf(k *kubelet.Settings, own []string, known []Distribution) string {
	if k != nil && !(kubelet.Reader{}).Uses(*k, own) {
		if path := kubelet.SocketPath(k.RuntimeEndpoint.Value); path != "" {
			return path
		}
	}
	for _, d := range known {
		if alive, err := unixsock.Alive(d.Socket); alive && err == nil || exists(filepath.Join(d.Root, ondisk.Database)) {
			return d.Socket
		}
	}
	return config.Default().Runtime.Endpoint.Path()
}

// runFolder is the folder of a socket, with /run for /var/run.
func runFolder(socket string) string {
	if rest, ok := strings.CutPrefix(socket, "/var/run/"); ok {
		socket = "/run/" + rest
	}
	return filepath.Dir(socket)
}

// mostDescriptors bounds the search in a containerd that leaks them.
const mostDescriptors = 20_000

// DatabaseOpenIn returns the path in /proc of the descriptor by which a process has containerd's main database open, even
// if that was deleted; empty if it has none.
func DatabaseOpenIn(pid int) string {
	descriptors := "/proc/" + strconv.Itoa(pid) + "/fd/"
	for _, name := range process.NamesIn(descriptors, mostDescriptors) {
		file, err := os.Readlink(descriptors + name)
		if err == nil && strings.HasSuffix(strings.TrimSuffix(file, " (deleted)"), "/"+ondisk.Database) {
			return descriptors + name
		}
	}
	return ""
}

// foldersOfProcesses finds the folders of the containerd at a socket without asking it: by the database that it has
// open, and by its shims, which outlive it.
func foldersOfProcesses(ctx context.Context, socket string) (out runtimeFolders) {
	out.pid = unixsock.Listener(ctx, socket)
	if file, err := os.Readlink(DatabaseOpenIn(out.pid)); err == nil && strings.HasSuffix(file, "/"+ondisk.Database) {
		out.root = strings.TrimSuffix(file, "/"+ondisk.Database)
	}
	shims, _ := kubelet.Reader{}.Named(ctx, "containerd-shim-runc-v2") //nolint:errcheck // then the usual folders are tried
	for _, pid := range shims {
		args := process.ProgramOf(pid).Args
		at := slices.Index(args, "-address")
		// cleave may have renamed the socket.
		if at < 0 || at+1 == len(args) || runFolder(args[at+1]) != runFolder(socket) {
			continue
		}
		// A shim works in STATE/PLUGIN/NAMESPACE/ID, where "work" links to the same path below the root.
		cwd := "/proc/" + strconv.Itoa(pid) + "/cwd"
		bundle, errBundle := os.Readlink(cwd)
		work, errWork := os.Readlink(cwd + "/work")
		if errBundle == nil && errWork == nil {
			out.root, out.state = cmp.Or(out.root, filepath.Join(work, "../../..")), filepath.Join(bundle, "../../..")
			break
		}
	}
	return out
}
