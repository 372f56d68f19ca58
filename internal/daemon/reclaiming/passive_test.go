package reclaiming

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/proxy"
)

// A node whose kubelet watches the disk of images gets nothing of reclaim, also not in a handover.
func TestPassiveRestsWhileTheKubeletWatches(t *testing.T) {
	t.Parallel()
	dir, c := t.TempDir(), proxy.Config{Holds: map[string]proxy.HoldFunc{}}
	o := reclaimingIn(t, dir).opt
	o.Config.Mode, o.Config.Reclaim.Enabled = config.ModeCRIO, false
	r := Passive(o, &c)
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
	if got := r.Shortfalls(); got != nil {
		t.Errorf("it reports %v", got)
	}
}

func TestCorrectingEvictionsSwitchesNothingElseOn(t *testing.T) {
	t.Parallel()
	o, c := reclaimingIn(t, t.TempDir()).opt, proxy.Config{Holds: map[string]proxy.HoldFunc{}}
	o.Config.Mode, o.Config.Reclaim, o.Config.CRIO.CorrectEvictions = config.ModeCRIO, config.Default().Reclaim, true
	r := Passive(o, &c)
	if len(c.Gates) != 1 || c.Gates[runtimeapi.ImageService_ImageFsInfo_FullMethodName] == nil {
		t.Errorf("the gates are %v", c.Gates)
	}
	if s := r.loop.Settings; !s.Evict || !s.Passive {
		t.Errorf("the controller has %+v", s)
	}
	if got := r.Shortfalls(); len(got) != 1 || !strings.Contains(got[0], "can't correct that: the kubelet's settings are unknown") {
		t.Errorf("without a kubelet it reports %q", got)
	}
}
