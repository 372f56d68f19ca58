package prune

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/imagelock"
)

// usualManifests are the folders of static pods that are read while no kubelet runs.
func usualManifests() []string {
	return []string{"/etc/kubernetes/manifests", "/var/lib/rancher/rke2/agent/pod-manifests", "/var/lib/rancher/k3s/agent/pod-manifests"}
}

// PodSource is the part of a [node.Live] that says which pods it has.
type PodSource interface {
	State() *node.State
	Settings() *kubelet.Settings
	Standalone() bool
	Pods() kube.View
	WantPods(context.Context, time.Duration)
}

// Demand implements [reclaim.ImageDemand] with a watch of the node's pods, which learns of a pod when the kubelet does,
// and with the files of static pods.
type Demand struct {
	Node PodSource
	// Patience is how long the first list of pods is waited for.
	Patience time.Duration

	static atomic.Pointer[[]kube.Manifest]
}

// Wanted implements [reclaim.ImageDemand]. The static pods are those of the last call of Unknown.
func (d *Demand) Wanted(names []string) error {
	means := imagelock.Matcher(names)
	for _, known := range d.Node.Pods().All() {
		p, needed := known.Pod, known.Pod.Images
		if p.Phase == "Succeeded" || p.Phase == "Failed" {
			needed = p.LocalImages
		}
		if slices.ContainsFunc(needed, means) {
			return fmt.Errorf("pod %s needs it", p)
		}
	}
	for _, m := range *cmp.Or(d.static.Load(), new([]kube.Manifest)) {
		if slices.ContainsFunc(m.Images, means) {
			return fmt.Errorf("static pod %s needs it", m.Name)
		}
	}
	return nil
}

// Unknown implements [reclaim.ImageDemand].
func (d *Demand) Unknown(ctx context.Context) error {
	settings, folders := d.Node.Settings(), usualManifests()
	if settings != nil {
		folders = []string{settings.StaticPodPath.Value}
	}
	var static []kube.Manifest
	for _, folder := range folders {
		pods, _, err := kube.ReadManifests(folder) // the kubelet starts no pod from a file that it can't read either
		if err != nil {
			return fmt.Errorf("the static pods are unknown: %w", err)
		}
		static = append(static, pods...)
	}
	d.static.Store(&static)
	switch {
	case settings == nil && hasKubeletsPods(d.Node.State()):
		return errNoKubelet
	case settings == nil, d.Node.Standalone():
		return nil
	}
	d.Node.WantPods(ctx, d.Patience)
	if problem := d.Node.Pods().APIServerProblem(); problem != "" {
		return fmt.Errorf("the API server has not said which pods are waiting or have finished: %s", problem)
	}
	return nil
}

var errNoKubelet = errors.New("no kubelet is running, so it is unknown which of its pods are waiting or have finished")

// hasKubeletsPods says that a kubelet has run here. Its folder may be unknown without its settings.
func hasKubeletsPods(s *node.State) bool {
	return len(s.Folders.Pods) > 0 || slices.ContainsFunc(s.Workloads.Sandboxes, func(s node.Sandbox) bool { return s.FromAPI || s.Static })
}
