package view

import (
	"context"
	"net/http"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view/du"
)

// SearchRequest has the folders searched that the verdict names. On a disk that is not short nothing else does, since
// probes ask for the status all day.
type SearchRequest struct {
	// Wait delays the answer by a few seconds at most, until the search has ended.
	Wait bool `json:"wait,omitempty"`
}

// Searched returns the status after a search, if it needs one. An older cleave can't be asked for it.
func (s Status) Searched(ctx context.Context, peer api.Peer, r SearchRequest) Status {
	var after Status
	if len(s.Searching) == 0 && len(s.Described()) == len(s.Short) || peer.Ask(ctx, "ask for a search", http.MethodPost, api.SearchPath, r, &after) != nil {
		return s
	}
	return after
}

// FoldersRequest asks for the largest folders and files of a holder. It has no path: cleave
// searches only where it measures.
type FoldersRequest struct {
	Device string `json:"device"`
	// Holder is as [node.Holder.Label] returns it, Part as [PartName] does; empty if it has no parts.
	Holder   string `json:"holder"`
	Part     string `json:"part,omitempty"`
	ByInodes bool   `json:"byInodes,omitempty"`
}

// PartName names a part of a holder.
func PartName(p node.HeldPart) string {
	switch p.Class {
	case node.ClassContainers:
		return "writable layer"
	case node.ClassVolumes, node.ClassImageVolumes, node.ClassLocal, node.ClassHostPath:
		return place(p)
	case node.ClassLogs:
		return "logs"
	case node.ClassPods:
		return "other files"
	}
	return p.Class
}

// FetchHolders asks for all holders.
func FetchHolders(ctx context.Context, peer api.Peer) (holders []node.Holder, err error) {
	err = peer.Ask(ctx, "ask who uses the disks", http.MethodGet, api.HoldersPath, nil, &holders)
	return holders, err
}

// FetchFolders has a holder searched.
func FetchFolders(ctx context.Context, peer api.Peer, r FoldersRequest) (report du.Report, err error) {
	err = peer.Ask(ctx, "ask for the largest folders", http.MethodPost, api.FoldersPath, r, &report)
	return report, err
}
