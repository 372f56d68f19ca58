package shadow

import (
	"context"
	"math"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
)

// How often pods and images are looked at.
const podsEvery, imagesEvery = time.Second, time.Minute

// Sources are what [Store.Watch] looks at.
type Sources struct {
	State func() *node.State
	// KubeletFound is closed once a kubelet is known. Before that Collect lists nothing.
	KubeletFound <-chan struct{}
	// Collect is the dry run of a garbage collection. It lists the images, even if another part of it
	// fails. Images returns the sizes by ID from the last listing that succeeded.
	Collect func(context.Context) ([]record.Step, error)
	Images  func() map[string]int64
}

// Watch records what the kubelet deletes and evicts when disks are short, and what cleave
// would collect while none is, until ctx ends.
func (s *Store) Watch(ctx context.Context, from Sources, log *zap.Logger) {
	if s.note != "" {
		log.Warn("saved record of what the kubelet did lost", zap.String("reason", s.note))
	}
	s.Images(from.Images(), time.Now()) // those from before the start
	pods, images := time.NewTicker(podsEvery), time.NewTicker(imagesEvery)
	defer pods.Stop()
	defer images.Stop()
	save := func() {
		if err := s.Save(time.Now()); err != nil {
			log.Warn("saving what the kubelet did failed", zap.Error(err))
		}
	}
	collect := func(now time.Time) {
		steps, err := from.Collect(ctx)
		if err != nil {
			log.Debug("dry run of garbage collection incomplete", zap.Error(err))
		}
		s.Images(from.Images(), now)
		s.Decided(record.Record{Input: engine.Input{Now: now}, Steps: steps, Collection: &record.Collection{}})
		save()
	}
	save() // until then a new file reads as damaged
	for {
		select {
		case <-ctx.Done():
			if err := s.Close(time.Now()); err != nil {
				log.Warn("saving what the kubelet did failed", zap.Error(err))
			}
			return
		case now := <-pods.C:
			state := from.State()
			s.Pods(seenPods(state.KubePods, state.Pods), now)
		case <-from.KubeletFound: // an image's age, and its deletion, count only once it was listed
			from.KubeletFound = nil
			collect(time.Now())
		case now := <-images.C:
			collect(now)
		case <-s.added:
			save()
		}
	}
}

// seenPods are the API server's pods, each with its usage.
func seenPods(view kube.View, used []node.PodUsage) (out []Pod) {
	bytes := map[string]*int64{}
	for _, u := range used {
		if u.Kubelet != nil {
			bytes[u.UID] = new(int64(min(u.Kubelet.Bytes, math.MaxInt64)))
		}
	}
	for _, known := range view.All() {
		if p := known.Pod; p.UID != "" {
			out = append(out, Pod{UID: p.UID, Name: p.String(), Evicted: p.Evicted, Bytes: bytes[p.UID]})
		}
	}
	return out
}
