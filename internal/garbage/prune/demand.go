package prune

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/distribution/reference"

	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/imagelock"
)

// usualManifests are the folders of static pods that are read while no kubelet runs.
func usualManifests() []string {
	return []string{"/etc/kubernetes/manifests", "/var/lib/rancher/rke2/agent/pod-manifests", "/var/lib/rancher/k3s/agent/pod-manifests"}
}

// Demand implements [reclaim.ImageDemand] with a watch of the node's pods, which learns of a pod when the kubelet does,
// and with the files of static pods.
type Demand struct {
	Node node.Live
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

// PullsFail implements [reclaim.ImageDemand].
func (d *Demand) PullsFail(names []string) bool {
	return slices.ContainsFunc(d.Node.Pods().All(), func(known kube.Known) bool { return sameRegistry(known.Pod.FailingPulls, names) })
}

func sameRegistry(some, others []string) bool {
	registry := func(name string) string {
		named, err := reference.ParseNormalizedNamed(name)
		if err != nil || strings.HasPrefix(name, "sha256:") { // an ID would pass for a name on Docker Hub
			return ""
		}
		return reference.Domain(named)
	}
	return slices.ContainsFunc(some, func(a string) bool {
		return registry(a) != "" && slices.ContainsFunc(others, func(b string) bool { return registry(a) == registry(b) })
	})
}

// Unknown implements [reclaim.ImageDemand].
func (d *Demand) Unknown(ctx context.Context) error {
	kubelet, folders := d.Node.Settings(), usualManifests()
	if kubelet != nil {
		folders = []string{kubelet.StaticPodPath.Value}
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
	case kubelet == nil && len(d.Node.State().Folders.Pods) > 0:
		return errNoKubelet
	case kubelet == nil, d.Node.Standalone():
		return nil
	}
	d.Node.WantPods(ctx, d.Patience)
	problem := "no answer yet"
	for _, s := range d.Node.Pods().Sources {
		if s.Name == kube.SourceAPIServer {
			problem = s.Problem
		}
	}
	if problem != "" {
		return fmt.Errorf("the API server has not said which pods are waiting or have finished: %s", problem)
	}
	return nil
}

var errNoKubelet = errors.New("no kubelet is running, so it is unknown which of its pods are waiting or have finished")
