package daemon

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/fix"
	"github.com/cleave-cri/cleave/internal/footprint"
	"github.com/cleave-cri/cleave/internal/history"
	"github.com/cleave-cri/cleave/internal/node"
	imagestore "github.com/cleave-cri/cleave/internal/store"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/usage"
	"github.com/cleave-cri/cleave/web"
)

// values are the present values of the metrics. It does not block.
func (a *agent) values() web.Values {
	now, p, reclaim := time.Now(), a.observer.State(), a.reclaim.status()
	v := web.Values{Version: a.opt.Version, Filesystems: filesystemValues(p, reclaim, a.inspector.history.trend(), now), Survey: surveyValues(p, now)}
	var prunable map[string]fix.Amount
	if p.WasComplete {
		prunable = a.inspector.searches.prunable.Gains()
	}
	for i, f := range v.Filesystems {
		if gain, ok := prunable[f.Device]; ok {
			v.Filesystems[i].PrunableBytes, v.Filesystems[i].PrunableInodes = &gain.Bytes, &gain.Inodes
		}
		if w, ok := a.inspector.hostWriters.of(f.Device); ok {
			v.Filesystems[i].HostWriter = &web.HostWriter{Name: w.Name, Path: w.Path, Bytes: w.Bytes}
		}
	}
	v.Containers, v.Pods = ownerValues(p)
	v.Workloads = a.inspector.searches.pods.Metrics(p)
	v.Images = imageValues(a.inspector.images.images())
	v.Proxy = proxyValues(a.proxy.Counters())
	if a.reclaim != nil {
		v.Reclaim = reclaimValues(reclaim, now)
	}
	v.HeapBytes, v.Undone = new(footprint.Read().HeapBytes), len(a.undone(p)) > 0
	if a.crio != nil {
		v.Kubelet = a.crio.Status(p).Values()
	}
	return v
}

// filesystemValues are the filesystems of a node state, each once for each of its roles.
func filesystemValues(p *node.State, reclaim *view.ReclaimStatus, trend history.Trend, now time.Time) (out []web.Filesystem) {
	s := view.StatusOf(p)
	s.Reclaim = reclaim
	s.WithForecasts(trend, now)
	for _, place := range p.Layout.Places {
		f, account := place.Filesystem, p.Accounts[place.Filesystem.Device]
		status := s.Filesystem(f.Device.String())
		x := web.Filesystem{
			Role: string(place.Role), Device: f.Device.String(), Mountpoint: f.Mountpoint,
			CapacityBytes: f.CapacityBytes, AvailableBytes: f.AvailableBytes, UsedBytes: f.UsedBytes, Inodes: f.InodesTotal, InodesFree: f.InodesFree,
			ReservedBytes: account.ReservedBytes, Unmeasured: account.Unmeasured,
			Stuck: place.Missing || slices.ContainsFunc(p.Stuck, func(s fsstats.Standing) bool {
				return s.Role == place.Role && (!s.Role.Further() || s.Configured == place.Configured)
			}),
			Short: s.IsShort(status),
		}
		if c := status.Forecast; c != nil {
			x.ShortInSeconds, x.Grower = &c.InSeconds, c.Grower
		}
		if !p.ReadAt.IsZero() && account.Unmeasured == 0 {
			x.UnattributedBytes = &account.UnattributedBytes
		}
		if account.Oldest != nil {
			x.OldestSeconds = new(max(0, now.Sub(*account.Oldest).Seconds()))
		}
		if !p.ReadAt.IsZero() {
			open := uint64(0)
			for _, c := range account.Classes {
				x.Classes = append(x.Classes, web.Class{Class: c.Class, Bytes: c.Bytes, Inodes: c.Inodes})
				if c.Class == node.ClassOpen {
					open = c.Bytes
				}
			}
			x.OpenDeletedBytes = &open
		}
		out = append(out, x)
	}
	return out
}

// bytesOf is nil for an unknown usage.
func bytesOf(u *usage.Usage) *uint64 {
	if u == nil {
		return nil
	}
	return &u.Bytes
}

// ownerValues are the running containers and the pods, largest first.
func ownerValues(p *node.State) (containers []web.Container, pods []web.Pod) {
	type sized struct {
		web.Container
		total uint64
	}
	var list []sized
	for _, pod := range p.Pods {
		for _, c := range pod.Running() {
			list = append(list, sized{web.Container{
				Namespace: pod.Namespace, Pod: pod.Name, UID: pod.UID, Container: c.Name,
				RootFSBytes: bytesOf(c.Layer.Sum()), LogsBytes: bytesOf(c.LogFiles.Sum()), OpenDeletedBytes: bytesOf(c.OpenDeleted.Sum()),
			}, cmp.Or(slices.Concat(c.Layer, c.LogFiles, c.OpenDeleted).Sum(), &usage.Usage{}).Bytes})
		}
		pods = append(pods, web.Pod{
			Namespace: pod.Namespace, Pod: pod.Name, UID: pod.UID, HeldBytes: pod.HeldBytes(),
			KubeletBytes: bytesOf(pod.Kubelet), EmptyDirBytes: bytesOf(pod.EmptyDirs().Sum()), LogsBytes: bytesOf(pod.Logs().Sum()),
		})
	}
	slices.SortStableFunc(list, func(a, b sized) int { return cmp.Compare(b.total, a.total) })
	for _, c := range list {
		containers = append(containers, c.Container)
	}
	slices.SortStableFunc(pods, func(a, b web.Pod) int { return cmp.Compare(b.HeldBytes, a.HeldBytes) })
	return containers, pods
}

// imageValues labels images with their usual names; if two images in two namespaces share a name,
// the larger one is shown.
func imageValues(images []imagestore.Image) (out []web.Image) {
	seen := map[string]bool{}
	for _, i := range images {
		name := i.ID
		if len(i.Names) > 0 {
			name = i.Names[0]
		}
		if !seen[name] {
			seen[name] = true
			out = append(out, web.Image{Image: name, ExclusiveBytes: clamp.Uint64(i.Exclusive.TotalBytes())})
		}
	}
	return out
}

func proxyValues(c proxy.Counters) *web.Proxy {
	v := &web.Proxy{InFlight: c.CallsInFlight, Connections: c.Connections, Bounds: proxy.LatencyBounds()}
	if c.NoSpace != nil {
		v.NoSpace = c.NoSpace.Count
	}
	for _, m := range c.Methods {
		v.Methods = append(v.Methods, web.Method{Method: m.Method, Codes: m.ByCode, Seconds: m.Seconds, Within: m.Within})
	}
	for _, f := range c.Fallbacks {
		v.Fallbacks = append(v.Fallbacks, web.Fallback(f))
	}
	return v
}

func reclaimValues(s *view.ReclaimStatus, now time.Time) *web.Reclaim {
	v := &web.Reclaim{
		Decisions: map[string]int64{}, Evictions: map[string]int64{}, EvictionsFailed: s.Counts.EvictionsFailed, Forecast: map[string]float64{}, Blind: s.Problem != "", Paused: s.Paused != "",
		Waits: s.KubeletWaits.Results, WaitSeconds: s.KubeletWaits.Seconds, Waiting: s.KubeletWaits.Waiting,
	}
	v.Disks, v.HeldBack = assessment.Metrics(s.Disks, s.HeldBack, now)
	for outcome, n := range s.Counts.Outcomes {
		v.Decisions[string(outcome)] = n
	}
	// Each series exists from the start: for Prometheus, a counter that first appears as 1 has not
	// increased.
	for _, signal := range engine.Signals() {
		if signal.Condition() == engine.DiskPressure {
			v.Evictions[string(signal)] = 0
		}
	}
	for _, cause := range []engine.Cause{engine.EmptyDirLimit, engine.PodLimit, engine.ContainerLimit} {
		v.Evictions[string(cause)] = 0
	}
	for cause, n := range s.Counts.Causes {
		v.Evictions[string(cause)] = n
	}
	for _, r := range s.Counts.Rules {
		v.Deletions = append(v.Deletions, web.Deletion{
			Kind: string(r.Kind), Rule: r.Rule, Count: r.Deleted, Failed: r.Failed, ExpectedBytes: r.ExpectedBytes, GainedBytes: r.GainedBytes,
		})
	}
	if s.LookedAt != nil && s.Problem == "" {
		for _, c := range s.Coming {
			signal, seconds := string(c.Threshold.Signal), max(0, (c.In-now.Sub(*s.LookedAt)).Seconds())
			if soonest, ok := v.Forecast[signal]; !ok || seconds < soonest {
				v.Forecast[signal] = seconds
			}
		}
	}
	if r := s.Records; r != nil {
		v.Records = map[string]uint64{"written": r.Written, "dropped": r.Dropped, "failed": r.Failed}
	}
	return v
}

func surveyValues(p *node.State, now time.Time) *web.Survey {
	e := p.Entries
	v := &web.Survey{Entries: map[string]int64{"first": e.First, "update": e.Update, "hot": e.Hot, "suspect": e.Suspect, "refresh": e.Refresh}}
	if !p.MeasuredAt.IsZero() {
		v.Seconds, v.AgeSeconds = new(p.Cost.Seconds()), new(max(0, now.Sub(p.MeasuredAt).Seconds()))
	}
	return v
}

// metricsRetry is how often listening for metrics is retried while another process has the address.
const metricsRetry = time.Second

// serveMetrics serves metrics on the network until ctx ends. A failure is logged and ends nothing
// else; while another process has the address, such as the predecessor, it retries. It has a
// handler of its own: a client that connects here and does not read must not block the control
// socket, which is for root.
func serveMetrics(ctx context.Context, address string, values func() web.Values, log *zap.Logger) error {
	handler, err := web.Metrics(values)
	if err != nil {
		return err
	}
	said := ""
	for ctx.Err() == nil {
		l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", address)
		if err == nil {
			if said != "" {
				log.Info("serving metrics on the network", zap.String("address", address))
			}
			err, said = serveMetricsOn(ctx, l, handler), ""
		}
		if err != nil && ctx.Err() == nil && err.Error() != said {
			said = err.Error()
			log.Warn("serving metrics on the network failed, retrying", zap.String("address", address), zap.Error(err))
		}
		wait.For(ctx, metricsRetry, nil)
	}
	return nil
}

func serveMetricsOn(ctx context.Context, l net.Listener, handler http.Handler) error {
	server := web.Server(handler)
	defer context.AfterFunc(ctx, func() { _ = server.Close() })() //nolint:errcheck // it is over
	return api.Serve(server, l)
}
