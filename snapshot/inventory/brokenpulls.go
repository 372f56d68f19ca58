package inventory

import (
	"regexp"
	"slices"
	"time"
)

// Process is what is known of containerd's process. The zero value proves nothing.
type Process struct {
	// StartedAt is no later than the first call that it has answered.
	StartedAt time.Time
	// Closed has the downloads that it does not have open, each with the time of its last change. A pull keeps a
	// download open until it is complete, however long the registry makes it wait (containerd, core/remotes: Fetch).
	Closed map[Download]time.Time
}

// Download names an [Ingest].
type Download struct{ Namespace, Ref string }

const (
	// pullLeaseLife is the lifetime of the lease that containerd and its client make for one operation (CTD-86).
	pullLeaseLife = 24 * time.Hour
	// retryWait is how long a client is given to open a download again.
	retryWait = 30 * time.Second
	// ctrNamespace is the default of ctr and nerdctl.
	ctrNamespace = "default"
)

// pullLeaseID matches the ID of such a lease (containerd, core/leases: WithRandomID).
var pullLeaseID = regexp.MustCompile(`^[0-9]{1,9}-[\w-]{4}$`)

// pullLease is the lease of a pull or an import, running or not.
type pullLease struct {
	*Lease
	namespace string
	node      int32
	downloads []Download
	// addedAt is when the last of its blobs and snapshots was created, or else the lease.
	addedAt time.Time
}

// pullLeases returns those of the CRI and of ctr. Docker and BuildKit have namespaces of their own, or else
// leases with other labels and lifetimes.
func (s *store) pullLeases(criNamespace string) (out []pullLease) {
	for n := range s.contents.Namespaces {
		ns := &s.contents.Namespaces[n]
		if ns.Name != criNamespace && ns.Name != ctrNamespace {
			continue
		}
		for i := range ns.Leases {
			if l, ok := s.asPull(int32(n), &ns.Leases[i]); ok {
				out = append(out, l)
			}
		}
	}
	return out
}

// asPull accepts a lease that has the form of a pull's, holds something that a pull writes, and no snapshot that
// someone may work in.
func (s *store) asPull(n int32, l *Lease) (out pullLease, ok bool) {
	ends, err := time.Parse(time.RFC3339, l.Labels[labelExpire])
	if err != nil || len(l.Labels) > 1 || !pullLeaseID.MatchString(l.ID) || (ends.Sub(l.CreatedAt)-pullLeaseLife).Abs() > time.Minute || expired(l.Labels, s.contents.At) {
		return out, false
	}
	ns := &s.contents.Namespaces[n]
	out = pullLease{Lease: l, namespace: ns.Name, node: s.byName[name{n, nodeLease, "", l.ID}]}
	added := []time.Time{l.CreatedAt}
	for _, r := range l.Resources {
		t, known := r.target()
		node, there := s.find(n, t)
		if !known || !there {
			continue
		}
		switch i := s.objects[node].index; t.kind {
		case nodeIngest:
			ok, out.downloads = true, append(out.downloads, Download{ns.Name, r.ID})
		case nodeBlob:
			ok, added = ok || ns.Blobs[i].pulled(), append(added, ns.Blobs[i].CreatedAt)
		case nodeSnapshot:
			sn := &ns.Snapshots[i]
			if sn.Kind != Committed && !sn.Unpacking() {
				return out, false
			}
			ok, added = ok || sn.Unpacking(), append(added, sn.CreatedAt)
		default:
		}
	}
	out.addedAt = slices.MaxFunc(added, time.Time.Compare)
	return out, ok
}

// HasPulls says whether a pull of at least that age is running or broken.
func (p *Picture) HasPulls(criNamespace string, age time.Duration) bool {
	return slices.ContainsFunc(p.store.pullLeases(criNamespace), func(l pullLease) bool { return p.At.Sub(l.CreatedAt) >= age })
}

// brokenPulls finds the leases of pulls that can't go on. What several attempts share counts for one of them.
func (p *Picture) brokenPulls(around Surroundings) (out []Orphan) {
	all, death := p.store.pullLeases(around.CRINamespace), p.store.graph.death()
	for _, l := range all {
		if proof := l.broken(around.Containerd, all, p.At); proof != "" {
			out = append(out, Orphan{Kind: OrphanPull, Namespace: l.namespace, ID: l.ID, Since: l.addedAt, Takes: p.store.amount(death.remove([]int32{l.node})),
				Proof: proof + "; its lease keeps its downloads and layers until " + l.Labels[labelExpire]})
		}
	}
	return out
}

// broken returns the proof that a pull has ended; empty if there is none.
func (l pullLease) broken(containerd Process, all []pullLease, now time.Time) (proof string) {
	restarted := l.addedAt.Before(containerd.StartedAt)
	for _, d := range l.downloads {
		resumed := slices.ContainsFunc(all, func(next pullLease) bool {
			return next.CreatedAt.After(containerd.StartedAt) && slices.Contains(next.downloads, d)
		})
		at, closed := containerd.Closed[d]
		givenUp := closed && (at.Before(containerd.StartedAt) || now.Sub(at) >= retryWait)
		if !givenUp && (!restarted || !resumed) {
			return ""
		}
	}
	switch {
	case restarted:
		return "it was interrupted: containerd has restarted since"
	case len(l.downloads) > 0 && now.Sub(l.addedAt) >= retryWait:
		return "it was abandoned: containerd has closed its unfinished downloads"
	}
	return ""
}
