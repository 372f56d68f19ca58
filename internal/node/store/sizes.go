package store

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// imageFiguresEvery is how often each image's exclusive bytes are computed while a client asks
	// for them.
	imageFiguresEvery = 2 * time.Minute
	// imageFiguresFor is how old the figures may be when they are shown.
	imageFiguresFor = 10 * time.Minute
	// imageFiguresShare is the pause between two computations, as a multiple of how long one took.
	imageFiguresShare = 50
)

// Sizes keeps the exclusive bytes of each image ready. Computing them takes containerd some
// work, so it is done only while clients ask.
type Sizes struct {
	list func(context.Context) (Images, error)
	log  *zap.Logger

	asked  chan struct{}
	newest atomic.Pointer[Images]
}

// NewSizes returns the sizes of the images in a store.
func NewSizes(store *snapshot.Cache, log *zap.Logger) *Sizes { return newSizes(listImages(store), log) }

func newSizes(list func(context.Context) (Images, error), log *zap.Logger) *Sizes {
	return &Sizes{list: list, log: log, asked: make(chan struct{}, 1)}
}

// listImages returns a function that lists the images of a picture of containerd's store.
func listImages(store *snapshot.Cache) func(context.Context) (Images, error) {
	recent := func(*inventory.Picture) bool { return true }
	return func(ctx context.Context) (Images, error) {
		p, err := store.Picture(ctx, imageFiguresEvery, recent)
		if err != nil {
			return Images{}, err
		}
		var unused []inventory.Key
		for i := range p.Images {
			if image := &p.Images[i]; len(image.Users) == 0 && !image.Pinned {
				unused = append(unused, image.Key)
			}
		}
		list := ImagesOf(p)
		list.Unused = p.Freed(unused...)
		return list, nil
	}
}

// UnusedBytes is what the images without users would free together on a device. It waits for containerd.
func (s *Sizes) UnusedBytes(ctx context.Context, device string) (_ int64, isKnown bool) {
	list, err := s.list(ctx)
	if err != nil {
		s.log.Debug("computing the bytes of unused images failed", zap.Error(err))
		return 0, false
	}
	return list.Unused.On(device).Bytes, list.Unused.Unknown == 0
}

// Images are the images with the most exclusive bytes, largest first; nil before they are known. It
// does not block, and triggers an update.
func (s *Sizes) Images() []Image {
	s.Want()
	return s.Recent()
}

// Want triggers an update. It does not block.
func (s *Sizes) Want() { wait.Wake(s.asked) }

// Recent is [Sizes.Images] without an update.
func (s *Sizes) Recent() []Image {
	if list := s.newest.Load(); list != nil && time.Since(list.At) < imageFiguresFor {
		return list.Images
	}
	return nil
}

// Run updates the figures until ctx ends.
func (s *Sizes) Run(ctx context.Context) {
	for wait.On(ctx, s.asked) {
		began := time.Now()
		s.Update(ctx)
		if !wait.For(ctx, max(imageFiguresEvery, imageFiguresShare*time.Since(began)), nil) {
			return
		}
	}
}

// Update computes the figures once.
func (s *Sizes) Update(ctx context.Context) {
	began := time.Now()
	list, err := s.list(ctx)
	if err != nil {
		s.log.Debug("computing the images' exclusive bytes failed", zap.Error(err))
		return
	}
	list.At = began
	slices.SortStableFunc(list.Images, func(a, b Image) int {
		return cmp.Or(cmp.Compare(b.Exclusive.TotalBytes(), a.Exclusive.TotalBytes()), cmp.Compare(a.ID, b.ID))
	})
	s.newest.Store(&list)
}
