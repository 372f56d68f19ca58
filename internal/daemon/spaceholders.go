package daemon

import (
	"context"
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
)

// listedMost is how many folders, files or images of a holder the page gets.
const listedMost = 100

// holders lists all holders, with the largest images.
func (in *inspector) holders(ctx context.Context) (any, error) {
	in.node.WantPods(ctx, 0) // the page also shows the eviction order
	all := in.node.State().Holders()
	for i, h := range all {
		if h.Name == node.HolderImages && h.UID == "" {
			all[i].Largest = in.largestImages(in.images.images(), h.Device, listedMost)
		}
	}
	return all, nil
}

// folders searches a part of a holder, with the limits of `cleave du`.
func (in *inspector) folders(ctx context.Context, r view.FoldersRequest) (any, error) {
	var places []du.Place
	state := in.node.State()
	for _, h := range state.Holders() {
		if h.Device != r.Device || view.HolderName(h) != r.Holder {
			continue
		}
		if h.Name == node.HolderNone {
			places = unowned(state, h.Device)
		} else if i := slices.IndexFunc(h.Parts, func(p node.HeldPart) bool { return view.PartName(p) == r.Part }); i >= 0 {
			places = append(places, placesOf(h, h.Parts[i])...)
		}
	}
	if len(places) == 0 {
		return nil, fmt.Errorf("search %q of %q on device %q: cleave knows no folder of it; `cleave top` lists who uses the disk now", r.Part, r.Holder, r.Device)
	}
	search := du.Request{Most: listedMost, EntriesPerSecond: du.DefaultEntriesPerSecond, Limit: du.DefaultLimit, ByInodes: r.ByInodes}
	report, err := in.searches.largest.forPage.Search(ctx, search, du.Report{}, places, nil)
	for i, p := range report.Places {
		report.Places[i].Path = onHost(state.Host, p.Path)
	}
	return report, err
}
