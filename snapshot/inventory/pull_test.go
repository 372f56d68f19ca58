package inventory

import "testing"

func TestMissingOfPulls(t *testing.T) {
	t.Parallel()
	c := &Contents{Namespaces: []Namespace{
		{Name: "k8s.io", Snapshots: []Snapshot{{Snapshotter: "overlayfs", Key: "base"}}, Ingests: []Ingest{{Ref: "layer-sha256:begun", OffsetBytes: 30}}},
		{Name: "other", Blobs: []Blob{{Digest: "sha256:shared", SizeBytes: 100}}, Snapshots: []Snapshot{{Snapshotter: "overlayfs", Key: "shared"}}},
	}}
	p, err := Build(c, nil).Pulls("k8s.io", "overlayfs")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string][2]int64{"base": {0, 0}, "begun": {70, 250}, "shared": {0, 250}, "new": {100, 250}} {
		l := PullLayer{Descriptor{"sha256:" + name, 100}, name}
		if download, unpack := p.Missing([]PullLayer{l, l}); [2]int64{download, unpack} != want {
			t.Errorf("%s: %d and %d, want %d", name, download, unpack, want)
		}
	}
	c.Namespaces[0].Snapshots[0].Snapshotter = "lazy"
	for _, unknown := range []*Contents{c, {Unread: []string{"blobs"}}} {
		if _, err := Build(unknown, nil).Pulls("k8s.io", "overlayfs"); err == nil {
			t.Errorf("an estimate for %+v", unknown)
		}
	}
}
