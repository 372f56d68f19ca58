package view

import (
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
	"github.com/cleave-cri/cleave/kube"
)

// TestRankAsKubelet: on a split node the kubelet counts writable layers against nodefs only in mode
// crio, and deleted files never.
func TestRankAsKubelet(t *testing.T) {
	t.Parallel()
	now := time.Now()
	var s kubelet.Settings
	state := &node.State{Kubelet: node.Kubelet{Settings: &s}, ReadAt: now}
	for role, minor := range map[fsstats.Role]uint32{fsstats.NodeFS: 1, fsstats.ImageFS: 2, fsstats.ContainerFS: 1} {
		disk := fsstats.Filesystem{Device: fsstats.Device{Major: 8, Minor: minor}, AvailableBytes: 1 << 30, CapacityBytes: 10 << 30, MeasuredAt: now}
		state.Layout.Places = append(state.Layout.Places, fsstats.Place{Role: role, Filesystem: disk})
	}
	api := kube.Snapshot{Source: kube.SourceAPIServer, AsOf: now}
	use := func(bytes int64) node.Ledger {
		return node.Ledger{{Part: &index.PartView{Figure: &index.Figure{Bytes: bytes}}}}
	}
	for name, c := range map[string]node.ContainerEntries{"logs": {LogFiles: use(1 << 20)}, "layer": {Layer: use(2 << 20)}, "deleted": {OpenDeleted: use(3 << 20)}} {
		c.Name, c.Running = "c", true
		state.Pods = append(state.Pods, node.PodEntries{Containers: []node.ContainerEntries{c}}.Usage(node.Sandbox{UID: name}))
		api.Pods = append(api.Pods, &kube.Pod{UID: name, Namespace: "shop", Name: name, Containers: []engine.Container{{Name: "c"}}})
	}
	s.EvictionHard.Entries = map[string]kubelet.Setting[string]{"nodefs.available": {Value: "20%"}}
	for endpoint, want := range map[string]string{"/run/cleave/cleave.sock": "logs", "/run/crio/crio.sock": "layer"} {
		s.RuntimeEndpoint.Value = endpoint
		k, err := ranking.AsKubelet(state, kube.Merge(api), false, now)
		if got := KubeletRanking(k).Next(); err != nil || len(got) != 1 || !got[0].Met || got[0].Pods[0].Name != want {
			t.Errorf("%s: %+v, %v; want %s first", endpoint, got, err, want)
		}
	}
	s.RuntimeEndpoint.Value = "/run/cleave/cleave.sock"
	if k, err := ranking.AsKubelet(state, kube.Merge(api), true, now); err != nil || KubeletRanking(k).Next()[0].Pods[0].Name != "layer" {
		t.Errorf("with its own disk as the only one: %+v, %v", KubeletRanking(k).Next(), err)
	}
	api.AsOf, api.Problem = now.Add(-time.Hour), "connection refused"
	if _, err := ranking.AsKubelet(state, kube.Merge(api), false, now); err == nil || !strings.Contains(err.Error(), "unknown: the API server has not listed them (connection refused)") {
		t.Errorf("with an old list of pods: %v", err)
	}
}
