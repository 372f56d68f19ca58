package node

import (
	"context"
	"net/http"
	"time"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/api"
)

// Usage lists the disk usage of each owner. `cleave status` shows the sums of these figures.
type Usage struct {
	At     time.Time    `json:"at"`
	Owners []OwnerUsage `json:"owners"`
	// Entries counts the inodes that were examined since the start, by reason.
	Entries index.Entries `json:"entries"`
}

// OwnerUsage is an owner of bytes, such as a container.
type OwnerUsage struct {
	Kind string `json:"kind"`
	// ID identifies the owner among those of its kind: a container's
	// ID, a pod's UID, a path.
	ID    string      `json:"id,omitempty"`
	Parts []PartUsage `json:"parts"`
}

// PartUsage is an owner's usage on one filesystem.
type PartUsage struct {
	Name string `json:"name"`
	Path string `json:"path,omitempty"`
	// Device is its filesystem, empty while unknown.
	Device string `json:"device,omitempty"`
	// Figure is nil while unknown, which is not zero.
	Figure *index.Figure `json:"figure,omitempty"`
	// HoldsUntil is the last moment up to which the figure is known to be unchanged.
	HoldsUntil time.Time `json:"holdsUntil,omitzero"`
	// MeasuringSince is when the measurement in progress began.
	MeasuringSince time.Time `json:"measuringSince,omitzero"`
	Gone           bool      `json:"gone,omitempty"`
	Problem        string    `json:"problem,omitempty"`
}

// FetchUsage asks the running cleave for the usage of all owners. It
// returns [api.ErrNoCleave] if none answers on the socket.
func FetchUsage(ctx context.Context, socket string) (usage Usage, err error) {
	err = api.Ask(ctx, socket, http.MethodGet, api.UsagePath, &usage)
	return usage, api.Asked("ask who holds what", socket, err)
}

// Usage lists the ledger.
func (s *State) Usage() Usage {
	u := Usage{At: s.IndexedAt, Entries: s.Entries, Owners: []OwnerUsage{}}
	for i, e := range s.Ledger {
		if i == 0 || e.Key.Kind != s.Ledger[i-1].Key.Kind || e.Key.ID != s.Ledger[i-1].Key.ID {
			u.Owners = append(u.Owners, OwnerUsage{Kind: string(e.Key.Kind), ID: e.Key.ID})
		}
		p, owner := e.Part, &u.Owners[len(u.Owners)-1]
		part := PartUsage{Name: p.Name, Path: p.Path, Figure: p.Figure, HoldsUntil: p.Unmoved, MeasuringSince: p.Measuring, Gone: p.Gone, Problem: p.Problem}
		if e.Located {
			part.Device = e.Device.String()
		}
		owner.Parts = append(owner.Parts, part)
	}
	return u
}
