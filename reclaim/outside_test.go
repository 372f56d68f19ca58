package reclaim_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// GAP-50: for a disk that is not imagefs, images go by what they free there.
func TestGAP50_ImagesOutsideOfImageFS(t *testing.T) {
	t.Parallel()
	type figures = map[string]*inventory.Figure
	here := func(bytes, inodes int64) *inventory.Figure {
		return &inventory.Figure{Filesystem: fsstats.Device{}.String(), Bytes: bytes, Inodes: inodes}
	}
	for _, tc := range []struct {
		name string
		// The images small, medium and large have a layer of that name, of 1, 2 and 3 GiB. They were first seen in this order.
		figures        figures
		imagefs        bool
		inodes         bool
		need           int64
		keep, imported string
		// shares has the layer of large, too. It runs if its name says so.
		shares string
		want   string
	}{
		{name: "most first", want: "large medium small"},
		{name: "on imagefs the oldest first", imagefs: true, want: "small medium large"},
		{name: "no more than needed", need: 3 * gib, want: "large"},
		{name: "one byte more", need: 3*gib + 1, want: "large medium"},
		{name: "its bytes are on another disk", figures: figures{"large": {Filesystem: "8:16", Bytes: 3 * gib}}, want: "medium small"},
		{name: "its bytes are not known", figures: figures{"large": nil}, want: "medium small"},
		{name: "as little as a manifest", figures: figures{"large": here(124<<10, 1)}, want: "medium small"},
		{name: "more than a manifest", figures: figures{"large": here(128<<10, 1)}, want: "medium small large"},
		{name: "a running image shares its bytes", shares: "running", want: "medium small"},
		{name: "an unused image shares its bytes", shares: "unused", want: "medium small large unused"},
		{name: "images.keep", keep: "large", want: "medium small large"},
		{name: "it can't be pulled again", keep: "medium", imported: "large", want: "small medium large"},
		{name: "inodes", inodes: true, figures: figures{"small": here(gib, 900), "medium": here(2*gib, 32), "large": here(3*gib, 1)}, want: "small medium"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, n := reclaimer(t)
				n.imagesApart, n.figures, n.lineBytes, n.imported = !tc.imagefs, tc.figures, 1<<60, map[string]bool{}
				r.Images.Keep = garbage.Keep{tc.keep}
				target, names := everything(engine.RemainingImages), map[string]string{}
				if tc.need > 0 {
					target.NeedBytes = tc.need
				}
				if tc.inodes {
					target.Signal = engine.NodeFSInodesFree
				}
				var step record.Step
				pull := func(name string, l garbage.Layer) {
					id := n.runtime.Pull(name+":1", l)
					if names[id], n.imported[id] = name, name == tc.imported; name == "running" {
						n.runtime.RunContainer("u1", "app", id)
					}
					time.Sleep(time.Minute) //nolint:forbidigo // in synctest
					var err error
					if step, err = r.Plan(t.Context(), target); err != nil {
						t.Fatal(err)
					}
				}
				for i, name := range []string{"small", "medium", "large"} {
					pull(name, layer(name, int64(i+1)*gib))
				}
				if tc.shares != "" {
					pull(tc.shares, layer("large", 3*gib))
				}
				var got []string
				for _, item := range step.Items {
					got = append(got, names[item.ID])
				}
				if diff := cmp.Diff(tc.want, strings.Join(got, " ")); diff != "" {
					t.Errorf("(-want +got):\n%s", diff)
				}
				text, err := record.Append(nil, record.Record{Collection: &record.Collection{}, Steps: []record.Step{step}})
				read, errRead := record.NewReader(strings.NewReader(string(text))).Next()
				differences, errReplay := record.Replay(read)
				if err := errors.Join(err, errRead, errReplay); err != nil || len(differences) > 0 {
					t.Errorf("its record is replayed with %v, %v", differences, err)
				}
			})
		})
	}
}

// REC-3: the kubelet deletes images only for imagefs. Elsewhere neither an eviction nor a pull may count on it.
func TestGAP50_TheKubeletFreesNothingOutsideOfImageFS(t *testing.T) {
	t.Parallel()
	for apart, want := range map[bool]int64{false: gib, true: 0} {
		r, n := reclaimer(t)
		r.Images.Lock, n.imagesApart = imagelock.New(), apart
		n.pulledAt, n.settings.Started = time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour)
		n.runtime.Pull("app:1", layer("app", gib))
		step, err := r.Plan(t.Context(), everything(engine.UnusedImages))
		if left, _ := errors.AsType[control.LeftToKubeletError](err); len(step.Items) > 0 || left.Frees != want || left.Sure != want {
			t.Errorf("images apart: %t: %d items; the kubelet frees %d bytes, %d for sure; want %d", apart, len(step.Items), left.Frees, left.Sure, want)
		}
	}
}
