package node

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/usage"
)

func TestClaimsGroupTheLedger(t *testing.T) {
	t.Parallel()
	var s State
	add := func(kind index.Kind, claim, name string, figure *index.Figure, users ...string) {
		path := string(rune('a' + len(s.Ledger)))
		s.Host.volumes = append(s.Host.volumes, &volume{name: name, claim: claim, path: path, users: users})
		s.Ledger = append(s.Ledger, Entry{Key: index.Key{Kind: kind, ID: path}, Part: &index.PartView{Figure: figure}})
	}
	add(owners.Volume, "shop/recreated", "new", &index.Figure{Bytes: 1}, "u")
	add(owners.Volume, "shop/subpaths", "", &index.Figure{Bytes: 2}, "u")
	add(owners.Volume, "shop/subpaths", "", &index.Figure{Bytes: 4}, "v")
	add(owners.Volume, "shop/unmeasured", "", &index.Figure{Bytes: 8})
	add(owners.Volume, "shop/unmeasured", "", nil)
	add(owners.Volume, "shop/recreated", "retained", &index.Figure{Bytes: 16})
	add(owners.Volume, "", "claim unknown", &index.Figure{Bytes: 32})
	add(owners.WholeVolume, "shop/disk", "lv", &index.Figure{Bytes: 64}, "u")
	if diff := cmp.Diff([]Claim{
		{ClaimID{"shop", "recreated", "new"}, []string{"u"}, &usage.Usage{Bytes: 1}},
		{ClaimID{"shop", "subpaths", ""}, []string{"u", "v"}, &usage.Usage{Bytes: 6}},
		{ClaimID{"shop", "unmeasured", ""}, nil, nil},
		{ClaimID{"shop", "disk", "lv"}, []string{"u"}, &usage.Usage{Bytes: 64}},
	}, s.Claims()); diff != "" {
		t.Error(diff)
	}
}
