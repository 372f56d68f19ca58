package agent

import (
	"context"

	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/doctor"
)

// examineLogs says how large logs can get, if a running cleave has seen one grow.
func examineLogs(ctx context.Context, control string) []doctor.Result {
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	s, err := view.FetchStatus(ctx, control)
	if err != nil || s.Logs == nil {
		return nil // another check reports a cleave that does not answer
	}
	return []doctor.Result{s.Logs.Result()}
}
