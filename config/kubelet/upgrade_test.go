package kubelet

import (
	"testing"

	"github.com/cleave-cri/cleave/doctor"
)

// TestUpgrade: what the next kubelet changes is said before it is there.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	crio := []string{"--container-runtime-endpoint=unix:///run/crio/crio.sock"}
	for _, tc := range []struct {
		name, mode string
		minor      int
		args       []string
		want       doctor.Level
		reason     string
	}{
		{"huge pages", "cri", 36, nil, doctor.Pass, "with v1.37 memory that is reserved for huge pages no longer counts as available"},
		{"a socket that lists pods", "cri", 36, nil, doctor.Pass, "lists its pods on a socket"},
		{"both, switched off", "cri", 36, []string{"--feature-gates=HugepageAwareEviction=false,PodsAPI=false"}, doctor.Pass, "no known changes in v1.37"},
		{"limits of emptyDirs in memory", "cri", 37, nil, doctor.Pass, "with v1.38 no pod is evicted for an emptyDir in memory"},
		{"they are the kernel's already", "cri", 37, []string{"--feature-gates=InPlacePodVerticalScalingMemoryBackedVolumes=true"}, doctor.Pass, "with v1.38 containers' requests of ephemeral-storage count"},
		{"devices, with all beta gates", "cri", 37, []string{"--feature-gates=AllBeta=true"}, doctor.Pass, "that DRA allocates is added to pods' requests and limits"},
		{"ephemeral storage of a whole pod", "cri", 37, nil, doctor.Pass, "pod-level ephemeral-storage"},
		{"the size of a snapshot", "cri", 37, nil, doctor.Pass, "containerd.io/snapshot/max-size"},
		{"a version to come", "cri", provedTo, nil, doctor.Pass, "unknown to this version of cleave"},
		{"mode crio goes on", "crio", 36, crio, doctor.Pass, "with v1.37"},
		{"mode crio and all beta gates", "crio", 36, append([]string{"--feature-gates=AllBeta=true"}, crio...), doctor.Warn, "mode crio would not work after an upgrade to v1.37: the feature gate PodAndContainerStatsFromCRI is on"},
		{"mode crio and a version to come", "crio", provedTo, crio, doctor.Pass, "not tested with kubelet v1."},
		{"the end of mode crio", "crio", provedTo, crio, doctor.Pass, "the mode ends with the kubelet that enables PodAndContainerStatsFromCRI by default"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := settingsOf(t, tc.args, written{})
			s.Version = Version{1, tc.minor, 2, "v1.x"}
			expect(t, Upgrade(s, plainNode(tc.mode)), tc.want, tc.reason)
		})
	}
}
