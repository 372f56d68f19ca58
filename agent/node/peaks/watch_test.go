package peaks

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/agent/node/ephemeral"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/usage"
)

func TestWhatPodsUseOfWhatTheyRequest(t *testing.T) {
	t.Parallel()
	quantity := func(text string) *resource.Quantity { q := resource.MustParse(text); return &q }
	now := time.Now()
	use := func(bytes uint64) *usage.Usage { return &usage.Usage{Device: "8:1", Bytes: bytes, At: now} }
	held := []ephemeral.PodParts{
		{UID: "1", Namespace: "shop", Name: "web-1", Containers: []ephemeral.ContainerUse{
			{Name: "main", Running: true, Layer: use(100), LogFiles: use(10)}, {Name: "main", Layer: use(7)},
		}, Volumes: []ephemeral.VolumeUse{{Name: "data", Counted: true, Use: use(1000)}}},
		{UID: "2", Namespace: "shop", Name: "bare", Containers: []ephemeral.ContainerUse{{Name: "main", Running: true, Layer: use(5)}}},
		{UID: "3", Namespace: "shop", Name: "unmeasured", Containers: []ephemeral.ContainerUse{{Name: "main", Running: true}}},
		{UID: "4", Namespace: "shop", Name: "unknown", Containers: []ephemeral.ContainerUse{{Name: "main", Running: true, Layer: use(5)}}},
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
		{Workload: "ReplicaSet shop/web", RequestBytes: &request, LimitBytes: &limit, Bytes: 1110, Containers: map[string]uint64{"main": 110}},
		{Workload: "Pod shop/bare", Bytes: 5, Containers: map[string]uint64{"main": 5}},
	}
	if diff := cmp.Diff(want, uses(held, view)); diff != "" {
		t.Error(diff)
	}
}
