package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/systemd/install"
)

func layouts() (images, containers, both *disks.Layout) {
	apart, database := disks.Disk{Folder: "/mnt/a", Apart: true}, config.Default().Snapshotter.Database
	return &disks.Layout{Images: apart, Containers: disks.Disk{Folder: defaultContainers}, Database: database},
		&disks.Layout{Images: disks.Disk{Folder: defaultImages}, Containers: apart, Database: database}, &disks.Layout{Images: apart}
}

func TestWant(t *testing.T) {
	t.Parallel()
	images, containers, both := layouts()
	moved := present{installed: true, layout: images, splitDropIn: "/drop-in"}
	cri, crio := Options{Mode: config.ModeCRI}, Options{Mode: config.ModeCRIO, ModeIsGiven: true}
	for name, tc := range map[string]struct {
		o   Options
		a   asked
		has present
		// want is the mode, with " split" and " moves" if so; or part of the error.
		want string
	}{
		"images":                      {o: cri, a: asked{layout: images}, want: "crio split moves"},
		"images beside Falco":         {o: cri, a: asked{layout: images, againstCRIO: "Falco"}, want: "cri split moves"},
		"images in a given mode":      {o: Options{Mode: config.ModeCRI, ModeIsGiven: true}, a: asked{layout: images}, want: "cri split moves"},
		"images on an installed node": {o: cri, a: asked{layout: images}, has: present{installed: true}, want: "cri split moves"},
		"containers":                  {o: cri, a: asked{layout: containers}, want: "cri split moves"},
		"both":                        {o: cri, a: asked{layout: both}, want: "cri moves"},
		"the same again":              {o: crio, a: asked{layout: images}, has: moved, want: "crio split"},
		"no flags on a moved node":    {o: cri, has: moved, want: "cri split"},
		"other disks":                 {o: cri, a: asked{layout: containers}, has: moved, want: "with other disks"},
		"one disk beside the split":   {o: cri, a: asked{layout: both}, has: present{installed: true, splitDropIn: "/drop-in"}, want: "needs two disks"},
		"containers in crio":          {o: crio, a: asked{layout: containers}, want: "mode crio can't work"},
		"crio on a redirected node":   {o: crio, has: present{installed: true, redirect: &install.Redirect{}}, want: "--redirect keeps"},
		"observe with two disks":      {o: Options{Mode: config.ModeObserve, ModeIsGiven: true}, has: moved, want: "nothing would delete unused images"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, err := want(config.Default(), tc.o, tc.a, tc.has)
			got := string(w.cfg.Mode) + map[bool]string{true: " split"}[w.split] + map[bool]string{true: " moves"}[w.moves]
			if err != nil && !strings.Contains(err.Error(), tc.want) || err == nil && got != tc.want {
				t.Errorf("got %q, %v; want %q", got, err, tc.want)
			}
			if w.cfg.Reclaim.Enabled || w.cfg.Reclaim.Evict {
				t.Error("reclaim is switched on")
			}
		})
	}
}

func TestWithLayout(t *testing.T) {
	t.Parallel()
	images, _, both := layouts()
	for name, tc := range map[string]struct {
		layout   *disks.Layout
		file     string
		root     string
		corrects bool
	}{
		"no move":              {file: "mode: crio\nsnapshotter: {imageRoot: /own, containerRoot: /c}", root: "/own"},
		"a file without roots": {layout: images, file: "mode: crio", root: "/mnt/a", corrects: true},
		"other roots":          {layout: images, file: "snapshotter: {imageRoot: /own, containerRoot: /c}", root: "/mnt/a"},
		"no corrections":       {layout: images, file: "mode: crio\ncrio: {correctEvictions: false}", root: "/mnt/a"},
		"one disk":             {layout: both, file: "mode: crio\nsnapshotter: {imageRoot: /own, containerRoot: /c}"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			path := filepath.Join(dir, "config.yaml")
			if err := os.WriteFile(path, []byte("version: 1\nstateDir: "+dir+"\n"+tc.file+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			cfg, err := config.Load(path)
			if err == nil && tc.layout != nil {
				err = disks.Node{StateDir: dir}.Want(t.Context(), *tc.layout)
			}
			if cfg = WithLayout(cfg, path); err != nil || cfg.Snapshotter.ImageRoot != tc.root || cfg.CorrectsEvictions() != tc.corrects {
				t.Errorf("the root is %q, and it corrects evictions: %t (%v)", cfg.Snapshotter.ImageRoot, cfg.CorrectsEvictions(), err)
			}
		})
	}
}
