package store

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Image figures are computed only on request, and not all the time then.
func TestImagesAreLookedAtOnRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var looks atomic.Int64
		var fail atomic.Bool
		b := newSizes(func(context.Context) (Images, error) {
			looks.Add(1)
			if fail.Load() {
				return Images{}, errors.New("containerd is away")
			}
			small, large := Image{ID: "small"}, Image{ID: "large"}
			large.Exclusive.Filesystems = []inventory.Figure{{Bytes: 5}}
			return Images{Images: []Image{small, large}}, nil
		}, zap.NewNop())
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go b.Run(ctx)
		time.Sleep(time.Hour) //nolint:forbidigo // in synctest
		if looks.Load() != 0 || b.Images() != nil {
			t.Fatalf("%d looks without a question", looks.Load())
		}
		synctest.Wait()
		if list := b.Images(); len(list) != 2 || list[0].ID != "large" {
			t.Fatalf("%+v", list)
		}
		for range 60 {
			b.Images()
			time.Sleep(time.Second) //nolint:forbidigo // in synctest
		}
		if looks.Load() != 1 {
			t.Errorf("%d looks in a minute", looks.Load())
		}
		fail.Store(true)
		for range 40 {
			b.Images()
			time.Sleep(15 * time.Second) //nolint:forbidigo // in synctest
		}
		if list := b.Images(); list != nil {
			t.Errorf("old figures are told for ever: %+v", list)
		}
	})
}
