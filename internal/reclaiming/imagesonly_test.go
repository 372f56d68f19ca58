package reclaiming

import (
	"context"
	"os"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/proxy"
)

// A node whose kubelet watches the disk of images gets nothing of reclaim, also not in a handover.
func TestImagesOnlyRestsWhileTheKubeletWatches(t *testing.T) {
	t.Parallel()
	dir, c := t.TempDir(), proxy.Config{Holds: map[string]proxy.HoldFunc{}}
	r := ImagesOnly(reclaimingIn(t, dir).opt, &c, func() bool { return false })
	if c.Holds[runtimeapi.ImageService_ImageStatus_FullMethodName] == nil || len(c.Gates) > 0 {
		t.Errorf("holds %v, gates %v", c.Holds, c.Gates)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := r.Run(ctx); err != nil {
		t.Error(err)
	}
	if err := r.Files().Save(t.Context()); err != nil {
		t.Error(err)
	}
	r.Files().Images().PassOn(true, false, nil)
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("the state folder has %v, %v", files, err)
	}
	if err := r.Uncollected(); err != nil {
		t.Errorf("it reports %v", err)
	}
}
