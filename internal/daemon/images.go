package daemon

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	imagestore "github.com/cleave-cri/cleave/internal/store"
	"github.com/cleave-cri/cleave/internal/wait"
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

// imageSizes keeps the exclusive bytes of each image ready. Computing them takes containerd some
// work, so it is done only while clients ask.
type imageSizes struct {
	list func(context.Context) (imagestore.Images, error)
	log  *zap.Logger

	asked  chan struct{}
	newest atomic.Pointer[imagestore.Images]
}

func newImageSizes(list func(context.Context) (imagestore.Images, error), log *zap.Logger) *imageSizes {
	return &imageSizes{list: list, log: log, asked: make(chan struct{}, 1)}
}

// listImages returns a function that lists the images of a picture of containerd's store.
func listImages(store *snapshot.Cache) func(context.Context) (imagestore.Images, error) {
	recent := func(*inventory.Picture) bool { return true }
	return func(ctx context.Context) (imagestore.Images, error) {
		p, err := store.Picture(ctx, imageFiguresEvery, recent)
		if err != nil {
			return imagestore.Images{}, err
		}
		return imagestore.ImagesOf(p), nil
	}
}

// images are the images with the most exclusive bytes, largest first; nil before they are known. It
// does not block, and triggers an update.
func (s *imageSizes) images() []imagestore.Image {
	wait.Wake(s.asked)
	return s.recent()
}

// recent is images without an update.
func (s *imageSizes) recent() []imagestore.Image {
	if list := s.newest.Load(); list != nil && time.Since(list.At) < imageFiguresFor {
		return list.Images
	}
	return nil
}

// run updates the figures until ctx ends.
func (s *imageSizes) run(ctx context.Context) {
	for wait.On(ctx, s.asked) {
		began := time.Now()
		s.update(ctx)
		if !wait.For(ctx, max(imageFiguresEvery, imageFiguresShare*time.Since(began)), nil) {
			return
		}
	}
}

// update computes the figures once.
func (s *imageSizes) update(ctx context.Context) {
	began := time.Now()
	list, err := s.list(ctx)
	if err != nil {
		s.log.Debug("computing the images' exclusive bytes failed", zap.Error(err))
		return
	}
	list.At = began
	slices.SortStableFunc(list.Images, func(a, b imagestore.Image) int {
		return cmp.Or(cmp.Compare(b.Exclusive.TotalBytes(), a.Exclusive.TotalBytes()), cmp.Compare(a.ID, b.ID))
	})
	s.newest.Store(&list)
}
