package peaks

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/kube"
)

func TestWhatPodsUseOfWhatTheyRequest(t *testing.T) {
	t.Parallel()
	quantity := func(text string) *resource.Quantity { q := resource.MustParse(text); return &q }
	now := time.Now()
	use := func(bytes int64) node.Ledger {
		return node.Ledger{{Key: index.Key{Part: owners.PluginEmptyDir + "/data"}, Part: &index.PartView{Figure: &index.Figure{Bytes: bytes}}}}
	}
	pod := func(uid, name string, volumes node.Ledger, c ...node.ContainerEntries) node.PodUsage {
		return node.PodEntries{Containers: c, Volumes: volumes}.Usage(node.Sandbox{UID: uid, Namespace: "shop", Name: name})
	}
	held := []node.PodUsage{
		pod("1", "web-1", use(1000), node.ContainerEntries{Name: "main", Running: true, Layer: use(100), LogFiles: use(10)}, node.ContainerEntries{Name: "main", Layer: use(7)}),
		pod("2", "bare", nil, node.ContainerEntries{Name: "main", Running: true, Layer: use(5)}),
		pod("3", "unmeasured", nil, node.ContainerEntries{Name: "main", Running: true}),
		pod("4", "unknown", nil, node.ContainerEntries{Name: "main", Running: true, Layer: use(5)}),
	}
	spec := func(uid, name, owner string, c ...engine.Container) *kube.Pod {
		return &kube.Pod{UID: uid, Namespace: "shop", Name: name, Owner: owner, Containers: c}
	}
	view := kube.Merge(kube.Snapshot{Source: "test", AsOf: now, Pods: []*kube.Pod{
		spec("1", "web-1", "ReplicaSet shop/web", engine.Container{Name: "main", Requests: engine.Amounts{EphemeralStorage: quantity("1Ki")}, Limits: engine.Amounts{EphemeralStorage: quantity("2Ki")}}),
		spec("2", "bare", "", engine.Container{Name: "main", Requests: engine.Amounts{Memory: quantity("1Gi")}}),
		spec("3", "unmeasured", ""),
	}})
	request, limit := int64(1024), int64(2048)
	want := []Use{
		{
			Workload: "ReplicaSet shop/web", UID: "1", RequestBytes: &request, LimitBytes: &limit, Bytes: 1110, LogBytes: 10,
			Containers: map[string]uint64{"main": 110}, EmptyDirs: map[string]uint64{"data": 1000},
		},
		{Workload: "Pod shop/bare", UID: "2", Bytes: 5, Containers: map[string]uint64{"main": 5}, EmptyDirs: map[string]uint64{}},
		{Workload: "Deployment shop/api", UID: "4", SpecUnknown: true, Bytes: 5, Containers: map[string]uint64{"main": 5}, EmptyDirs: map[string]uint64{}},
	}
	if diff := cmp.Diff(want, uses(held, []node.Sandbox{{UID: "4", Workload: "Deployment shop/api"}}, view)); diff != "" {
		t.Error(diff)
	}
}

func TestWhatADeviceAdds(t *testing.T) {
	t.Parallel()
	storage := func(bytes int64) engine.Amounts {
		return engine.Amounts{EphemeralStorage: resource.NewQuantity(bytes, resource.BinarySI)}
	}
	layer := node.Ledger{{Part: &index.PartView{Figure: &index.Figure{Bytes: 5}}}}
	entries := node.PodEntries{Containers: []node.ContainerEntries{{Name: "main", Running: true, Layer: layer}}}
	held := []node.PodUsage{entries.Usage(node.Sandbox{UID: "1", Namespace: "shop", Name: "web"})}
	view := kube.Merge(kube.Snapshot{Source: "test", AsOf: time.Now(), Pods: []*kube.Pod{{
		UID: "1", Namespace: "shop", Name: "web", Containers: []engine.Container{{Name: "main", Limits: storage(100)}},
		Extra: &engine.Extra{Requests: storage(10), Limits: storage(20)},
	}}})
	want := []Use{{
		Workload: "Pod shop/web", UID: "1", RequestBytes: number(10), ExtraRequestBytes: 10, LimitBytes: number(120), Bytes: 5,
		Containers: map[string]uint64{"main": 5}, EmptyDirs: map[string]uint64{},
	}}
	if diff := cmp.Diff(want, uses(held, nil, view)); diff != "" {
		t.Error(diff)
	}
}
