package checks

import (
	"context"
	"slices"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/evict/admission"
	"github.com/cleave-cri/cleave/internal/install"
)

// restartsKubelet reports whether the remedies of a check lead to a restart of the kubelet.
func restartsKubelet(ctx context.Context, check string) bool {
	switch check {
	case "kubelet", "mode cri", "mode crio", kubelet.ThresholdsCheck, "disk of pod logs", "next kubelet", "runtime's place", "log sizes":
		return true
	case "containerd's files", "containerd version", oneSnapshotterCheck, "NRI enabled in containerd":
		return install.KubeletFollowsContainerd(ctx)
	}
	return false
}

// roomFirst makes each remedy that would cost running pods begin with making room, and warns of any restart on such a node.
func roomFirst(ctx context.Context, results []doctor.Result, n admission.Node) []doctor.Result {
	results = slices.Clone(results)
	now, _ := n.Pressure() //nolint:errcheck // other checks report what is unknown
	for i, r := range results {
		pressure := now
		if r.Check == kubelet.ThresholdsCheck && n.Kubelet != nil {
			advised := n.Kubelet.WithAdvisedThresholds(kubelet.Facts{NodeFS: diskWith(n.Layout, fsstats.NodeFS), ImageFS: diskWith(n.Layout, fsstats.ImageFS)})
			pressure, _ = admission.Node{Kubelet: &advised, Layout: n.Layout}.Pressure() //nolint:errcheck // as above
		}
		if len(pressure) > 0 && r.Remedy != "" && restartsKubelet(ctx, r.Check) {
			results[i].Remedy = pressure.Before(r.Remedy)
		}
	}
	if len(now) > 0 && n.Kubelet != nil {
		results = append(results, doctor.Result{Check: "kubelet restart", Level: doctor.Warn, Reason: now.String(), Remedy: "to restart it, " + now.Remedy()})
	}
	return results
}

// nodeAtRestart is the node that a kubelet would find now.
func nodeAtRestart(ctx context.Context, cfg config.Config, k *kubelet.Settings, control string, locate locateFunc) admission.Node {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	layout, _, _ := layoutNow(ctx, control, locate) //nolint:errcheck // the check of the layout reports it
	if len(layout.Places) == 0 && k != nil {
		layout, _ = fsstats.NewProber().Resolve(map[fsstats.Role]string{fsstats.NodeFS: k.RootDir.Value}) //nolint:errcheck // then no disk is known
	}
	if install.ImagesUnwatched(cfg, k) {
		seen := map[fsstats.Role]string{fsstats.NodeFS: k.RootDir.Value, fsstats.ImageFS: cfg.Snapshotter.ContainerRoot}
		layout, _ = fsstats.NewProber().Resolve(seen) //nolint:errcheck // as above
	}
	return admission.Node{Kubelet: k, Layout: layout}
}

// diskWith is the filesystem of a role, nil if it is not known.
func diskWith(layout fsstats.Layout, role fsstats.Role) *kubelet.Disk {
	if place, ok := layout.Get(role); ok && !place.Missing {
		return diskOf(place.Filesystem)
	}
	return nil
}
