package node

import (
	"context"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/agent/node/owners"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/kube"
)

// oneVolume is a node whose only pod has a local volume mounted. It is its own runtime.
type oneVolume struct {
	// pid is containerd's, 0 while that is unknown.
	pid int
	// tableFails and specFails are the errors of reading the mount table and the container's spec.
	tableFails, specFails error
	// asked counts the questions for the spec.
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
	n.asked++
	return []specMount{{source: volumeFolder, at: "/data", writable: true}}, n.specFails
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

// writers makes a survey with that folder of pods, and returns the pods that write to the volume.
func (n *oneVolume) writers(t *testing.T, l *hostLister, pods string) []Owner {
	t.Helper()
	m, err := l.mounts(t.Context(), pods, n.table)
	if !errors.Is(err, n.tableFails) {
		t.Fatalf("reading the mount table: %v, want %v", err, n.tableFails)
	}
	s := &survey{
		workloads: Workloads{
			Sandboxes:  []Sandbox{{ID: "s", Namespace: "shop", Name: "writer", UID: "u"}},
			Containers: []Container{{ID: "c", SandboxID: "s", Running: true}},
		},
		folders: owners.Folders{KubeletRoot: "/kubelet", Pods: []owners.PodFolder{{UID: "u", Volumes: []owners.VolumeFolder{{Name: "pv-1", Path: volumeFolder, Source: volumeSource}}}}},
	}
	for _, v := range l.list(t.Context(), s, m).volumes {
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
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := &c.node
			l := &hostLister{runtime: n, pods: func() kube.View { return kube.View{} }}
			if got := n.writers(t, l, c.pods); got != nil {
				t.Fatalf("the first survey has found %v, so it is not a poor one", got)
			}
			expect := func(when string, questions int) {
				t.Helper()
				n.asked = 0
				if diff := cmp.Diff([]Owner{{Namespace: "shop", Name: "writer", UID: "u"}}, n.writers(t, l, pods)); diff != "" || n.asked != questions {
					t.Errorf("%s: %d questions, want %d; the volume's writers (-want +got):\n%s", when, n.asked, questions, diff)
				}
			}
			*n = oneVolume{pid: 7}
			expect("in a good survey", 1)
			expect("in the next one", 0)

			n.tableFails = errors.New("no memory")
			n.writers(t, l, pods)
			*n = oneVolume{pid: 8, specFails: errors.New("containerd is busy")}
			expect("after a restart of containerd, which does not answer", 1)
		})
	}
}
