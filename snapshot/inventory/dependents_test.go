package inventory

import (
	"fmt"
	"strings"
	"testing"
)

func TestDependentsOf(t *testing.T) {
	t.Parallel()
	const layer, top = "sha256:base+a", "sha256:base+a+b"
	on := func(key string, kind Kind, owners ...Container) func(*Namespace) {
		return func(ns *Namespace) {
			ns.Snapshots = append(ns.Snapshots, Snapshot{Snapshotter: "split", Key: key, Parent: top, Kind: kind})
			ns.Containers = append(ns.Containers, owners...)
		}
	}
	for _, tc := range []struct {
		name   string
		change func(*Namespace)
		want   string
	}{
		{"an image", func(*Namespace) {}, "1 images, [" + top + " " + layer + "]"},
		{"an interrupted pull", func(ns *Namespace) { ns.Images = nil }, "0 images, [" + top + " " + layer + "]"},
		{"a pod's container", on("c", Active, Container{Snapshotter: "split", SnapshotKey: "c", Labels: map[string]string{LabelKind: "container"}}), "1 images, [c " + top},
		{"an image volume", on("/run/image-volumes/p/i", Active), "1 images, [/run/"},
		{"another container", on("c", Active, Container{Snapshotter: "split", SnapshotKey: "c"}), "belongs to no pod"},
		{"a snapshot made by hand", on("work", Active), "belongs to no pod"},
		{"a step of a build", on("step", Committed), "belongs to no pod"},
		{"pinned", func(ns *Namespace) { ns.Images[0].Labels = map[string]string{LabelPinned: PinnedValue} }, "is pinned"},
		{"tagged by hand", func(ns *Namespace) { ns.Images[0].Name = "other.example/a:1" }, "can't be pulled again"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := newShelf()
			s.pulled(s.cri(), "a", []string{"sha256:base", "a", "b"})
			s.pulled(s.cri(), "sibling", []string{"sha256:base", "c"})
			s.pulled(&s.c.Namespaces[1], "a", []string{"sha256:base", "a", "b"})
			tc.change(s.cri())
			d, err := Build(s.c, nil).DependentsOf("k8s.io", "split", layer)
			if got := fmt.Sprintf("%d images, %v, %v", len(d.Images), d.Snapshots, err); !strings.Contains(got, tc.want) {
				t.Errorf("got %s, want %s", got, tc.want)
			}
		})
	}
}
