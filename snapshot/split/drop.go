package split

import (
	"context"
	"fmt"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"go.uber.org/zap"
)

// dropLimit bounds the removal of a layer by containerd.
const dropLimit = time.Minute

// PlanDrop returns a function that makes containerd remove the layer of a chain ID and all that is
// on it, so that it is pulled again. The error is errdefs.ErrFailedPrecondition if it has to stay.
type PlanDrop func(ctx context.Context, namespace, chainID string) (func(context.Context) error, error)

// drop has containerd remove a doubtful layer that can't be unpacked again, or else keeps it.
func (s *Snapshotter) drop(ctx context.Context, l doubtfulLayer, why error, plan PlanDrop) error {
	u := s.unsynced
	u.dropping.Lock()
	defer u.dropping.Unlock()
	ctx, cancel := context.WithTimeout(ctx, dropLimit)
	defer cancel()
	namespace, chainID := splitKey(l.name)
	remove, err := plan(ctx, namespace, chainID)
	if errdefs.IsFailedPrecondition(err) {
		return s.keep(ctx, l, fmt.Errorf("%w, and %w", why, err))
	}
	if err != nil {
		return err
	}
	// The plan names the layer by its chain ID. If that was pulled again, containers may run on it.
	trusted := false
	err = s.db.eachSnapshot(ctx, func(id string, info snapshots.Info, _ record) error {
		of, own := splitKey(info.Name)
		trusted = trusted || of == namespace && own == chainID && !u.doubts(id)
		return nil
	})
	if err != nil || trusted || !u.doubts(l.id) {
		return err
	}
	if err := remove(ctx); err != nil {
		return err
	}
	s.log.Info("a layer that may have lost files in a power cut was removed with its images, so that they are pulled again", zap.String("id", l.id), zap.String("layer", l.name))
	u.mu.Lock()
	defer u.mu.Unlock()
	u.dropped++
	return nil
}
