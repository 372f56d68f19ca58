package meter

import (
	"cmp"
	"maps"
	"path"
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/web"
)

// NearLimits are the pods of a node state that are near a limit, as far as their specs are known.
func NearLimits(s *node.State, specs kube.View) []podusage.NearLimit {
	return podusage.NearLimits(podsOf(s, specs))
}

// podsOf has a value for each pod of a node state. The age of a spec does not matter: limits of disk space never change.
func podsOf(s *node.State, specs kube.View) []podusage.Pod {
	var kubelet podusage.Kubelet
	if settings, layout := s.Kubelet.Settings, node.Detected(s.Layout); settings != nil && layout != nil {
		kubelet = podusage.Kubelet{Isolation: settings.LocalStorageCapacityIsolation.Value, ImagesApart: layout.ImageApart}
	}
	out := make([]podusage.Pod, 0, len(s.Pods))
	for _, used := range s.Pods {
		var p podusage.Pod
		if known, ok := specs.Pod(used.UID, used.Namespace, used.Name); ok && len(known.Pod.Faults) == 0 {
			p = podusage.Of(node.Pod(known.Pod, false), node.PodStats(used), kubelet)
			p.AddClaims(slices.Collect(maps.Values(known.Pod.Claims))...)
			if known.Pod.Phase == "Succeeded" || known.Pod.Phase == "Failed" {
				p.Limits, p.EmptyDirs = nil, slices.DeleteFunc(p.EmptyDirs, func(v podusage.Volume) bool { return v.UsedBytes == nil })
			}
		} else {
			p = withoutSpec(used)
		}
		if len(used.HeldOn) > 0 {
			p.HeldBytes = new(used.HeldBytes())
		}
		out = append(out, p)
	}
	return out
}

// withoutSpec takes the names of a pod's emptyDirs from their folders.
func withoutSpec(used node.PodUsage) podusage.Pod {
	spec := engine.Pod{Namespace: used.Namespace, Name: used.Name, UID: used.UID}
	for _, e := range used.EmptyDirs() {
		spec.Volumes = append(spec.Volumes, engine.Volume{Name: path.Base(e.Key.Part), Kind: engine.EmptyDirDisk})
	}
	p := podusage.Of(spec, node.PodStats(used), podusage.Kubelet{})
	p.SpecKnown = false
	return p
}

func (s sizes) volume(c node.Claim) podusage.Volume {
	v := podusage.Volume{Name: c.Name, SizeBytes: s[c.ClaimID].bytes}
	if c.Used != nil {
		v.UsedBytes, v.UsedInodes = &c.Used.Bytes, &c.Used.Inodes
	}
	return v
}

// withClaims gives each pod the figures of the claims that it mounts.
func withClaims(pods []podusage.Pod, claims []node.Claim, known sizes) []podusage.Pod {
	for i := range pods {
		for _, c := range claims {
			if p := &pods[i]; slices.Contains(c.Pods, p.UID) {
				p.AddClaims(c.Name)
				p.Claims[slices.IndexFunc(p.Claims, func(v podusage.Volume) bool { return v.Name == c.Name })] = known.volume(c)
			}
		}
	}
	return pods
}

func metrics(pods []podusage.Pod, claims []node.Claim, known sizes) web.Workloads {
	out := web.Workloads{Storage: make(map[string]web.Storage, len(pods))}
	volume := func(v podusage.Volume, owner ...string) web.Volume {
		return web.Volume{Labels: append(owner, v.Name), UsedBytes: v.UsedBytes, UsedInodes: v.UsedInodes, SizeBytes: v.SizeBytes}
	}
	for _, p := range pods {
		out.Storage[p.UID] = web.Storage{UsedInodes: p.UsedInodes, RequestBytes: p.RequestBytes, LimitBytes: p.LimitBytes}
		for _, l := range p.Limits {
			out.Limits = append(out.Limits, web.Limit{Namespace: p.Namespace, Pod: p.Name, UID: p.UID, Kind: l.Kind, Name: l.Name, Ratio: l.Ratio()})
		}
		for _, v := range p.EmptyDirs {
			out.EmptyDirs = append(out.EmptyDirs, volume(v, p.Namespace, p.Name, p.UID))
		}
	}
	for _, c := range claims {
		out.Claims = append(out.Claims, volume(known.volume(c), c.Namespace))
	}
	none := new(uint64)
	larger := func(a, b web.Volume) int { return cmp.Compare(*cmp.Or(b.UsedBytes, none), *cmp.Or(a.UsedBytes, none)) }
	slices.SortStableFunc(out.EmptyDirs, larger)
	slices.SortStableFunc(out.Claims, larger)
	slices.SortStableFunc(out.Limits, func(a, b web.Limit) int { return cmp.Compare(b.Ratio, a.Ratio) })
	return out
}
