// Package health checks all that a pod needs to start and to write: the disks, the directories on them, the runtime and the
// kubelet. It gathers facts and leaves the conclusions to package detect. It changes nothing, and no disk can make it hang.
package health

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
)

// Depth says how much a check may cost.
type Depth int

const (
	// Routine is for a check that repeats all day: it reads a log only on suspicion, and at most once a minute.
	Routine Depth = iota
	// Thorough is for a person who has asked.
	Thorough
)

// Checker checks one node. It remembers what takes more than one check to tell. Several goroutines may use it.
type Checker struct {
	cfg  config.Config
	conn grpc.ClientConnInterface
	node node.Live

	// turn is held during a check, and guards the fields below. Waiting for it can be cancelled.
	turn     chan struct{}
	probes   probes
	runtime  runtimeProcess
	stalls   map[fsstats.Device]stall
	suspects suspects
	// lastStart is [detect.Health.LastStart]. It outlasts its container.
	lastStart time.Time
	// truncated is the result of the last comparison of layers with their images.
	truncated  *detect.Truncated
	comparedAt time.Time
	// logs has the last result of each search in a log.
	logs map[string]logResult
}

// New returns a checker for the runtime that conn leads to.
func New(cfg config.Config, conn grpc.ClientConnInterface, live node.Live) *Checker {
	return &Checker{cfg: cfg, conn: conn, node: live, turn: make(chan struct{}, 1), logs: map[string]logResult{}}
}

// check has what the parts of one check share.
type check struct {
	*Checker
	depth Depth
	state *node.State
	// kubelet is nil unless one is running.
	kubelet *kubelet.Settings
	// mounts are those of the host.
	mounts fsstats.MountTable
	found  detect.Health
}

// Check looks at the node. It takes milliseconds, and some seconds if something does not answer. The result is zero if ctx ends.
func (c *Checker) Check(ctx context.Context, depth Depth) detect.Health {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return detect.Health{}
	}
	k := &check{Checker: c, depth: depth, kubelet: c.node.RunningKubelet(), state: c.node.State()}
	k.found.Node = k.nodeName()
	k.askRuntime(ctx)
	k.readMounts()
	k.checkDisks(ctx)
	k.checkKubelet(ctx)
	k.findWaitingPods(ctx)
	k.checkStore(ctx)
	k.findLostContainers(ctx)
	if ctx.Err() != nil {
		return detect.Health{}
	}
	k.found.At = time.Now()
	return k.found
}

func (k *check) nodeName() string {
	if settings := k.node.Settings(); settings != nil {
		if name, err := kubeletapi.NodeName(*settings); err == nil {
			return name
		}
	}
	host, _ := os.Hostname() //nolint:errcheck // then the node has no name
	return strings.ToLower(host)
}

// rootOf leads to the root directory of a process; it is empty for 0, which stands for this one.
func rootOf(pid int) string {
	if pid == 0 {
		return ""
	}
	return procFile(pid, "root")
}

func procFile(pid int, names ...string) string {
	return filepath.Join(append([]string{"/proc", strconv.Itoa(pid)}, names...)...)
}

// readText returns a small file of the kernel without its line end; empty if it can't be read.
func readText(path string) string {
	text, _ := os.ReadFile(path) //nolint:errcheck // nothing is concluded from an empty text
	return strings.TrimSpace(string(text))
}
