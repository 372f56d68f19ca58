package node

import (
	"context"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/fsstats"
)

// Scope says what a command looks at.
type Scope int

const (
	// NodeDisks are the disks that pods depend on.
	NodeDisks Scope = iota
	// AllDisks adds the machine's other disks. It is for a runtime without Kubernetes.
	AllDisks
	// OnlyDisks is for a machine without a runtime: it has no pods, no images and no roles.
	OnlyDisks
)

// WidestScope is the scope for a command that is of use without Kubernetes, too. conn leads to the runtime's socket.
func (f Found) WidestScope(ctx context.Context, conn grpc.ClientConnInterface) Scope {
	if f.widest != AllDisks {
		return f.widest
	}
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	if _, err := runtimeapi.NewRuntimeServiceClient(conn).Version(ctx, &runtimeapi.VersionRequest{}); notOffered(err) {
		return OnlyDisks // Docker's containerd has its CRI switched off
	}
	return AllDisks
}

// lookAtDisks is the survey for [OnlyDisks].
func (sv *surveyor) lookAtDisks(last *survey, now time.Time) (*survey, error) {
	mounted, err := readMounts(sv.configured.NodeFS, func(do func(fsstats.Mount)) error { return sv.disks.filesystems.Mounts(0, do) })
	if err != nil {
		return nil, err
	}
	s := &survey{readAt: now, asked: true, host: Host{Mounts: mounted.host}}
	furtherFinder{sv, s, last, map[fsstats.Device]bool{}}.probeMachine()
	return s, nil
}

// probeMachine adds the machine's writable filesystems that have no role yet. Of the many in memory it keeps those that
// are half full.
func (f furtherFinder) probeMachine() {
	h := &f.s.host
	for _, m := range h.Mounts {
		known := func(p fsstats.Place) bool { return p.Filesystem.Device == m.Device }
		if (m.Local() || m.Mountpoint == "/" && m.Type == "overlay") && !slices.ContainsFunc(h.further, known) {
			f.probeOn(fsstats.Machine, h.Mounts.PathOf(m.Spot()), m.Device)
		}
	}
	h.further = slices.DeleteFunc(h.further, func(p fsstats.Place) bool {
		fs := p.Filesystem
		if p.Role != fsstats.Machine || f.hangs[fs.Device] {
			return false
		}
		if info, err := os.Stat(p.Path); err != nil || !info.IsDir() { // such as a container's /etc/hosts
			return true
		}
		inodes, limited := fs.InodesUsed()
		return fs.Type == "tmpfs" && fs.UsedBytes < fs.AvailableBytes && (!limited || inodes < *fs.InodesFree)
	})
}
