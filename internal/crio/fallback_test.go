package crio

import (
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/proxy/diskstats"
	"github.com/cleave-cri/cleave/usage"
)

// cleave deletes images for the kubelet only where it has kept their disk from it.
func TestWhenImagesAreUnwatched(t *testing.T) {
	t.Parallel()
	refused := proved
	refused.Refused = "it is too old"
	missing, guessed := split, split
	missing.Missing, guessed.Known = true, false
	dedicated := Disks{Known: true, Images: diskA, Containers: diskA, NodeDevice: diskB.Device}
	containersApart := Disks{Known: true, Images: diskB, Containers: diskC, NodeDevice: diskB.Device}
	for _, tc := range []struct {
		name   string
		answer Answer
		now    Disks
		want   bool
	}{
		{"the fallback", decide(refused, split, all), split, true},
		{"the split", decide(proved, split, all), split, false},
		{"one disk", decide(refused, one, all), one, false},
		{"both on the second disk", decide(refused, dedicated, all), dedicated, false},
		{"writable layers on the second disk", decide(refused, containersApart, all), containersApart, false},
		{"the images are back on the kubelet's disk", decide(refused, split, all), one, false},
		{"a folder is missing", decide(refused, split, all), missing, false},
		{"the disks are unknown", decide(refused, split, all), guessed, false},
		{"a release has reported the disk of images", Answer{Kubelet: refused, Unsplit: "too old", Images: diskA, Containers: diskA}, split, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			k := reporterOf(t, filepath.Join(t.TempDir(), "reported.json"), &tc.now, &all, nil)
			if k.ImagesUnwatched() {
				t.Error("before a kubelet has asked")
			}
			if k.reported = &tc.answer; k.ImagesUnwatched() != tc.want {
				t.Errorf("got %t", !tc.want)
			}
		})
	}
}

type fixedNode struct{ state *node.State }

func (n fixedNode) State() *node.State { return n.state }
func (fixedNode) Wanted()              {}

func TestTheFallbackCountsNoImages(t *testing.T) {
	t.Parallel()
	refused := proved
	refused.Refused = "it is too old"
	layers, whole := usage.Usage{Bytes: 2}, usage.Usage{Bytes: 5}
	for _, tc := range []struct {
		name           string
		measured, want *usage.Usage
	}{{"measured", &layers, &layers}, {"not measured yet", nil, &whole}} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			place := func(role fsstats.Role, d Disk, minor uint32) fsstats.Place {
				return fsstats.Place{Role: role, Reported: d.Mountpoint, Filesystem: fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: minor}}}
			}
			state := &node.State{Facts: &diskstats.Facts{
				Images:     diskstats.Store{Mountpoint: diskA.Mountpoint, Device: diskA.Device, Used: &usage.Usage{Bytes: 70}},
				Containers: diskstats.Store{Mountpoint: diskB.Mountpoint, Device: diskB.Device, Used: tc.measured, Whole: whole},
			}}
			state.Layout.Places = []fsstats.Place{place(fsstats.ImageFS, diskA, 1), place(fsstats.ContainerFS, diskB, 2), place(fsstats.NodeFS, diskB, 2)}
			facts := reported{fixedNode{state}, boot(t, t.TempDir(), refused)}.Facts()
			want := diskstats.Store{Mountpoint: diskB.Mountpoint, Device: diskB.Device, Used: tc.want, Whole: whole}
			if diff := cmp.Diff([]diskstats.Store{want, want}, []diskstats.Store{facts.Images, facts.Containers}); diff != "" {
				t.Error(diff)
			}
		})
	}
}
