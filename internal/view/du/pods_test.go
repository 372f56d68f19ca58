package du

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

// twoPods is a node with the pod "web" in two namespaces, one of them made twice, and the folders
// of a pod that is gone.
func twoPods() *node.State {
	now := time.Now()
	return &node.State{
		ReadAt: now, Listed: true,
		Workloads: node.Workloads{
			Sandboxes: []node.Sandbox{
				{ID: "s0", Namespace: "default", Name: "web", UID: "old", CreatedAt: now.Add(-time.Hour)},
				{ID: "s1", Namespace: "default", Name: "web", UID: "u1", Ready: true, CreatedAt: now},
				{ID: "s2", Namespace: "other", Name: "web", UID: "u2", Ready: true, CreatedAt: now},
			},
			Containers: []node.Container{
				{ID: "c0", Name: "app", SandboxID: "s0"},
				{ID: "c1", Name: "app", SandboxID: "s1"}, {ID: "c2", Name: "app", SandboxID: "s1", Running: true},
				{ID: "c3", Name: "sidecar", SandboxID: "s1", Running: true}, {ID: "c4", Name: "app", SandboxID: "s2", Running: true},
			},
		},
		Layers: []node.Layer{
			{ID: "c0", Folder: "/u/c0"}, {ID: "c1", Folder: "/u/c1"}, {ID: "c2", Folder: "/u/c2"},
			{ID: "c3", Folder: "/u/c3"}, {ID: "c4", Folder: "/u/c4"}, {ID: "s1", Sandbox: true, Folder: "/u/s1"}, {ID: "c5"},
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
			Logs: []owners.LogFolder{{UID: "u1", Path: "/logs/u1", Containers: []string{"app", "sidecar"}}, {UID: "gone", Path: "/logs/gone"}},
		},
	}
}

func TestPlacesOfAPod(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		r    Request
		uid  string
		want []Place
	}{
		{"pod in a namespace", Request{Pod: "web", Namespace: "default"}, "u1", []Place{
			{What: "writable layer", Container: "app", Path: "/u/c1"}, {What: "writable layer", Container: "app", Path: "/u/c2"},
			{What: "writable layer", Container: "sidecar", Path: "/u/c3"}, {What: "sandbox's writable layer", Path: "/u/s1"},
			{What: "logs", Container: "app", Path: "/logs/u1/app"}, {What: "logs", Container: "sidecar", Path: "/logs/u1/sidecar"},
			{What: "other logs", Path: "/logs/u1", Without: []string{"/logs/u1/app", "/logs/u1/sidecar"}},
			{What: "volume cache", Path: "/pods/u1/volumes/cache"}, {What: "local volume data", Path: "/mnt/data"},
			{What: "pod's other files", Path: "/pods/u1", Without: []string{"/pods/u1/volumes/cache"}},
		}},
		{"container", Request{Pod: "web", Namespace: "default", Container: "sidecar"}, "u1", []Place{
			{What: "writable layer", Container: "sidecar", Path: "/u/c3"}, {What: "logs", Container: "sidecar", Path: "/logs/u1/sidecar"},
		}},
		{"by UID", Request{Pod: "u2"}, "u2", []Place{
			{What: "writable layer", Container: "app", Path: "/u/c4"}, {What: "pod's other files", Path: "/pods/u2"},
		}},
		{"only folders are left", Request{Pod: "gone"}, "gone", []Place{{What: "other logs", Path: "/logs/gone"}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := twoPods()
			who, err := podNamed(s, tc.r)
			if err != nil || who.uid != tc.uid {
				t.Fatalf("got %q, %v, want %q", who.uid, err, tc.uid)
			}
			if diff := cmp.Diff(tc.want, placesOf(s, who, tc.r.Container)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestPodsThatCantBeTold(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		s    *node.State
		r    Request
		want string
	}{
		{"in two namespaces", twoPods(), Request{Pod: "web"}, "default, other: choose one with --namespace"},
		{"no such pod", twoPods(), Request{Pod: "db", Namespace: "default"}, `"db": there is none of that name or UID in namespace default`},
		{"no such container", twoPods(), Request{Pod: "u1", Container: "db"}, "but: app, sidecar"},
		{"container of one that is gone", twoPods(), Request{Pod: "gone", Container: "app"}, "only folders are left"},
		{"not surveyed yet", &node.State{}, Request{Pod: "web"}, "ask again"},
		{"too much", twoPods(), Request{Pod: "web", Most: 1000}, "1000 is not above 0"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			l := &Finder{state: func() *node.State { return tc.s }}
			if _, err := l.Find(t.Context(), tc.r); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q in it", err, tc.want)
			}
		})
	}
}

// The first search is interrupted once it has shown progress. The second one has the time.
func TestInterruptedOverTheSocket(t *testing.T) {
	t.Parallel()
	const files = 600
	s, socket := twoPods(), filepath.Join(t.TempDir(), "control.sock")
	s.Layers = []node.Layer{{ID: "c4", Folder: t.TempDir()}}
	listener, err := net.Listen("unix", socket)
	for i := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(s.Layers[0].Folder, strconv.Itoa(i)), nil, 0o600))
	}
	if err != nil {
		t.Fatal(err)
	}
	f := NewFinder(func() *node.State { return s }, func(string) []int { return nil }, nil)
	server := api.Server(api.Routes{"POST " + api.DuPath: api.With(f.Find), "POST " + api.DuProgressPath: api.With(f.Progress)})
	go api.Serve(server, listener) //nolint:errcheck // the questions fail then
	defer server.Close()           //nolint:errcheck // it is over
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var counted walk.Progress
	go func() {
		for counted.Inodes.Load() == 0 && ctx.Err() == nil {
			<-time.After(time.Millisecond)
		}
		interrupt()
	}()
	r, err := Fetch(ctx, api.Socket(socket), Request{Pod: "u2", Container: "app", EntriesPerSecond: 40, Counted: &counted})
	if err != nil || !r.Partial || len(r.Places) != 1 || r.Places[0].Inodes == 0 || r.Places[0].Inodes > files {
		t.Errorf("want a part of the files, got %+v, %v", r, err)
	}
	if r, err = Fetch(t.Context(), api.Socket(socket), Request{Pod: "u2", Container: "app"}); err != nil || r.Partial {
		t.Errorf("want all files, got %+v, %v", r, err)
	}
}

// Over the control socket, with this process's own deleted file.
func TestLargestOverTheSocket(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "big"), make([]byte, 2<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	deleted, err := os.Create(filepath.Join(t.TempDir(), "deleted"))
	if err != nil {
		t.Fatal(err)
	}
	defer deleted.Close() //nolint:errcheck // it is deleted
	if _, err := deleted.Write(make([]byte, 3<<20)); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(deleted.Name()); err != nil {
		t.Fatal(err)
	}
	s := twoPods()
	s.Layers = []node.Layer{{ID: "c4", Folder: dir}}
	l := &Finder{
		state: func() *node.State { return s }, where: func(string) (fsstats.Filesystem, error) { return fsstats.Filesystem{}, os.ErrNotExist },
		processes: func(id string) []int {
			if id != "c4" {
				t.Errorf("processes of %s are asked for", id)
			}
			return []int{os.Getpid()}
		},
	}
	socket := filepath.Join(t.TempDir(), "control.sock")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server, served := api.Server(map[string]api.Func{"POST " + api.DuPath: api.With(l.Find)}), make(chan error, 1)
	go func() { served <- api.Serve(server, listener) }()
	defer func() {
		if err := errors.Join(server.Close(), <-served); err != nil {
			t.Error(err)
		}
	}()
	report, err := Fetch(t.Context(), api.Socket(socket), Request{Pod: "u2", Container: "app"})
	if err != nil {
		t.Fatal(err)
	}
	if len(report.Places) != 1 || len(report.Places[0].Files) != 1 || report.Places[0].Files[0].Path != "/big" {
		t.Errorf("places: %+v", report.Places)
	}
	found := false
	for _, f := range report.Open {
		found = found || f.Name == deleted.Name() && f.PID == os.Getpid() && f.Container == "app" && f.Bytes >= 3<<20
	}
	if !found {
		t.Errorf("the deleted file is not there: %+v", report.Open)
	}
}
