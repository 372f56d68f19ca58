package guest

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/integration/chartpod"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/guestnode"
	"github.com/cleave-cri/cleave/lab/image"
)

// TestCgroupV2 runs the test of owners and evictions, from the host and from the chart's pod, on a node that has no
// cleave at first.
func TestCgroupV2(t *testing.T) {
	run, system := lab(t)
	o := withKubernetes(t, "CLEAVE_INSIDE_CGROUP_V2")
	withChartPod(t, &o, "{reclaim: true, evict: true, config: {measure: {maxCorePercent: 100}}}", map[string]any{
		// Only cleave has a line for space, so that the kubelet evicts no pod while the filler ends.
		"evictionHard": map[string]string{"nodefs.inodesFree": "1%"}, "imageGCHighThresholdPercent": 100,
	})
	prepared := prepare(t, system, "TestCgroupV2", o)
	prepared.OwnClock = true
	runGuest(t, run, prepared, "TestCgroupV2")
}

// withChartPod makes it a node without cleave that has the pod for the chart's values at hand, and these settings of the kubelet.
func withChartPod(t *testing.T, o *guestnode.Options, values string, kubelet map[string]any) {
	o.Plain, kubelet["containerRuntimeEndpoint"] = true, "unix:///run/containerd/containerd.sock"
	guestnode.AddPodNetwork(o, testnode.CNIPlugins(t))
	check(t, guestnode.ConfigureKubelet(o, kubelet))
	runc, err := bin.Get(t.Context(), t.Output(), "runc")
	check(t, err)
	o.Programs["runc"] = runc[0]

	pod, err := chartpod.Pod(t.Context(), "default", values)
	check(t, err)
	manifest, err := json.Marshal(pod)
	check(t, err)
	built, err := chartpod.Image(cleave.Path(t))
	check(t, err)
	archive := filepath.Join(t.TempDir(), "image.tar")
	check(t, image.Save(archive, chartpod.Ref, built))
	o.Files["/opt/chart/pod.json"], o.Files["/opt/chart/image.tar"] = guest.File{Content: manifest}, guest.File{Path: archive}
	o.Files["/etc/crictl.yaml"] = guest.File{Content: []byte("runtime-endpoint: unix:///run/containerd/containerd.sock\ntimeout: 120\n")}
	o.Command = "ctr --namespace k8s.io images import --local /opt/chart/image.tar\n" + o.Command
}
