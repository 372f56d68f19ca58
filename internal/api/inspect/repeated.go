package inspect

import (
	"context"
	"slices"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/episode/journal"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// findRepeatedImages has the next status name the images that the kubelet keeps deleting. If there are none, it asks nothing.
func (in *Inspector) findRepeatedImages(ctx context.Context, log episode.Log) {
	images := log.Repeated(time.Now())
	var unnamed []string
	var last time.Time
	for i := range images {
		image := &images[i]
		in.describeImage(ctx, image)
		if image.Name != "" {
			continue
		}
		unnamed = append(unnamed, image.ID)
		if image.Last.After(last) {
			last = image.Last
		}
	}
	names := in.loggedImageNames(ctx, unnamed, last)
	for i, image := range images {
		if slices.Contains(unnamed, image.ID) {
			images[i].Name = names[image.ID]
		}
	}
	in.repeated.Store(&images)
}

// describeImage adds what the runtime knows of an image, if it has that now.
func (in *Inspector) describeImage(ctx context.Context, image *episode.RepeatedImage) {
	answer, err := in.imageService.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: image.ID}})
	found := answer.GetImage()
	if err != nil || found == nil {
		return
	}
	image.Present, image.Pinned = true, found.GetPinned()
	if names := slices.Concat(found.GetRepoTags(), found.GetRepoDigests()); len(names) > 0 {
		image.Name = names[0]
	}
}

// loggedImageNames is [journal.ImageNames]. It does not wait for a journalctl whose disk hangs.
func (in *Inspector) loggedImageNames(ctx context.Context, ids []string, until time.Time) map[string]string {
	if len(ids) == 0 || in.journalReaders.Acquire(ctx, 1) != nil {
		return nil
	}
	names, _ := wait.Call(ctx, func() (map[string]string, error) { //nolint:errcheck // then the images have no names
		defer in.journalReaders.Release(1)
		defer in.survive("reading containerd's journal")
		return journal.ImageNames(ctx, ids, until), nil
	})
	return names
}

// repeatedImages returns those that were found last.
func (in *Inspector) repeatedImages() []episode.RepeatedImage {
	if images := in.repeated.Load(); images != nil {
		return *images
	}
	return nil
}
