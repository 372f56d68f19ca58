package view

import (
	"github.com/cleave-cri/cleave/internal/evict/admission"
)

// restartWarning goes with the troubles whose remedy is a restart of the kubelet, while a threshold of a disk is met.
func (s Status) restartWarning() []string {
	advised := s.InPlaceOf != nil && len(s.InPlaceOf.Past) > 0 || s.CRIO != nil && len(s.CRIO.Problems) > 0 || s.Logs != nil && s.Logs.Remedy != ""
	if !advised || !s.Assessment.Evicting() {
		return nil
	}
	return []string{"Make room with `cleave prune` before you restart the kubelet: " + admission.Risk}
}
