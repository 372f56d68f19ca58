package health

import (
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
	"github.com/cleave-cri/cleave/snapshot"
)

const (
	// compareLimit is for how long layers are compared with their images, the small ones first.
	compareLimit = 5 * time.Second
	// routineCompareRest and thoroughCompareRest are for how long a check keeps the result.
	routineCompareRest, thoroughCompareRest = 10 * time.Minute, 5 * time.Second
)

// truncatedLayers returns nil unless a pod fails in a way that truncated files can cause.
func (k *check) truncatedLayers(ctx context.Context) *detect.Truncated {
	if !k.runtime.answers || !slices.ContainsFunc(k.found.Waiting, mayLackFiles) {
		return nil
	}
	rest := routineCompareRest
	if k.depth == Thorough {
		rest = thoroughCompareRest
	}
	if time.Since(k.comparedAt) > rest {
		k.truncated = k.compareLayers(ctx)
		k.comparedAt = time.Now()
	}
	return k.truncated
}

// mayLackFiles reports whether a container's program can't be run, or a sandbox dies for no known reason.
func mayLackFiles(w podstart.Wait) bool {
	return w.Cause() == podstart.Image || w.Cause() == podstart.Unknown && w.AtSandbox()
}

func (k *check) compareLayers(ctx context.Context) *detect.Truncated {
	store := snapshot.NewStore(k.conn, k.cfg.Runtime.Namespace)
	found, err := probeWithin(ctx, compareLimit+probeLimit, &k.probes, "layers", func() (snapshot.Truncated, error) {
		ctx, cancel := context.WithTimeout(ctx, compareLimit)
		defer cancel()
		return store.FindTruncated(ctx, time.Now())
	})
	if err != nil || len(found.Files) == 0 {
		return nil
	}
	return &detect.Truncated{Files: len(found.Files), First: found.Files[0], Images: found.Images}
}
