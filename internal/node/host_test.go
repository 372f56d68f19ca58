package node

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/kube"
)

// oneVolume is a node whose only pod has a local volume mounted. It is its own runtime.
type oneVolume struct {
	// pid is containerd's, 0 while that is unknown.
	pid int
	// tableFails is the error of reading the mount table.
	tableFails error
	// specFails is the error of a question for the container's spec.
	specFails error
	// source is the host's path in the container's spec.
	source string
	// asked counts the answered questions for the spec.
	asked int
}

const (
	volumeSource = "/data/pv-1"
	volumeFolder = "/kubelet/pods/u/volumes/kubernetes.io~local-volume/pv-1"
)

func (n *oneVolume) folders(context.Context) (runtimeFolders, error) {
	if n.pid == 0 {
		return runtimeFolders{}, errors.New("containerd is starting")
	}
	return runtimeFolders{pid: n.pid}, nil
}

func (n *oneVolume) mounts(context.Context, string) ([]specMount, error) {
	if n.specFails != nil {
		return nil, n.specFails
	}
	n.asked++
	return []specMount{{source: n.source, at: "/data", writable: true}}, nil
}

// table is a mount table. Only containerd's has the volume.
func (n *oneVolume) table(pid int, do func(fsstats.Mount)) error {
	disk := fsstats.Device{Major: 8, Minor: 1}
	do(fsstats.Mount{Device: disk, Type: "ext4", Mountpoint: "/", Root: "/"})
	if pid != 0 && n.tableFails == nil {
		do(fsstats.Mount{Device: disk, Type: "ext4", Mountpoint: volumeFolder, Root: volumeSource})
	}
	return n.tableFails
}

// survey makes one with that folder of pods.
func (n *oneVolume) survey(t *testing.T, l *hostLister, pods string) Host {
	t.Helper()
	m, err := l.mounts(t.Context(), pods, n.table)
	if !errors.Is(err, n.tableFails) {
		t.Fatalf("reading the mount table: %v, want %v", err, n.tableFails)
	}
	s := &survey{
		workloads: Workloads{
			Sandboxes:  []Sandbox{{ID: "s", Namespace: "shop", Name: "writer", UID: "u"}},
			Containers: []Container{{ID: "c", Name: "main", SandboxID: "s", Running: true}},
		},
		folders: owners.Folders{KubeletRoot: "/kubelet", Pods: []owners.PodFolder{{UID: "u", Volumes: []owners.VolumeFolder{{Name: "pv-1", Path: volumeFolder, Source: volumeSource}}}}},
	}
	return l.list(t.Context(), s, m)
}

// writers makes a survey, and returns the pods that write to the volume.
func (n *oneVolume) writers(t *testing.T, l *hostLister, pods string) []Owner {
	t.Helper()
	for _, v := range n.survey(t, l, pods).volumes {
		return v.writers
	}
	return nil
}

// TestVolumeOfAPodAfterAPoorSurvey: what one survey could not know does not hide a container's volume for good.
func TestVolumeOfAPodAfterAPoorSurvey(t *testing.T) {
	t.Parallel()
	const pods = "/kubelet/pods"
	for name, c := range map[string]struct {
		node oneVolume
		pods string
	}{
		"the kubelet's root is not the configured one": {oneVolume{pid: 7}, "/configured/pods"},
		"containerd's process is unknown":              {oneVolume{}, pods},
		"the mount table can't be read":                {oneVolume{pid: 7, tableFails: errors.New("no memory")}, pods},
		"containerd does not tell the spec":            {oneVolume{pid: 7, specFails: errors.New("too busy")}, pods},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := &c.node
			n.source = volumeFolder
			l := &hostLister{runtime: n, pods: func() kube.View { return kube.View{} }}
			if got := n.writers(t, l, c.pods); got != nil {
				t.Fatalf("the first survey has found %v, so it is not a poor one", got)
			}
			expect := func(when string) {
				t.Helper()
				if diff := cmp.Diff([]Owner{{Namespace: "shop", Name: "writer", UID: "u"}}, n.writers(t, l, pods)); diff != "" {
					t.Errorf("%s, the volume's writers (-want +got):\n%s", when, diff)
				}
			}
			n.pid, n.tableFails, n.specFails = 7, nil, nil
			expect("in a good survey")

			n.tableFails = errors.New("no memory")
			n.writers(t, l, pods)
			n.pid, n.tableFails = 8, nil
			expect("after a restart of containerd")
			if n.asked != 1 {
				t.Errorf("containerd was asked %d times for the container's spec, want once", n.asked)
			}
		})
	}
}

// TestClaimOutlastsARestartOfContainerd: only the pod tells a claim of type hostPath from a plain hostPath, and
// without reclaim pods are watched only on demand.
func TestClaimOutlastsARestartOfContainerd(t *testing.T) {
	t.Parallel()
	n := &oneVolume{pid: 7, source: "/srv/shop"}
	view := kube.Merge(kube.Snapshot{AsOf: time.Now(), Pods: []*kube.Pod{{
		Namespace: "shop", Name: "writer", UID: "u", Claims: map[kube.MountPoint]string{{Container: "main", Path: "/data"}: "orders"},
	}}})
	l := &hostLister{runtime: n, pods: func() kube.View { return view }}
	expect := func(when string) {
		t.Helper()
		h := n.survey(t, l, "/kubelet/pods")
		if v := h.volumeAt(h.Mounts.Locate(n.source)); v == nil || v.claim != "shop/orders" || len(h.HostPaths) > 0 {
			t.Errorf("%s: the volume is %+v and the hostPaths are %+v, want the claim shop/orders alone", when, v, h.HostPaths)
		}
	}
	expect("while pods are watched")
	view = kube.View{}
	expect("after the watch has ended")
	n.pid, l.askedAt = 8, time.Time{}
	expect("after a restart of containerd")
}
