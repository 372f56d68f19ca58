package episode

import (
	"cmp"
	"slices"
	"time"
)

const (
	// repeatedTimes deletions within repeatedWithin make an image a [RepeatedImage].
	repeatedTimes, repeatedWithin = 3, 24 * time.Hour
	// sameDeletion is how far apart two of the kubelet's loops may log the deletion of one image.
	sameDeletion = time.Second
)

// RepeatedImage is an image that the kubelet has deleted again and again, so something keeps bringing it back.
type RepeatedImage struct {
	// Name is empty if it is not known: the kubelet logs only the ID.
	ID   string `json:"id"`
	Name string `json:"name,omitempty"`
	// Bytes is its compressed size.
	Bytes int64 `json:"bytes"`
	// Times counts its deletions from First to Last.
	Times int       `json:"times"`
	First time.Time `json:"first"`
	Last  time.Time `json:"last"`
	// InShortage says that a disk was below an eviction threshold at one of them.
	InShortage bool `json:"inShortage,omitempty"`
	// Present says that the runtime has it now, and Pinned that the kubelet leaves it alone. The journal has neither.
	Present bool `json:"present,omitempty"`
	Pinned  bool `json:"pinned,omitempty"`
}

// Repeated returns the images that were deleted at least three times in the last day, the most often first.
func (l Log) Repeated(now time.Time) (images []RepeatedImage) {
	for _, deleted := range l.Images {
		if deleted.ID == "" || now.Sub(deleted.At) > repeatedWithin {
			continue
		}
		i := slices.IndexFunc(images, func(r RepeatedImage) bool { return r.ID == deleted.ID })
		if i < 0 {
			i = len(images)
			images = append(images, RepeatedImage{ID: deleted.ID, Bytes: deleted.Bytes, First: deleted.At})
		}
		image := &images[i]
		if deleted.At.Sub(image.Last) > sameDeletion {
			image.Times++
		}
		image.Last = deleted.At
		image.InShortage = image.InShortage || l.diskShortAt(deleted.At)
	}
	images = slices.DeleteFunc(images, func(r RepeatedImage) bool { return r.Times < repeatedTimes })
	slices.SortStableFunc(images, func(a, b RepeatedImage) int { return cmp.Compare(b.Times, a.Times) })
	return images
}

// diskShortAt reports whether the kubelet was reclaiming a disk at a time. The end of that may not be logged yet.
func (l Log) diskShortAt(at time.Time) bool {
	return slices.ContainsFunc(l.Shortages, func(s Shortage) bool {
		return s.Rule.OfDisk() && !at.Before(s.From) && at.Sub(s.Until) <= Pause
	})
}
