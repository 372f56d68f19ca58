package episode

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestParse(t *testing.T) {
	t.Parallel()
	const kubelet = "the kubelet"
	for message, want := range map[string]Reason{
		"The node was low on resource: ephemeral-storage. Threshold quantity: 3000, available: 2Ki. Container a was using 1Ki, request is 0, has larger consumption of ephemeral-storage. Container b was using 5, request is 1, has larger consumption of ephemeral-storage. ": {
			Rule: NodeSpace, By: kubelet, Threshold: 3000, Available: 2048, UsedBytes: map[string]int64{"a": 1024, "b": 5},
		},
		"The node was low on resource: inodes. Threshold quantity: 2k, available: 0.":             {Rule: NodeInodes, By: kubelet, Threshold: 2000},
		"(combined from similar events): The node was low on resource: pids. ":                    {Rule: PIDs, By: kubelet},
		"The node was low on resource: swap. ":                                                    {Rule: Unknown, By: kubelet},
		"Pod ephemeral local storage usage exceeds the total limit of containers 1Gi. ":           {Rule: PodLimit, By: kubelet, LimitBytes: 1 << 30},
		`Container app exceeded its local ephemeral storage limit "500M". `:                       {Rule: ContainerLimit, By: kubelet, Subject: "app", LimitBytes: 500e6},
		`Usage of EmptyDir volume "tmp" exceeds the limit "1e999999999". `:                        {Rule: VolumeLimit, By: kubelet, Subject: "tmp"},
		"Pod was rejected: The node had condition: [MemoryPressure DiskPressure]. ":               {Rule: NodeDisk, By: kubelet, Rejected: true},
		"The node had condition: [MemoryPressure]. ":                                              {Rule: Memory, By: kubelet, Rejected: true},
		"Node didn't have enough resource: ephemeral-storage, requested: 9, used: 1, capacity: 5": {Rule: Requests, By: kubelet, Rejected: true},
		"Node didn't have enough resource: cpu, requested: 9, used: 1, capacity: 5":               {Rule: Unknown, By: kubelet, Rejected: true},
		CleaveSays + "/dev/sda (logs): 5 inodes free (nodefs.inodesFree). The pod has much.":      {Rule: NodeInodes, By: "cleave"},
		CleaveSays + "volume tmp exceeds its limit of 1.5Ki. The pod has /(nodefs.available).":    {Rule: VolumeLimit, By: "cleave", Subject: "tmp", LimitBytes: 1536},
		CleaveSays + "the pod exceeds its limit of 1.0Ki.":                                        {Rule: PodLimit, By: "cleave", LimitBytes: 1024},
		"A tool says: The node was low on resource: inodes.":                                      {Rule: Unknown},
	} {
		if diff := cmp.Diff(want, Parse(message)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", message, diff)
		}
	}
}
