package ask

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
)

// FetchHolders asks for all holders.
func FetchHolders(ctx context.Context, peer api.Peer) (holders []node.Holder, err error) {
	err = peer.Ask(ctx, "ask who uses the disks", http.MethodGet, api.HoldersPath, nil, &holders)
	return holders, err
}

// FetchFolders has a holder searched.
func FetchFolders(ctx context.Context, peer api.Peer, r view.FoldersRequest) (report du.Report, err error) {
	err = peer.Ask(ctx, "ask for the largest folders", http.MethodPost, api.FoldersPath, r, &report)
	return report, err
}

// FetchRequests asks the running cleave for workloads' requests. It returns [api.ErrNoCleave] if none
// answers on the socket.
func FetchRequests(ctx context.Context, socket string) (r view.Requests, err error) {
	err = api.Ask(ctx, socket, http.MethodGet, api.RequestsPath, &r)
	return r, api.Asked("ask what workloads request and use", socket, err)
}

// FetchPlan asks what would be reclaimed.
func FetchPlan(ctx context.Context, peer api.Peer) (all view.Plan, err error) {
	err = peer.Ask(ctx, "ask what would be reclaimed", http.MethodGet, api.PlanPath, nil, &all)
	if errors.Is(err, context.DeadlineExceeded) {
		return all, errors.New("cleave asks the runtime for the plan, and had no answer in time: `cleave doctor` checks both")
	}
	return all, err
}

// Collect has the running cleave collect garbage, or report what it would delete. It returns
// [api.ErrNoCleave] if none answers on the socket.
func Collect(ctx context.Context, socket string, r plan.CollectRequest) (done view.Collected, err error) {
	err = api.Send(ctx, socket, http.MethodPost, api.CollectPath, r, &done)
	if err != nil && ctx.Err() == nil && !errors.Is(err, fs.ErrPermission) {
		return done, fmt.Errorf("%w. `cleave prune` frees space without a running cleave or reclaim", api.Asked("collect garbage", socket, err))
	}
	return done, api.Asked("collect garbage", socket, err)
}
