package health

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"strings"
	"time"

	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// answerLimit is how long the runtime and its snapshotter may take for an answer that needs no disk.
const answerLimit = 3 * time.Second

// reconnectLimit is more than the longest pause between two attempts to connect to the runtime.
const reconnectLimit = 4 * time.Second

// runtimeProcess is what is known of the runtime. Its directories stay known when it ends.
type runtimeProcess struct {
	// pid is 0 if it is not running, or is in another PID namespace.
	pid int
	// root and state are containerd's; empty for another runtime.
	root, state string
	// answers says that it serves the CRI.
	answers bool
	// described says that the rest was asked of this process.
	described bool
	proxies   []proxySnapshotter
	// database is its descriptor of the main database, as a path in /proc; empty until that was found.
	database string
	// elders are the running containers that it has not started itself; nil until they were looked for.
	elders map[string]int
}

// proxySnapshotter is a snapshotter outside containerd. The CRI names the root of the configured one as the place of images.
type proxySnapshotter struct{ name, address, root string }

// askRuntime finds out whether the runtime and its snapshotter answer, and where its directories are.
func (k *check) askRuntime(ctx context.Context) {
	socket := k.cfg.Runtime.Endpoint.Path()
	kind := runtimes.At(socket)
	found := &k.found.Runtime
	found.Name = kind.Name
	found.Unit = unitOf(kind, socket)

	err := askVersion(ctx, k.conn, socket)
	pid := k.runtime.pid
	if pid == 0 || err != nil || !k.runtime.answers || !process.ProgramOf(pid).Is("containerd") {
		pid = unixsock.Listener(ctx, socket)
	}
	if pid == 1 || process.ProgramOf(pid).IsCleave() { // systemd holds the socket, or it is not the runtime's
		pid = 0
	}
	if pid != k.runtime.pid || err != nil {
		k.runtime = runtimeProcess{pid: pid, root: k.runtime.root, state: k.runtime.state}
	}
	k.runtime.answers = err == nil
	if kind == runtimes.Containerd() {
		k.describeContainerd(ctx, socket)
	}
	if files := k.state.Folders.Runtime.Files; k.runtime.root == "" && files != "" { // as the measurement has found it
		k.runtime.root = filepath.Dir(files)
	}
	found.Root = k.runtime.root
	if err != nil && process.IsStopped(pid) {
		found.StoppedPID = pid
	}

	switch {
	case err == nil:
		found.SilentSnapshotter = k.silentSnapshotter(ctx)
	case status.Code(err) == codes.Unimplemented:
		found.Down = "does not serve the kubelet: its CRI plugin is off or has failed"
		found.Error = k.pluginError(ctx)
	case status.Code(err) == codes.DeadlineExceeded:
		found.Down = "does not answer on " + socket
	default:
		found.Down = cmp.Or(withoutSubject(err, kind.Name), "does not answer on "+socket)
		found.Error = cmp.Or(k.fatalError(ctx, found.Unit), unlessExplained(err, kind.Name))
	}
}

// askVersion returns nil if the runtime answers. Between two attempts to connect, gRPC fails each call with the error of
// the last one. So if the socket accepts connections again, the question waits for the next attempt.
func askVersion(ctx context.Context, conn grpc.ClientConnInterface, socket string) error {
	ask := func(limit time.Duration, options ...grpc.CallOption) error {
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		_, err := runtimeapi.NewRuntimeServiceClient(conn).Version(limited, &runtimeapi.VersionRequest{}, options...)
		return err
	}
	err := ask(answerLimit)
	if status.Code(err) != codes.Unavailable {
		return err
	}
	isBack, _ := unixsock.Alive(socket) //nolint:errcheck // then the first error stands
	if isBack && ask(reconnectLimit, grpc.WaitForReady(true)) == nil {
		return nil
	}
	return err
}

// withoutSubject returns an error that is a sentence about the runtime, without the runtime's name; empty for other errors.
func withoutSubject(err error, name string) string {
	rest, isSentence := strings.CutPrefix(err.Error(), name+" ")
	if !isSentence {
		return ""
	}
	return rest
}

func unlessExplained(err error, name string) string {
	if withoutSubject(err, name) != "" {
		return ""
	}
	return err.Error()
}

// unitOf returns the systemd unit that runs the runtime; empty if that is not known.
func unitOf(kind runtimes.Runtime, socket string) string {
	if strings.TrimPrefix(filepath.Dir(socket), "/var") == filepath.Dir(kind.Socket) {
		return kind.Unit
	}
	for _, unit := range []string{"k3s", "k3s-agent", "rke2-server", "rke2-agent", "k0sworker", "k0scontroller", "snap.microk8s.daemon-containerd", kind.Unit} {
		if _, err := os.Lstat("/etc/systemd/system/multi-user.target.wants/" + unit + ".service"); err == nil {
			return unit
		}
	}
	return ""
}

// describeContainerd asks each containerd process once for its directories and snapshotters.
func (k *check) describeContainerd(ctx context.Context, socket string) {
	r := &k.runtime
	if r.described {
		return
	}
	if r.answers {
		limited, cancel := context.WithTimeout(ctx, answerLimit)
		defer cancel()
		root, state, err := node.AskRuntimeDirectories(limited, k.conn)
		plugins, pluginsErr := k.plugins(limited)
		r.root, r.state = cmp.Or(root, r.root), cmp.Or(state, r.state)
		r.described = err == nil && pluginsErr == nil
		r.proxies = nil
		for _, p := range plugins {
			if address := p.GetExports()["address"]; address != "" && p.GetType() == "io.containerd.snapshotter.v1" {
				root := cmp.Or(p.GetExports()["root"], ondisk.SnapshotterRoot(r.root, p.GetID()))
				r.proxies = append(r.proxies, proxySnapshotter{p.GetID(), address, root})
			}
		}
	}
	if r.root == "" {
		guess, _ := probe(ctx, &k.probes, "runtime's directories", func() (d [2]string, _ error) { //nolint:errcheck // then they stay unknown
			d[0], d[1] = node.GuessRuntimeDirectories(ctx, socket)
			return d, nil
		})
		r.root, r.state = guess[0], guess[1]
	}
}

func (k *check) plugins(ctx context.Context) ([]*introspectionapi.Plugin, error) {
	answer, err := introspectionapi.NewIntrospectionClient(k.conn).Plugins(ctx, &introspectionapi.PluginsRequest{})
	return answer.GetPlugins(), err
}

// pluginError returns why the first of the CRI's plugins has not started; empty if they were only switched off.
func (k *check) pluginError(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	plugins, _ := k.plugins(ctx) //nolint:errcheck // then the cause is unknown
	for _, p := range plugins {
		isCRI := p.GetID() == "cri" || strings.HasPrefix(p.GetType(), "io.containerd.cri.")
		if isCRI && p.GetInitErr() != nil {
			return p.GetInitErr().GetMessage()
		}
	}
	return ""
}

// silentSnapshotter names the CRI's snapshotter if that is a program of its own, and does not answer. cleave's own has a
// status of its own.
func (k *check) silentSnapshotter(ctx context.Context) string {
	for _, p := range k.runtime.proxies {
		isConfigured := p.root == k.state.NamedImages
		if isConfigured && p.address != k.cfg.Snapshotter.Endpoint.Path() && !answersAt(ctx, p.address) {
			return p.name + " on " + p.address
		}
	}
	return ""
}

// answersAt asks a snapshotter for a snapshot that does not exist. Any refusal is an answer.
func answersAt(ctx context.Context, address string) bool {
	conn, err := grpc.NewClient("unix://"+strings.TrimPrefix(address, "unix://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return true
	}
	defer conn.Close() //nolint:errcheck // only asked
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	_, err = snapshotsapi.NewSnapshotsClient(conn).Stat(ctx, &snapshotsapi.StatSnapshotRequest{Key: "cleave-health"})
	return status.Code(err) != codes.Unavailable && status.Code(err) != codes.DeadlineExceeded
}
