package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

const (
	verbResetFailed = "reset-failed"

	// commandTimeout bounds a systemctl: a service has 90 s to start and as long to stop
	// (systemd-system.conf(5), DefaultTimeoutStartSec).
	commandTimeout = 4 * time.Minute
	// checkTimeout bounds a check, checkPause is the pause between two looks.
	checkTimeout = 2 * time.Minute
	checkPause   = time.Second
	// steady is how long a kubelet has to run: without its runtime it ends some seconds after its
	// start.
	steady = 15 * time.Second
)

// node performs actions on this node.
type node struct {
	cfg config.Config
	// out gets the progress of a move.
	out io.Writer
	// restarts is nil if no pod may be restarted.
	restarts *Restarts
	// noPod, unless nil, gets the error of [install.CheckPod], which then fails no step.
	noPod *error
}

var _ transaction.Performer = node{}

// Perform executes an action, and returns when it is done.
func (n node) Perform(ctx context.Context, a transaction.Action) error {
	switch a.Verb {
	case install.VerbCheck:
		if a.Args[0] == install.CheckKubelet || a.Args[0] == install.CheckPod {
			if err := n.restarts.StartKubelet(ctx); err != nil {
				return err
			}
		}
		return n.check(ctx, a.Args)
	case install.VerbRelease:
		return n.release(ctx)
	case install.VerbDisks:
		return n.moveDisks(ctx, a.Args[0], a.Args[1])
	case install.VerbRestart:
		if slices.Contains(a.Args, containerdUnit) {
			if err := n.servable(ctx, nil); err != nil {
				return fmt.Errorf("containerd was not restarted: %w", err)
			}
		}
	}
	_, err := systemctl(ctx, append([]string{a.Verb}, a.Args...)...)
	if err != nil && (a.Verb == install.VerbStart || a.Verb == install.VerbRestart) {
		if why := n.disks().Failure(); why != "" {
			return fmt.Errorf("%s did not start: %s", a.Args[0], why)
		}
		return fmt.Errorf("%w%s", err, LastWords(ctx, a.Args[0]))
	}
	return err
}

// LastWords are the last lines that a unit's program has logged, to append to an error; empty if there are none.
func LastWords(ctx context.Context, unit string) string {
	out, _ := exec.CommandContext(ctx, "journalctl", "--quiet", "--output=cat", "--lines=2", "--since=-5min", "_SYSTEMD_UNIT="+unit).Output() //nolint:errcheck // then there are none; it is a unit of a plan
	if len(out) == 0 {
		return ""
	}
	return fmt.Sprintf("\n%s said: %.600s", unit, trimmed(out))
}

func systemctl(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "systemctl", args...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), err, trimmed(out))
	}
	return trimmed(out), nil
}

func properties(ctx context.Context, unit string, names ...string) (map[string]string, error) {
	text, err := systemctl(ctx, "show", "--property="+strings.Join(names, ","), unit)
	if err != nil {
		return nil, err
	}
	out := map[string]string{}
	for line := range strings.SplitSeq(text, "\n") {
		if name, value, ok := strings.Cut(line, "="); ok {
			out[name] = value
		}
	}
	return out, nil
}

func (n node) check(ctx context.Context, args []string) error {
	var look func(context.Context) error
	switch args[0] {
	case install.CheckCleave, install.CheckRuntime:
		look = answers(args[1])
	case install.CheckSnapshotter:
		look = func(ctx context.Context) error {
			_, err := snapshotter.FetchStatus(ctx, n.cfg.Snapshotter.StatusEndpoint.Path())
			return err
		}
	case install.CheckKubelet:
		look = kubeletRuns(args[1], args[2], sameSocket(args[1], n.cfg.Listen.Endpoint.String()))
	case install.CheckPod:
		return n.checkPod(ctx, args[1])
	case install.CheckPlace:
		look = leadsToCleave(args[1], args[2])
	default:
		return fmt.Errorf("there is no check named %q", args[0])
	}
	return until(ctx, checkTimeout, look)
}

// errGivenUp marks the error of a check that waiting does not mend.
var errGivenUp = errors.New("systemd has given up")

// until repeats a check until it succeeds or the time is up.
func until(ctx context.Context, limit time.Duration, look func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	began, pause := time.Now(), time.NewTicker(checkPause)
	defer pause.Stop()
	for {
		err := look(ctx)
		if err == nil || errors.Is(err, errGivenUp) {
			return err
		}
		if !wait.On(ctx, pause.C) {
			return fmt.Errorf("still failing after %s: %w", time.Since(began).Round(time.Second), err)
		}
	}
}

// answers reports whether the runtime answers through a socket.
func answers(socket string) func(context.Context) error {
	return func(ctx context.Context) (err error) {
		conn, err := upstream.Connect(socket, upstream.Plain(socket))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, conn.Close()) }()
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		_, err = runtimeapi.NewRuntimeServiceClient(conn).Version(ctx, &runtimeapi.VersionRequest{}, grpc.WaitForReady(true))
		return err
	}
}

// kubeletRuns reports whether the same kubelet has been running for some time with an endpoint, and with
// images also asks for images there.
func kubeletRuns(wanted, service string, images bool) func(context.Context) error {
	var since time.Time
	var pid string
	return func(ctx context.Context) error {
		p, err := properties(ctx, service, "ActiveState", "MainPID")
		if err != nil {
			return err
		}
		if p["ActiveState"] != "active" || p["MainPID"] != pid {
			since, pid = time.Now(), p["MainPID"]
		}
		if p["ActiveState"] != "active" {
			return fmt.Errorf("%s is %s", service, p["ActiveState"])
		}
		s, err := kubelet.Reader{}.Find(ctx, kubelet.Choice{Endpoints: []string{endpoint.Socket(wanted)}})
		if err != nil && !errors.Is(err, kubelet.ErrEmbedded) && !(errors.Is(err, kubelet.ErrNotRunning) && service != "kubelet.service") {
			return err
		}
		if why := bypasses(s, wanted); err == nil && why != "" && (images || !sameSocket(s.RuntimeEndpoint.Value, wanted)) {
			return errors.New(why)
		}
		if ran := time.Since(since); ran < steady {
			return fmt.Errorf("%s has been running only for %s", service, ran.Round(time.Second))
		}
		return nil
	}
}

// sameSocket reports whether two endpoints lead to one socket. kubeadm, which may configure the
// kubelet after an offline install, writes /var/run for /run.
func sameSocket(a, b string) bool {
	return endpoint.Same(a, b) || endpoint.Socket(a) != "" && endpoint.Socket(a) == endpoint.Socket(b)
}

// rootOwns reports whether a file belongs to root.
func rootOwns(info os.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && st.Uid == 0
}
