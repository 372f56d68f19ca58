package largest

import (
	"context"
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
)

// OnPage is how many folders, files or images of a holder the page gets.
const OnPage = 100

// Folders searches a part of a holder, with the limits of `cleave du`.
func (c *Finder) Folders(ctx context.Context, r view.FoldersRequest) (any, error) {
	var places []du.Place
	state := c.node.State()
	for _, h := range state.Holders() {
		if h.Device != r.Device || h.Label() != r.Holder {
			continue
		}
		if h.Name == node.HolderNone {
			places = Unowned(state, h.Device)
		} else if i := slices.IndexFunc(h.Parts, func(p node.HeldPart) bool { return view.PartName(p) == r.Part }); i >= 0 {
			places = append(places, placesOf(h, h.Parts[i])...)
		}
	}
	if len(places) == 0 {
		return nil, fmt.Errorf("search %q of %q on device %q: cleave knows no folder of it; `cleave top` lists who uses the disk now", r.Part, r.Holder, r.Device)
	}
	search := du.Request{Most: OnPage, EntriesPerSecond: du.DefaultEntriesPerSecond, Limit: du.DefaultLimit, ByInodes: r.ByInodes}
	report, err := c.forPage.Search(ctx, search, du.Report{}, places, nil)
	for i, p := range report.Places {
		report.Places[i].Path = onHost(state.Host, p.Path)
	}
	return report, err
}
