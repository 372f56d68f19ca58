// Package metrics shows the node to Prometheus. It computes the values; package web has their names.
package metrics

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/podusage/meter"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	imagestore "github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/hostwriters"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/usage"
	"github.com/cleave-cri/cleave/web"
)

// Facts are what the metrics are made of.
type Facts struct {
	State      *node.State
	Assessment assessment.Disks
	Findings   finding.Findings
	// Checked says that the node's health was checked at least once.
	Checked bool
	// Reclaim is nil where cleave neither reclaims nor corrects the kubelet's evictions.
	Reclaim *view.ReclaimStatus
	// Prunable is what a prune would free, by device.
	Prunable    map[string]fix.Amount
	HostWriters *hostwriters.Tracker
	Pods        *meter.Meter
	// Images are in the order of their exclusive bytes, largest first.
	Images []imagestore.Image
	Proxy  proxy.Counters
	// KubeletEvictions are the times of the kubelet's last evictions.
	KubeletEvictions map[episode.Rule]time.Time
}

// Values are the values of the metrics, apart from those about the process itself.
func Values(facts Facts, now time.Time) web.Values {
	p := facts.State
	v := web.Values{Filesystems: filesystemValues(p, facts.Assessment, now), Assessments: assessmentValues(facts.Assessment), Survey: surveyValues(p, now)}
	for i, f := range v.Filesystems {
		if gain, ok := facts.Prunable[f.Device]; ok {
			v.Filesystems[i].PrunableBytes, v.Filesystems[i].PrunableInodes = &gain.Bytes, &gain.Inodes
		}
		if w, ok := facts.HostWriters.Of(f.Device); ok {
			v.Filesystems[i].HostWriter = &web.HostWriter{Name: w.Name, Path: w.Path, Bytes: w.Bytes}
		}
	}
	v.Findings = findingValues(facts.Findings)
	if facts.Checked {
		v.StorageBroken = new(len(facts.Findings.Broken()) > 0)
	}
	v.Containers, v.Pods = ownerValues(p)
	v.Workloads = facts.Pods.Metrics(p)
	v.Images = imageValues(facts.Images)
	v.Proxy = proxyValues(facts.Proxy)
	v.KubeletEvictions = map[string]float64{}
	for rule, at := range facts.KubeletEvictions {
		v.KubeletEvictions[string(rule)] = max(0, now.Sub(at).Seconds())
	}
	if facts.Reclaim != nil {
		v.Reclaim = reclaimValues(facts.Reclaim, now)
	}
	return v
}

// findingValues counts the findings of each kind, severity and device.
func findingValues(all finding.Findings) map[web.Finding]int {
	counts := map[web.Finding]int{}
	for _, f := range all {
		counts[web.Finding{Kind: string(f.Kind), Severity: string(f.Severity), Device: f.Device}]++
	}
	return counts
}

// filesystemValues are the filesystems of a node state, each once for each of its roles.
func filesystemValues(p *node.State, assessed assessment.Disks, now time.Time) (out []web.Filesystem) {
	for _, place := range p.Layout.Places {
		f, account := place.Filesystem, p.Accounts[place.Filesystem.Device]
		disks := assessed.On(f.Device.String())
		x := web.Filesystem{
			Role: string(place.Role), Device: f.Device.String(), Mountpoint: f.Mountpoint,
			CapacityBytes: f.CapacityBytes, AvailableBytes: f.AvailableBytes, UsedBytes: f.UsedBytes, Inodes: f.InodesTotal, InodesFree: f.InodesFree,
			ReservedBytes: account.ReservedBytes, Unmeasured: account.Unmeasured,
			Stuck: place.Missing || slices.ContainsFunc(p.Stuck, func(s fsstats.Standing) bool {
				return s.Role == place.Role && (!s.Role.Further() || s.Configured == place.Configured)
			}),
			Short: len(disks.Short()) > 0, KubeletEvicts: disks.Evicting(), Room: map[string]float64{},
		}
		for _, d := range disks {
			if d.Inodes {
				x.Room["inodes"] = d.Room()
			} else {
				x.Room["bytes"] = d.Room()
			}
		}
		if c := assessed.Forecast(x.Device); c != nil {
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

// assessmentValues are those of the disks that have a signal. Causes that are no pods have one series for each kind.
func assessmentValues(all assessment.Disks) (out []web.Assessment) {
	for _, d := range all {
		if d.Signal == "" {
			continue
		}
		a := web.Assessment{Signal: string(d.Signal), RoomRatio: d.Room(), LeftSeconds: d.SecondsTo(d.Line)}
		for _, c := range d.Causes {
			i := slices.IndexFunc(a.Causes, func(other web.Cause) bool { return other.Kind == string(c.Kind) && other.UID == c.Pod.UID })
			if i < 0 {
				i, a.Causes = len(a.Causes), append(a.Causes, web.Cause{Kind: string(c.Kind), Namespace: c.Pod.Namespace, Pod: c.Pod.Name, UID: c.Pod.UID, Protection: string(c.Protection)})
			}
			a.Causes[i].Ratio += float64(c.Grown) / float64(d.Capacity)
		}
		out = append(out, a)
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
	for _, h := range s.HeldBack {
		v.HeldBack = append(v.HeldBack, web.Hold{Namespace: h.Pod.Namespace, Pod: h.Pod.Name, UID: h.Pod.UID, LeftSeconds: max(0, h.Until.Sub(now).Seconds())})
	}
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
