package view

import (
	"strings"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/node"
)

// KubeletStatus is about the node's kubelet.
type KubeletStatus struct {
	// PID is its process; 0 if none was found, and then the thresholds are a kubelet's defaults.
	PID int `json:"pid,omitempty"`
	// Thresholds are those below which it evicts pods.
	Thresholds Thresholds `json:"thresholds,omitempty"`
	// Unreadable says that its own thresholds can't be read, so that these are the defaults.
	Unreadable bool `json:"unreadable,omitempty"`
	// SeesContainerFS says that it tells the disk of writable layers from that of images.
	SeesContainerFS bool `json:"seesContainerFS,omitempty"`
	// ImagesUnwatched says that it takes the disk of the writable layers for that of the images too, which are on another.
	ImagesUnwatched bool `json:"imagesUnwatched,omitempty"`
	// ImageGCHighPercent is how full the disk of images gets before it deletes some.
	ImageGCHighPercent int32 `json:"imageGCHighPercent,omitempty"`
	// Next are the pods that it would evict first from each filesystem; none while the node's pods
	// are not watched.
	Next []NextPods `json:"next,omitempty"`
}

func (k *KubeletStatus) found() bool { return k != nil && k.PID != 0 }

// KubeletOf is the kubelet of a node state.
func KubeletOf(k node.Kubelet) *KubeletStatus {
	s := &KubeletStatus{Thresholds: ThresholdsOf(k.Thresholds...), Unreadable: k.Problem != nil}
	if k.Settings != nil {
		s.PID, s.SeesContainerFS, s.ImageGCHighPercent = k.Settings.PID, k.Settings.SeesContainerFS(), k.Settings.ImageGCHighPercent.Value
	}
	return s
}

// Thresholds are thresholds as text, such as "nodefs.available < 10%".
type Thresholds []string

// ThresholdsOf words thresholds.
func ThresholdsOf(list ...engine.Threshold) (out Thresholds) {
	for _, t := range list {
		out = append(out, t.String())
	}
	return out
}

func (list Thresholds) String() string { return strings.Join(list, ", ") }
