package kubectl

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestDisksOfASummary(t *testing.T) {
	t.Parallel()
	thresholds := map[string]string{"nodefs.available": "10%", "imagefs.available": "150", "nodefs.inodesFree": "5%", "imagefs.inodesFree": "100%"}
	const pods = `"pods": [{"podRef": {"namespace": "shop", "name": "web"}, "ephemeral-storage": {"usedBytes": 500}}]`
	for _, tc := range []struct {
		name, node string
		want       []string
	}{
		{"one disk has both thresholds", `"fs": {"availableBytes": 120, "capacityBytes": 1000}, "runtime": {"imageFs": {"availableBytes": 121, "capacityBytes": 1000}}`,
			[]string{"nodefs 120<150 true shop/web"}},
		{"two disks of one size", `"fs": {"availableBytes": 900, "capacityBytes": 1000}, "runtime": {"imageFs": {"availableBytes": 100, "capacityBytes": 1000}}`,
			[]string{"imagefs 100<150 true ", "nodefs 900<100 false "}},
		{"the host has more than any pod", `"fs": {"availableBytes": 2000, "capacityBytes": 10000}`, []string{"nodefs 2000<1000 false "}},
		{"a split node", `"fs": {"availableBytes": 120, "capacityBytes": 1000}, "runtime": {"imageFs": {"availableBytes": 900, "capacityBytes": 1000}, "containerFs": {"availableBytes": 119, "capacityBytes": 1000}}`,
			[]string{"nodefs 120<100 false shop/web", "imagefs 900<150 false "}},
		{"inodes", `"fs": {"availableBytes": 400, "capacityBytes": 1000, "inodes": 200, "inodesFree": 3}`, []string{"nodefs 3<10 true "}},
	} {
		s := summary{settings: &kubeletSettings{EvictionHard: thresholds}}
		if err := json.Unmarshal([]byte(`{"node": {`+tc.node+`}, `+pods+`}`), &s); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, d := range rowsFromOutside(s, nil, pendingPods{}) {
			got = append(got, fmt.Sprintf("%s %d<%d %t %s", d.Device, d.Available, d.Threshold, d.Short, d.Largest))
		}
		if diff := cmp.Diff(tc.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tc.name, diff)
		}
	}
}
