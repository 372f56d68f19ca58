package node

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

// TestGroupingsAgree: kinds, holders and pods are groupings of one ledger, so their sums agree.
// The pod has a dead container in an old sandbox, and a deleted file on a disk without a role.
func TestGroupingsAgree(t *testing.T) {
	t.Parallel()
	images, rest := fsstats.Filesystem{Device: imagesDevice, UsedBytes: 1000}, fsstats.Filesystem{Device: containersDevice, UsedBytes: 1000}
	on := func(f fsstats.Filesystem, name string, bytes int64) index.PartView {
		return index.PartView{Name: name, FS: fsOf(f), Figure: &index.Figure{Bytes: bytes}}
	}
	s := assemble(observation{
		survey: &survey{asked: true, readAt: time.Now(), workloads: Workloads{
			Sandboxes:  []Sandbox{{ID: "s1", Name: "web", UID: "u1", Ready: true}, {ID: "s0", Name: "web", UID: "u1"}},
			Containers: []Container{{ID: "c1", Name: "app", SandboxID: "s0"}, {ID: "c2", Name: "app", SandboxID: "s1", Running: true}},
		}},
		view: &index.View{Owners: []index.OwnerView{
			{Kind: owners.Container, ID: "c1", Parts: []index.PartView{on(images, owners.Layer, 1)}},
			{Kind: owners.Container, ID: "c2", Parts: []index.PartView{
				on(images, owners.Layer, 2), on(rest, owners.OpenDeletedOn("8:17"), 4), {Name: owners.OpenDeletedOn("9:0"), Figure: &index.Figure{Bytes: 512}},
			}},
			{Kind: owners.Unknown, ID: "/lost", Parts: []index.PartView{on(rest, owners.Files, 8)}},
			{Kind: owners.Image, ID: "i1", Parts: []index.PartView{on(images, owners.Layer, 16)}},
			{Kind: owners.Pod, ID: "u1", Parts: []index.PartView{
				on(rest, owners.PluginEmptyDir+"/data", 32), on(rest, owners.Logs, 64), {Name: owners.Rest, Gone: true, Figure: &index.Figure{Bytes: 128}},
			}},
			{Kind: owners.Sandbox, ID: "s1", Parts: []index.PartView{on(images, owners.Layer, 256)}},
		}},
		layout:      fsstats.Layout{Places: []fsstats.Place{{Role: fsstats.NodeFS, Filesystem: rest}, {Role: fsstats.ImageFS, Filesystem: images}, {Role: fsstats.ContainerFS, Filesystem: images}}},
		filesystems: map[index.FS]fsstats.Filesystem{fsOf(images): images, fsOf(rest): rest},
		openOn:      map[string]fsstats.Device{owners.OpenDeletedOn("9:0"): {Major: 9}},
		files:       func(index.Key) (index.Figure, bool) { return index.Figure{}, false },
	})
	s.Listed = true
	got := map[string]uint64{}
	for device, a := range s.Accounts {
		for _, c := range a.Classes {
			got["kinds "+device.String()] += c.Bytes
		}
	}
	for _, h := range s.Holders() {
		got["holder "+h.Name+" "+h.Device] += h.Bytes
	}
	for _, u := range s.Pods[0].HeldOn {
		got["pod "+u.Device] += u.Bytes
	}
	want := map[string]uint64{
		"pod 8:1": 259, "holder web 8:1": 259, "holder images 8:1": 16, "kinds 8:1": 259 + 16, "holder no owner 8:1": 1000 - 259 - 16,
		"pod 8:17": 100, "holder web 8:17": 100, "kinds 8:17": 100, "holder no owner 8:17": 1000 - 100,
		"pod 9:0": 512, "holder web 9:0": 512,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// leaving is a node with two pods, one of them with all kinds of folders, and the folders of a pod
// that is gone.
func leaving() *State {
	return &State{
		Workloads: Workloads{
			Sandboxes: []Sandbox{{ID: "s1", Name: "web", UID: "u1"}, {ID: "s2", Name: "web", UID: "u2"}},
			Containers: []Container{
				{ID: "c1", Name: "app", SandboxID: "s1"}, {ID: "c2", Name: "app", SandboxID: "s1"}, {ID: "c3", Name: "sidecar", SandboxID: "s1"}, {ID: "c4", Name: "app", SandboxID: "s2"},
			},
		},
		Layers: []Layer{
			{ID: "c1", Folder: "/u/c1"}, {ID: "c2", Folder: "/u/c2"}, {ID: "c3", Folder: "/u/c3"}, {ID: "c4", Folder: "/u/c4"}, {ID: "s1", Sandbox: true, Folder: "/u/s1"}, {ID: "c5"},
		},
		Folders: owners.Folders{
			Pods: []owners.PodFolder{
				{UID: "u1", Path: "/pods/u1", Volumes: []owners.VolumeFolder{
					{Plugin: owners.PluginEmptyDir, Name: "cache", Path: "/pods/u1/volumes/cache"},
					{Plugin: owners.PluginEmptyDir, Name: "memory", Path: "/pods/u1/volumes/memory", Mounted: true},
					{Plugin: "kubernetes.io~local-volume", Name: "data", Path: "/pods/u1/volumes/data", Mounted: true, Source: "/mnt/data"},
				}},
				{UID: "u2", Path: "/pods/u2"},
			},
			Logs: []owners.LogFolder{{UID: "u1", Path: "/logs/u1"}, {UID: "gone", Path: "/logs/gone"}},
		},
	}
}

func TestFoldersOfAPodThatGoes(t *testing.T) {
	t.Parallel()
	s := leaving()
	for uid, want := range map[string]struct{ goes, stays []string }{
		"u1":   {[]string{"/u/c1", "/u/c2", "/u/c3", "/pods/u1/volumes/cache"}, []string{"/logs/u1"}},
		"u2":   {[]string{"/u/c4"}, nil},
		"web":  {}, // a name
		"gone": {}, // its containers are unknown
		"new":  {},
	} {
		if goes, stays := s.FoldersOf(uid); !slices.Equal(goes, want.goes) || !slices.Equal(stays, want.stays) {
			t.Errorf("%s has %q and %q, want %q and %q", uid, goes, stays, want.goes, want.stays)
		}
	}
	s.Layers[1].Folder = ""
	if goes, stays := s.FoldersOf("u1"); goes != nil || stays != nil {
		t.Errorf("one layer is not known, and it has %q and %q", goes, stays)
	}
}
