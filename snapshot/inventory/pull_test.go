package inventory

import (
	"testing"
	"time"
)

func TestMissingOfPulls(t *testing.T) {
	t.Parallel()
	now := time.Now()
	c := &Contents{Namespaces: []Namespace{
		{Name: "k8s.io", Snapshots: []Snapshot{{Snapshotter: "overlayfs", Key: "base"}, {Snapshotter: "overlayfs", Key: "later", CreatedAt: now}},
			Blobs:   []Blob{{Digest: "sha256:later", SizeBytes: 100, CreatedAt: now}},
			Ingests: []Ingest{{Ref: "layer-sha256:begun", OffsetBytes: 30}, {Ref: "layer-sha256:new", OffsetBytes: 30, StartedAt: now}}},
		{Name: "other", Blobs: []Blob{{Digest: "sha256:shared", SizeBytes: 100}}, Snapshots: []Snapshot{{Snapshotter: "overlayfs", Key: "shared"}}},
	}}
	p, err := Build(c, nil).Pulls("k8s.io", "overlayfs", now)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string][2]int64{"base": {0, 0}, "begun": {70, 250}, "shared": {0, 250}, "new": {100, 250}, "later": {100, 250}} {
		l := PullLayer{Descriptor{"sha256:" + name, 100}, name}
		if got := p.Missing([]PullLayer{l, l}); [2]int64{got.DownloadBytes, got.UnpackBytes} != want {
			t.Errorf("%s: %+v, want %d", name, got, want)
		}
	}
	if got := p.Least().Missing([]PullLayer{{Descriptor{"sha256:new", 100}, "new"}}); got != (PullSize{DownloadBytes: 100, UnpackBytes: 90}) {
		t.Errorf("at least %+v", got)
	}
	c.Namespaces[0].Snapshots[0].Snapshotter = "lazy"
	for _, unknown := range []*Contents{c, {Unread: []string{"blobs"}}} {
		if _, err := Build(unknown, nil).Pulls("k8s.io", "overlayfs", now); err == nil {
			t.Errorf("an estimate for %+v", unknown)
		}
	}
}
