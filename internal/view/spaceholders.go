package view

import (
	"github.com/cleave-cri/cleave/internal/node"
)

// SearchRequest has the folders searched that the verdict names. On a disk that is not short nothing else does, since
// probes ask for the status all day.
type SearchRequest struct {
	// Wait delays the answer by a few seconds at most, until the search has ended.
	Wait bool `json:"wait,omitempty"`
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
