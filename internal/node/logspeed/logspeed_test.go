package logspeed

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/internal/node"
)

func TestSpeeds(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	dir := filepath.Join(root, "n_p_u", "c")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/9.log", nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	w := node.Workloads{
		Sandboxes:  []node.Sandbox{{ID: "s", Namespace: "n", Name: "p", UID: "u"}},
		Containers: []node.Container{{ID: "old", Name: "c", SandboxID: "s"}, {ID: "new", Name: "c", SandboxID: "s", Running: true}},
	}
	var m Meter
	now := time.Now()
	for _, step := range []struct {
		name              string
		after             time.Duration
		size, grown, want int64
	}{
		{"first sight", 0, 5000, 0, 0},
		{"grows", period, 5200, 200, 100},
		{"rotated", period, 600, 600, 300},
		{"quiet", window, 600, 0, 300},
		{"quiet for long", window, 600, 0, 0},
	} {
		var err error
		if step.name == "rotated" {
			err = os.Rename(dir+"/10.log", dir+"/10.log.1")
		}
		if err := errors.Join(err, os.WriteFile(dir+"/10.log", make([]byte, step.size), 0o600)); err != nil {
			t.Fatal(err)
		}
		now = now.Add(step.after)
		grown := map[string]int64{}
		m.sample(root, w, now, func(pod, container string, bytes int64) { grown[pod+"/"+container] += bytes })
		if grown["u/c"] != step.grown {
			t.Errorf("%s: the reported growth is %v, want %d for u/c", step.name, grown, step.grown)
		}
		if got := m.Speeds(); !slices.Equal(got, []Speed{{"n/p/c", step.want}}[:min(1, step.want)]) {
			t.Errorf("%s: %v, want %d", step.name, got, step.want)
		}
	}
}

func TestBound(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, size string
		containers int
		file       uint64
		setting    string
		warns      bool
	}{
		{"within the limit", "89M", 1, 105e6, "containerLogMaxSize", false},
		{"fast", "1M", 1, 12.6e6, "containerLogMonitorInterval", true},
		{"many", "1M", 41, 33.6e6, "containerLogMaxWorkers", true},
		{"no rotation", "-1", 1, 0, "containerLogMaxSize", true},
	} {
		var s kubelet.Settings
		s.ContainerLogMaxSize.Value, s.ContainerLogMaxFiles.Value, s.ContainerLogMonitorInterval.Value = tc.size, 5, 10*time.Second
		b := BoundOf(slices.Repeat([]Speed{{"c", 1e6}}, tc.containers), &s)
		if b.FileBytes != tc.file || b.AllBytes != 5*tc.file || b.Setting != tc.setting || (b.Remedy != "") != tc.warns {
			t.Errorf("%s: %+v", tc.name, b)
		}
	}
}
