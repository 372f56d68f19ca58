package reclaim

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine/garbage"
)

func TestPoliciesAreTheKubelets(t *testing.T) {
	t.Parallel()
	var s kubelet.Settings
	s.ImageGCHighPercent.Value, s.ImageGCLowPercent.Value = 70, 60
	s.ImageMinimumGCAge.Value, s.ImageMaximumGCAge.Value = time.Minute, time.Hour
	if p := ImagePolicy(s); p.HighPercent != 70 || p.LowPercent != 60 || p.MinAge != time.Minute || p.MaxAge != time.Hour || p.Options != garbage.Cleave() {
		t.Errorf("%+v", p)
	}
	s.MinimumContainerTTL.Value, s.MaxDeadPerContainer.Value, s.MaxDeadContainers.Value = time.Second, 2, -1
	if p := new(Reclaimer).containerPolicy(s); p.MinAge != time.Second || p.PerContainer != 2 || p.Total != -1 || !p.NoneUnderPressure {
		t.Errorf("%+v", p)
	}
}
