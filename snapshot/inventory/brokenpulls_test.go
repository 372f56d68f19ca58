package inventory

import (
	"slices"
	"testing"
	"time"
)

func TestBrokenPulls(t *testing.T) {
	t.Parallel()
	began, before := now.Add(-20*time.Minute), now.Add(-time.Hour)
	download := Download{"k8s.io", "layer-next"}
	lease := func(id string, at time.Time, held ...Resource) Lease {
		return Lease{ID: id, CreatedAt: at, Labels: map[string]string{labelExpire: at.Add(24 * time.Hour).Format(time.RFC3339)}, Resources: held}
	}
	const all = 1000 + 10 + 5 // a layer, its blob and a download; the base is an image's
	for _, tc := range []struct {
		name   string
		change func(*Namespace, *Process)
		want   []int64
	}{
		{"containerd was killed", func(*Namespace, *Process) {}, []int64{all}},
		{"while it was only unpacking", func(ns *Namespace, _ *Process) { ns.Ingests = nil }, []int64{all - 5}},
		{"twice", func(ns *Namespace, _ *Process) {
			ns.Leases = append(ns.Leases, lease("2-abcd", began, ns.Leases[0].Resources...))
		}, []int64{all, 0}},
		{"the next attempt has resumed its download", func(ns *Namespace, p *Process) {
			ns.Leases, p.Closed = append(ns.Leases, lease("2-abcd", now, Resource{"ingests", download.Ref})), nil
		}, []int64{all - 5}},
		{"its client was killed", func(_ *Namespace, p *Process) { p.StartedAt = before }, []int64{all}},

		{"its client may try again", func(_ *Namespace, p *Process) { p.StartedAt, p.Closed[download] = before, now.Add(-time.Second) }, nil},
		{"stalled", func(_ *Namespace, p *Process) { p.StartedAt, p.Closed = before, nil }, nil},
		{"unpacking slowly", func(ns *Namespace, p *Process) { p.StartedAt, ns.Ingests = before, nil }, nil},
		{"downloading on after a restart", func(_ *Namespace, p *Process) { p.Closed = nil }, nil},
		{"unpacking on after a restart", func(ns *Namespace, _ *Process) { ns.Ingests, ns.Snapshots[1].CreatedAt = nil, now }, nil},
		{"containerd's process is unknown", func(_ *Namespace, p *Process) { *p = Process{} }, nil},
		{"Docker's", func(ns *Namespace, _ *Process) { ns.Name, ns.Ingests = "docker", nil }, nil},
		{"BuildKit's", func(ns *Namespace, _ *Process) { ns.Leases[0].Labels["buildkit/lease.temporary"] = "x" }, nil},
		{"a lease with a name", func(ns *Namespace, _ *Process) { ns.Leases[0].ID = "k3s" }, nil},
		{"a lease without an end", func(ns *Namespace, _ *Process) { ns.Leases[0].Labels = nil }, nil},
		{"another lifetime", func(ns *Namespace, _ *Process) { ns.Leases[0].CreatedAt = before }, nil},
		{"a snapshot to work in", func(ns *Namespace, _ *Process) { ns.Snapshots[1].Kind = Active }, nil},
		{"nothing from a registry", func(ns *Namespace, _ *Process) { ns.Leases[0].Resources = ns.Leases[0].Resources[:1] }, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := newShelf()
			ns := s.cri()
			s.pulled(ns, "app", []string{"base"})
			ns.Snapshots = append(ns.Snapshots, Snapshot{Snapshotter: "split", Key: "top", Parent: "base", CreatedAt: began})
			ns.Blobs = append(ns.Blobs, Blob{Digest: "top", Labels: map[string]string{LabelSource + "registry.example": "big"}, CreatedAt: began})
			ns.Ingests = []Ingest{{Ref: download.Ref, OffsetBytes: 5, UpdatedAt: began}}
			ns.Leases = []Lease{lease("1-a_-D", began, Resource{"snapshots/split", "top"}, Resource{"content", "top"}, Resource{"ingests", download.Ref})}
			containerd := Process{StartedAt: now.Add(-time.Second), Closed: map[Download]time.Time{download: began}}
			tc.change(ns, &containerd)
			var got []int64
			for _, o := range Build(s.c, s).Orphans(Surroundings{CRINamespace: "k8s.io", Containerd: containerd}) {
				if o.Kind == OrphanPull {
					got = append(got, o.Takes.Bytes())
				}
			}
			if !slices.Equal(got, tc.want) {
				t.Errorf("broken pulls of %v bytes, want %v", got, tc.want)
			}
		})
	}
}
