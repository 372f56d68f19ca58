package view

import "github.com/cleave-cri/cleave/internal/lib/termtext"

// NoProxy is about a cleave that runs as an ordinary pod, and sees none of the kubelet's calls.
type NoProxy struct {
	// NRI says whether pods can be held back; nil if none would be.
	NRI *bool `json:"nri,omitempty"`
}

func (n *NoProxy) write(out *termtext.Writer) {
	if n != nil {
		out.Printf("\ncleave runs without the proxy, which adds the split, corrected figures, guarded pulls and the kubelet's wait.\n")
	}
}

func (n *NoProxy) faults() []string {
	if n == nil || n.NRI == nil || *n.NRI {
		return nil
	}
	return []string{"NRI is off in the runtime or does not answer, so the replacement of an evicted pod is not held back"}
}
