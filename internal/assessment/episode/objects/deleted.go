package objects

import (
	"context"
	"encoding/json"
	"regexp"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
)

// tooOld matches the refusal of a watch, which names the oldest version that one can begin at
// (k8s.io/apiserver/pkg/storage/cacher, getAllEventsSinceLocked).
var tooOld = regexp.MustCompile(`too old resource version: \d+ \((\d+)\)`)

// Deleted reads the pods that were deleted lately, with their last status. The API server keeps at least the last
// hundred changes of pods, or 75 s of them, for watches to resume from. It takes a second, and finds nothing if it fails.
func (r Reader) Deleted(ctx context.Context) (f episode.Facts) {
	const tries = 4 // in a busy cluster the oldest version moves on
	for version, try := "1", 0; version != "" && try < tries; try++ {
		version = r.replay(ctx, version, &f)
	}
	return f
}

// replay adds the deletions after a version. If that is too old, it returns the oldest that is not.
func (r Reader) replay(ctx context.Context, version string, f *episode.Facts) (oldest string) {
	body, err := r.pods().Param("watch", "true").Param("resourceVersion", version).Param("timeoutSeconds", "1").Stream(ctx)
	if err != nil {
		return ""
	}
	defer body.Close() //nolint:errcheck // only read
	for stream := json.NewDecoder(body); ; {
		var e struct {
			Type   watch.EventType `json:"type"`
			Object json.RawMessage `json:"object"`
		}
		var p pod
		var refusal metav1.Status
		switch {
		case stream.Decode(&e) != nil:
			return ""
		case e.Type == watch.Deleted && json.Unmarshal(e.Object, &p) == nil:
			p.Metadata.DeletionTimestamp = &metav1.Time{}
			p.addTo(f)
		case e.Type == watch.Error && json.Unmarshal(e.Object, &refusal) == nil:
			if m := tooOld.FindStringSubmatch(refusal.Message); m != nil {
				return m[1]
			}
		}
	}
}
