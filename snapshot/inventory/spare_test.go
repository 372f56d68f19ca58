package inventory

import (
	"slices"
	"testing"
)

func TestSpareBlobsAndDownloadsOfALease(t *testing.T) {
	t.Parallel()
	s := newShelf()
	s.pulled(s.cri(), "a", []string{"shared", "own"})
	holds := func(name string) []Resource {
		return []Resource{{Type: "content", ID: "layer-" + name}, {Type: "ingests", ID: name}}
	}
	ns := s.cri()
	ns.Images, ns.Blobs, ns.Ingests = nil, ns.Blobs[:2], []Ingest{{Ref: "shared"}, {Ref: "own"}, {Ref: "unleased"}}
	ns.Leases = []Lease{{ID: "broken", Resources: append(holds("shared"), holds("own")...)}, {ID: "running", Resources: holds("shared")}}
	p, broken := Build(s.c, s), Ref{Namespace: ns.Name, Lease: "broken"}
	if blobs, downloads := p.SpareBlobs(broken), p.Downloads(broken); len(blobs) != 1 || blobs[0].Digest != "layer-own" || len(downloads) != 1 || downloads[0].Ref != "own" {
		t.Errorf("got %v and %v, want only its own", blobs, downloads)
	}
}

func TestSpareBlobs(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		change func(shelf)
		want   []string
	}{
		{"its own layer", func(shelf) {}, []string{"layer-own"}},
		{"deleted", func(s shelf) { s.cri().Images = s.cri().Images[1:] }, []string{"layer-own", "manifest-a", "config-a"}},
		{"not unpacked", func(s shelf) { s.cri().Snapshots = s.cri().Snapshots[:1] }, nil},
		{"pinned", func(s shelf) { s.cri().Images[0].Labels = map[string]string{LabelPinned: PinnedValue} }, nil},
		{"tagged by hand", func(s shelf) { s.cri().Images[0].Name = "other.example/mine:1" }, nil},
		{"in use", func(s shelf) { s.cri().Containers = []Container{{ID: "c", Image: s.cri().Images[0].Name}} }, nil},
		{"in another namespace", func(s shelf) { s.pulled(&s.c.Namespaces[1], "c", []string{"own"}) }, nil},
		{"leased", func(s shelf) {
			s.cri().Leases = []Lease{{ID: "pull", Resources: []Resource{{Type: "content", ID: "layer-own"}}}}
		}, nil},
		{"partly unread", func(s shelf) { s.c.Unread = []string{"leases"} }, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := newShelf()
			image := s.pulled(s.cri(), "a", []string{"base", "own"})
			s.pulled(s.cri(), "b", []string{"base"})
			tc.change(s)
			var got []string
			for _, b := range Build(s.c, s).SpareBlobs(Ref{Namespace: image.Namespace, Image: image.ID}) {
				got = append(got, b.Digest)
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
