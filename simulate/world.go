// Package simulate plays scenario files in the simulator and shows the outcome. It implements
// `cleave simulate`: the scenario format (lab/scenario) and the simulator (engine/sim) are
// independent of each other, and meet here. Nothing that acts on a node imports it.
package simulate

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/internal/view/outcome"
	"github.com/cleave-cri/cleave/lab/scenario"
)

// World converts a scenario for the simulator.
func World(s *scenario.Scenario) *sim.World {
	w := &sim.World{Lasts: s.Lasts, SpareNode: s.SpareNode, PullBytesPerSecond: s.PullBytesPerSecond, Kubelet: kubelet(s), Cleave: cleave(s)}
	disks, images := map[string]int{}, map[string]int{}
	for i, f := range s.Filesystems {
		disks[f.Name] = i
		w.Filesystems = append(w.Filesystems, sim.Filesystem{
			Name: f.Name, CapacityBytes: f.SizeBytes, Inodes: f.Inodes, UsedBytes: f.UsedBytes, UsedInodes: f.UsedInodes, FreesAfter: f.FreesAfter,
		})
	}
	w.Node, w.Image, w.Container = disks[s.Layout.NodeFS], disks[s.Layout.ImageFS], disks[s.Layout.ContainerFS]
	for i, image := range s.Images {
		images[image.Name] = i
		to := sim.Image{Name: image.Name, ReportedBytes: image.ReportedBytes, Pinned: image.Pinned, Absent: !image.OnNode, UnusedFor: image.UnusedFor}
		for _, l := range image.Layers {
			to.Layers = append(to.Layers, sim.Layer{ID: l.Name, Bytes: l.Bytes, Inodes: l.Inodes})
		}
		w.Images = append(w.Images, to)
	}
	for i := range s.Pods {
		w.Pods = append(w.Pods, pod(&s.Pods[i], images))
	}
	for _, h := range s.Host {
		w.Host = append(w.Host, sim.HostWriter{Name: h.Name, Filesystem: disks[h.Filesystem], Writer: writer(h.Write)})
	}
	for _, f := range s.Faults {
		fault(w, s, f, disks)
	}
	return w
}

// fault converts a fault of a real node to what decisions notice of it: a runtime that is away
// deletes nothing, a disk that is away has no figures.
func fault(w *sim.World, s *scenario.Scenario, f scenario.Fault, disks map[string]int) {
	kinds := []sim.FaultKind{sim.FaultKind(f.Kind)}
	switch f.Kind {
	case scenario.ContainerdKilled:
		kinds = []sim.FaultKind{sim.ImagesStay, sim.ContainersStay}
	case scenario.SnapshotterKilled:
		kinds = []sim.FaultKind{sim.ImagesStay}
	case scenario.RootUnmounted:
		kinds = []sim.FaultKind{sim.MissingStats}
	case scenario.DiskFull:
		size := s.Filesystems[disks[f.On]].SizeBytes
		w.Host = append(w.Host, sim.HostWriter{
			Name: f.Kind + ": " + f.On, Filesystem: disks[f.On], Writer: sim.Writer{BytesPerSecond: size * int64(time.Second/sim.Tick), AtMostBytes: size, From: f.From, Until: f.From + sim.Tick},
		})
		return
	}
	for _, kind := range kinds {
		w.Faults = append(w.Faults, sim.Fault{Kind: kind, From: f.From, Until: f.Until, Pods: f.Pods})
	}
}

func pod(p *scenario.Pod, images map[string]int) sim.Pod {
	out := sim.Pod{Starts: p.Starts, Anew: p.AnewAfter}
	out.Spec = engine.Pod{Namespace: p.Namespace, Name: p.Name, Owner: p.Owner, Priority: &p.Priority, Static: p.Static}
	if p.Grace != nil {
		seconds := int64(p.Grace.Seconds())
		out.Spec.GraceSeconds = &seconds
	}
	if p.PodLevelMemoryBytes > 0 {
		out.Spec.PodLevel, out.Spec.PodLevelMemory = true, amount(&p.PodLevelMemoryBytes)
	}
	for _, v := range p.Volumes {
		volume := engine.Volume{Name: v.Name, Kind: v.Kind}
		if v.SizeLimitBytes > 0 {
			volume.SizeLimit = amount(&v.SizeLimitBytes)
		}
		out.Spec.Volumes = append(out.Spec.Volumes, volume)
	}
	for _, c := range p.Containers {
		spec := engine.Container{Name: c.Name}
		spec.Requests.EphemeralStorage, spec.Limits.EphemeralStorage = amount(c.RequestBytes), amount(c.LimitBytes)
		out.Spec.Containers = append(out.Spec.Containers, spec)
		to := sim.Container{Name: c.Name, Image: images[c.Image], ExitsAfter: c.ExitsAfter, RestartsAfter: c.RestartsAfter, Messages: int64(c.Messages)}
		for _, w := range c.Writes {
			to.Writers = append(to.Writers, writer(w))
		}
		out.Containers = append(out.Containers, to)
	}
	return out
}

func writer(w scenario.Write) sim.Writer {
	out := sim.Writer{
		AtOnceBytes: w.AtOnceBytes, AtOnceInodes: w.AtOnceInodes, BytesPerSecond: w.BytesPerSecond, InodesPerSecond: w.InodesPerSecond,
		From: w.From, Until: w.Until, AtMostBytes: w.AtMostBytes, UnlinksAfter: w.UnlinksAfter,
	}
	switch volume, ok := strings.CutPrefix(w.To, scenario.ToVolume); {
	case ok:
		out.To, out.Volume = sim.Volume, volume
	case w.To == scenario.ToLog:
		out.To = sim.Log
	default:
		out.To = sim.WritableLayer
	}
	return out
}

func amount(bytes *int64) *resource.Quantity {
	if bytes == nil {
		return nil
	}
	return resource.NewQuantity(*bytes, resource.BinarySI)
}

func kubelet(s *scenario.Scenario) sim.Kubelet {
	k := s.Kubelet
	return sim.Kubelet{
		Config: engine.Config{
			Thresholds: k.Thresholds, TransitionPeriod: k.PressureTransitionPeriod, MaxPodGraceSeconds: k.MaxPodGraceSeconds, LimitIsolation: true,
		},
		Images: garbage.ImagePolicy{HighPercent: k.ImageGCHighPercent, LowPercent: k.ImageGCLowPercent, MinAge: k.ImageMinimumAge, MaxAge: k.ImageMaximum},
		Logs:   garbage.LogPolicy{MaxSizeBytes: k.ContainerLogMaxSizeBytes, MaxFiles: k.ContainerLogMaxFiles},
		CRIO:   k.CRIO,
	}
}

func cleave(s *scenario.Scenario) sim.Cleave {
	c := sim.Cleave{
		Options: engine.Cleave(), LastResort: s.Cleave.LastResort, LogBudgetBytes: s.Cleave.LogBudgetBytes,
		OwnerPerHour: s.Cleave.OwnerPerHour, PerHour: s.Cleave.PerHour,
		Keep: s.Cleave.Keep, RoomBeforePull: s.Cleave.RoomBeforePull, Leftovers: s.Cleave.Leftovers,
	}
	options := reflect.ValueOf(&c.Options).Elem()
	for _, name := range slices.Sorted(maps.Keys(s.Cleave.Options)) {
		options.FieldByName(name).SetBool(s.Cleave.Options[name])
	}
	return c
}

// Check returns how a result differs from a scenario's expectations.
func Check(e scenario.Expect, r *sim.Result) []string { return outcome.Check(e, r) }
