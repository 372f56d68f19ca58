package main

import (
	"fmt"
	"strings"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// explainLayers explains why the answers about writable layers differ, and mentions only what was
// really seen.
func (r report) explainLayers() []string {
	return []string{r.explainFirst(), r.explainPlace()}
}

// explainFirst is about CTD-10.
func (r report) explainFirst() string {
	early := names(r.atOnce, func(l layer) bool { return l.direct.blind() })
	if early == "" {
		return "containerd reports 0 bytes at timestamp 0 until it has measured a container (CTD-10). On this run it " +
			"measured just in time."
	}
	text := fmt.Sprintf("At first containerd reports 0 bytes at timestamp 0 for %s, although everything was written: it has not "+
		"measured yet, and reports 0 for \"unknown\".", early)
	if waiting := names(r.atOnce, func(l layer) bool { return !l.through.given }); waiting != "" {
		text += fmt.Sprintf(" cleave reports no figure for %s until it has one.", waiting)
	}
	switch {
	case r.directKnew > 0 && r.throughKnew > 0:
		text += fmt.Sprintf(" cleave had all figures right after %s, containerd those of %s after %s (it measures every 10 s).",
			seconds(r.throughKnew), names(r.layers, anyLayer), seconds(r.directKnew))
	case r.throughKnew > 0:
		text += fmt.Sprintf(" cleave had all figures right after %s, containerd not even then.", seconds(r.throughKnew))
	}
	return text
}

// explainPlace is about CTD-4.
func (r report) explainPlace() string {
	wrong := names(r.layers, func(l layer) bool {
		return l.direct.mountpoint != "" && r.diskOf(l.direct.mountpoint) != r.diskOf(l.upper)
	})
	if wrong == "" {
		return "containerd reported the right disk for every layer. Versions up to 2.4 can't do that."
	}
	return fmt.Sprintf("containerd has only one path per snapshotter, that of the image layers. So it reports the writable layers of %s "+
		"on the wrong disk, %s.", wrong, imagesDisk)
}

// explainFsInfo does the same for ImageFsInfo.
func (r report) explainFsInfo() []string {
	// CTD-1.
	first := "containerd reports no container filesystem at all, so a kubelet can't learn from it that there are two disks."
	if len(r.direct.containers) > 0 {
		first = "containerd reports a container filesystem. Versions up to 2.4 don't."
	}
	return []string{first, r.explainImages(), r.explainThrough()}
}

// explainThrough says what cleave's answer consists of.
func (r report) explainThrough() string {
	images, containers := r.imageLayers.plus(r.content), r.writable()
	parts := fmt.Sprintf("images are the space that deleting all images would free, layers %s + content store %s = %s; containers are "+
		"all writable layers, including those of the pause containers, %s.",
		r.imageLayers.size(), r.content.size(), images.size(), containers.size())
	if !entry(r.through.images, 0).near(images.bytes) || !entry(r.through.containers, 0).near(containers.bytes) {
		return "Through cleave the answer should be this, but is not: " + parts
	}
	if r.through.images[0].mountpoint == r.through.containers[0].mountpoint {
		parts += " Both lists have the same filesystem."
	}
	return "Through cleave, " + parts
}

// explainImages is about CTD-2: it computes the sum and says whether it matches.
func (r report) explainImages() string {
	want := r.imageLayers.plus(r.sandboxes)
	for _, l := range r.layers {
		if !l.direct.blind() {
			want = want.plus(l.du)
		}
	}
	without := ""
	if l := names(r.layers, func(l layer) bool { return l.direct.blind() }); l != "" {
		without = ", except for that of " + l + ", which it has not measured"
	}
	given := entry(r.direct.images, 0)
	if !near(given.bytes, want.bytes) {
		return fmt.Sprintf("containerd's figure for images includes the writable layers, which would be %s. It reports %s, "+
			"so on this run some of its figures are older.", want.size(), given.size())
	}
	return fmt.Sprintf("containerd's figure for images (%s) is the sum of image layers, %s, and writable layers, %s%s, although these "+
		"are on the disk %s. The content store, %s on the disk %s, is missing in it. So when a container writes, images seem to grow, "+
		"on a disk that the container does not use.",
		given.size(), r.imageLayers.size(), termtext.Bytes(want.bytes-r.imageLayers.bytes), without, nodeDisk, r.content.size(), imagesDisk)
}

func anyLayer(layer) bool { return true }

// names lists the containers for which a condition holds, as text.
func names(layers []layer, holds func(layer) bool) string {
	var all []string
	for _, l := range layers {
		if holds(l) {
			all = append(all, l.name)
		}
	}
	if len(all) < 2 {
		return strings.Join(all, "")
	}
	return strings.Join(all[:len(all)-1], ", ") + " and " + all[len(all)-1]
}
