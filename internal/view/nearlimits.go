package view

import (
	"context"
	"net/http"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
)

// withNearLimits asks for the pods that are near a limit. An older cleave does not know them.
func (s Status) withNearLimits(ctx context.Context, peer api.Peer) Status {
	var near []podusage.NearLimit
	if len(s.Pods) > 0 && peer.Ask(ctx, "ask for the limits of pods", http.MethodGet, api.NearLimitsPath, nil, &near) == nil {
		s.NearLimits = near
	}
	return s
}

func (s Status) addNearLimits(out *Lines) {
	for _, near := range s.NearLimits[:min(len(s.NearLimits), shown)] {
		out.add("LIMIT", near.String())
	}
	if more := len(s.NearLimits) - shown; more > 0 {
		out.addf("", "and %d more (`cleave status -o json`)", more)
	}
}
