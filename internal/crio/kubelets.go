package crio

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/proxy/criocompat"
)

// asking identifies the process that asks for the node's disks, by its PID. listen is cleave's
// socket.
func asking(listen string) func(context.Context, int32) (Kubelet, error) {
	return func(ctx context.Context, pid int32) (Kubelet, error) {
		return identify(ctx, kubelet.Reader{}, listen, pid, func(path string) (string, error) {
			fs, err := fsstats.NewProber().FilesystemOf(path)
			return fs.Device.String(), err
		})
	}
}

// identify distinguishes the kubelet from other processes that look for CRI-O: every cAdvisor does,
// in a monitoring pod as well as in a kubelet with another runtime. Only for a kubelet that uses
// cleave is the version determined by running its program. deviceOf returns the filesystem of a
// path.
func identify(ctx context.Context, reader kubelet.Reader, listen string, pid int32, deviceOf func(path string) (string, error)) (Kubelet, error) {
	settings, err := reader.Read(int(pid))
	program := process.ProgramIn(reader.Proc, int(pid))
	switch {
	case err == nil && settings.Program != "" && isRuntimeOf(settings, listen):
		// It first asks before its settings can be read, and has to get the same answer later.
		return unread(reader, int(pid)), fmt.Errorf("%w, %s: use mode cri", kubelet.ErrEmbedded, settings.Program)
	case err == nil && isRuntimeOf(settings, listen):
		k := kubeletOf(Versioned(ctx, reader, settings))
		var around kubelet.Facts
		reader.Surroundings(ctx, settings.PID, &around)
		if around.SameMounts == nil {
			return k, nil
		}
		k.OtherMounts = !*around.SameMounts
		// Its nodefs is the filesystem of its root directory (OBS-3), whatever cleave's
		// configuration says.
		if device, err := deviceOf(settings.RootDir.Value); err == nil && !k.OtherMounts {
			k.NodeDevice = device
		}
		return k, nil
	case err == nil:
		return Kubelet{}, fmt.Errorf("%w: %s, process %d, has the runtime %q", ErrStranger, program.Name, pid, settings.RuntimeEndpoint.Value)
	case errors.Is(err, kubelet.ErrInPod):
		return Kubelet{}, fmt.Errorf("%w: %w", ErrStranger, err)
	case pid == 0:
		return Kubelet{Unread: true}, errors.New("it runs in another PID namespace than cleave")
	case program.Is("kubelet"), errors.Is(err, kubelet.ErrEmbedded):
		return unread(reader, int(pid)), err
	}
	return Kubelet{}, fmt.Errorf("%w: %w", ErrStranger, err)
}

// unread is a kubelet whose settings can't be read.
func unread(reader kubelet.Reader, pid int) Kubelet {
	ticks, err := reader.Started(pid)
	if err != nil {
		ticks = 0 // it has exited: no process has this start time
	}
	return Kubelet{PID: int32(pid), StartTicks: ticks, Unread: true}
}

// isRuntimeOf says whether a kubelet's runtime is cleave on a socket. The kubelet may see the
// socket at another path, but then the end of the path is what makes it ask there (KSS-1).
func isRuntimeOf(s kubelet.Settings, listen string) bool {
	endpoint := s.RuntimeEndpoint.Value
	return strings.HasSuffix(endpoint, strings.TrimPrefix(criocompat.Socket, "/var/")) || slices.Contains(sameSocket(listen), kubelet.SocketPath(endpoint))
}

// Versioned asks a kubelet's program for its version if that is not known otherwise. If it can't be
// asked, the version stays unknown.
func Versioned(ctx context.Context, reader kubelet.Reader, s kubelet.Settings) kubelet.Settings {
	if s.Version.Known() {
		return s
	}
	if v, err := reader.AskVersion(ctx, s); err == nil {
		s.Version = v
	}
	return s
}

// searchEvery is how often all processes are searched for another kubelet while the known one runs.
const searchEvery = time.Minute

// runningKubelets lists the kubelets whose runtime is cleave on a socket, and those whose settings
// can't be read. It is not safe for concurrent use: it reads each kubelet's settings and version
// once in its life, since that takes opening its whole program.
func runningKubelets(listen string) func(context.Context) ([]Kubelet, error) {
	type seen struct {
		ticks uint64
		is    Kubelet
		ours  bool
	}
	var (
		known    map[int]seen
		ours     []Kubelet
		searched time.Time
		reader   kubelet.Reader
	)
	doubtful := func(k Kubelet) bool {
		ticks, err := reader.Started(int(k.PID))
		return err != nil || ticks != k.StartTicks || k.Unread
	}
	return func(ctx context.Context) ([]Kubelet, error) {
		if len(ours) > 0 && time.Since(searched) < searchEvery && !slices.ContainsFunc(ours, doubtful) {
			return ours, nil
		}
		pids, err := reader.Named(ctx, "kubelet")
		if err != nil {
			return nil, err
		}
		now := map[int]seen{}
		ours, searched = nil, time.Now()
		for _, pid := range pids {
			ticks, err := reader.Started(pid)
			if err != nil {
				continue // it has exited
			}
			k, ok := known[pid]
			if !ok || k.ticks != ticks {
				settings, err := reader.Read(pid)
				if err != nil {
					ours = append(ours, unread(reader, pid))
					continue
				}
				settings = Versioned(ctx, reader, settings)
				k = seen{settings.StartTicks, kubeletOf(settings), isRuntimeOf(settings, listen)}
			}
			now[pid] = k
			if k.ours {
				ours = append(ours, k.is)
			}
		}
		known = now
		return ours, nil
	}
}

// sameSocket are the usual names of a socket: /var/run is a link to /run.
func sameSocket(path string) []string {
	short := strings.TrimPrefix(path, "/var")
	return []string{short, "/var" + short}
}

// kubeletOf returns the facts about a kubelet with these settings.
func kubeletOf(s kubelet.Settings) Kubelet {
	k := Kubelet{PID: int32(s.PID), StartTicks: s.StartTicks, Version: s.Version.Text}
	k.StatsFromCRI, _ = s.Gate(kubelet.GateStatsFromCRI)
	separateGC, known := s.Gate(kubelet.GateSeparateDiskGC)
	k.Refused = refusal(s.Version, k.StatsFromCRI, separateGC || !known)
	return k
}

// refusal says what is known against reporting a split to a kubelet, empty if nothing is. Its summary
// shows the rest.
func refusal(v kubelet.Version, statsFromCRI, separateGC bool) string {
	switch {
	case statsFromCRI:
		return "its feature gate " + kubelet.GateStatsFromCRI + " is on, so it measures only one disk: switch the gate off, or use mode cri"
	case !separateGC:
		return "its feature gate " + kubelet.GateSeparateDiskGC + " is off, so it evicts nothing on two disks: switch the gate on, or use mode cri" // LAY-14
	case v.TooOldForSplit():
		return fmt.Sprintf("its version %s is too old, and would act on the wrong disk: upgrade it", v) // KSS-2
	}
	return ""
}

// summaryOf reads what a kubelet reports about the runtime's disks.
func summaryOf(client kubeletapi.Client) func(context.Context, int32) (Figures, error) {
	return func(ctx context.Context, pid int32) (Figures, error) {
		settings, err := kubelet.Reader{}.Read(int(pid))
		if err != nil {
			return Figures{}, fmt.Errorf("%w: %w", ErrNotAllowed, err)
		}
		summary, err := client.Summary(ctx, settings)
		if err != nil {
			return Figures{}, unseen(err, client)
		}
		return capacitiesOf(summary.Node.Runtime), nil
	}
}

func capacitiesOf(r *stats.RuntimeStats) (f Figures) {
	if r == nil {
		return f
	}
	f.ImagesBytes, f.ContainersBytes = capacityOf(r.ImageFs), capacityOf(r.ContainerFs)
	if a, b := r.ImageFs, r.ContainerFs; a != nil && b != nil {
		f.Alike = alike(a.AvailableBytes, b.AvailableBytes) && alike(a.UsedBytes, b.UsedBytes) && alike(a.InodesFree, b.InodesFree) &&
			a.UsedBytes != nil && *a.UsedBytes > 0
	}
	return f
}

// alike says whether two figures are equal, or both unknown.
func alike(a, b *uint64) bool { return a == b || a != nil && b != nil && *a == *b }

// unseen distinguishes a summary that can't be read, which proves nothing, from one that the
// kubelet can't make.
func unseen(err error, client kubeletapi.Client) error {
	const remedy = "set crio.kubeletTokenFile to a file with a token that may get nodes/stats"
	switch refused := errors.Is(err, kubeletapi.ErrNotAllowed) || errors.Is(err, kubeletapi.ErrNoCredentials); {
	case refused && client.TokenFile == "":
		return fmt.Errorf("%w, which is usual and does not affect the split; to have it checked, %s", ErrNotAllowed, remedy)
	case refused:
		return fmt.Errorf("%w: %w: %s", ErrNotAllowed, err, remedy)
	case errors.Is(err, kubeletapi.ErrNoServer):
		return fmt.Errorf("%w: %w", ErrNotAllowed, err)
	}
	return err
}

func capacityOf(fs *stats.FsStats) uint64 {
	if fs == nil || fs.CapacityBytes == nil {
		return 0
	}
	return *fs.CapacityBytes
}

// KubeletSockets are those that a kubelet uses to reach cleave, in this mode or another.
func KubeletSockets(cfg config.Config) []string {
	return []string{cfg.Listen.Endpoint.Path(), Endpoint}
}
