package evict

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/agent/observe"
	"github.com/cleave-cri/cleave/agent/observe/ephemeral"
	"github.com/cleave-cri/cleave/agent/observe/owners"
	"github.com/cleave-cri/cleave/engine"
)

// leaving is a node with two pods, one of them with all kinds of folders, and the folders of a pod
// that is gone.
func leaving() *observe.NodeState {
	return &observe.NodeState{
		Workloads: observe.Workloads{
			Sandboxes: []ephemeral.Sandbox{{ID: "s1", Name: "web", UID: "u1"}, {ID: "s2", Name: "web", UID: "u2"}},
			Containers: []ephemeral.Container{
				{ID: "c1", Name: "app", SandboxID: "s1"}, {ID: "c2", Name: "app", SandboxID: "s1"}, {ID: "c3", Name: "sidecar", SandboxID: "s1"}, {ID: "c4", Name: "app", SandboxID: "s2"},
			},
		},
		Layers: []observe.Layer{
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
		if goes, stays := foldersOf(s, engine.Eviction{UID: uid}); !slices.Equal(goes, want.goes) || !slices.Equal(stays, want.stays) {
			t.Errorf("%s has %q and %q, want %q and %q", uid, goes, stays, want.goes, want.stays)
		}
	}
	s.Layers[1].Folder = ""
	if goes, stays := foldersOf(s, engine.Eviction{UID: "u1"}); goes != nil || stays != nil {
		t.Errorf("one layer is not known, and it has %q and %q", goes, stays)
	}
}

func TestRemainsAreWaitedFor(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		goes, settles time.Duration
		hangs, fails  bool
		want          bool
		after         time.Duration
	}{
		{"gone before", 0, 2 * time.Second, false, false, true, 2 * time.Second},
		{"gone at last", 2200 * time.Millisecond, 3 * time.Second, false, false, true, 5500 * time.Millisecond},
		{"it stays", time.Hour, 0, false, false, false, remainsWait},
		{"it goes too late to settle", 29 * time.Second, 3 * time.Second, false, false, false, remainsWait},
		{"the disk hangs", 0, 0, true, false, false, remainsWait},
		{"unknown", 0, 0, false, true, false, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				began, answers := time.Now(), make(chan struct{})
				r := remaining{settles: tc.settles, allGone: func() (bool, error) {
					switch {
					case tc.hangs:
						<-answers
					case tc.fails:
						return true, errors.New("no such mount")
					}
					return time.Since(began) >= tc.goes, nil
				}}
				got := r.gone(ctx)
				if took := time.Since(began); got != tc.want || took != tc.after {
					t.Errorf("gone: %v after %s, want %v after %s", got, took, tc.want, tc.after)
				}
				close(answers)
				if stop(); r.gone(ctx) {
					t.Error("it is told to be gone at the end")
				}
			})
		})
	}
}
