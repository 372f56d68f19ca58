package kubelet

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/doctor"
)

// effects describe what enabling a gate of stages changes for a node's disks and evictions.
var effects = map[string]string{
	GateStatsFromCRI:   "the kubelet gets all pod figures from the runtime",
	GateSeparateDiskGC: "the kubelet reclaims on a split filesystem",
	// pkg/kubelet/server/stats/summary.go
	gateHugepages: "memory that is reserved for huge pages no longer counts as available, so that pods are evicted for memory earlier",
	// pkg/kubelet/eviction/eviction_manager.go, emptyDirLimitEviction
	gateResizeMemory: "no pod is evicted for an emptyDir in memory that exceeds its sizeLimit: the kernel keeps the limit",
	// pkg/kubelet/kubelet.go, ListenAndServePods
	gatePodsAPI: "the kubelet lists its pods on a socket, so that cleave knows them without a token while the API server is away",
	// pkg/kubelet/eviction/eviction_manager.go, podEphemeralStorageLimitEviction
	GateDeviceResources: "the ephemeral-storage of devices that DRA allocates is added to pods' requests and limits",
}

// ungated describes what a minor version brings that no gate of stages decides.
var ungated = map[int][]string{
	38: {
		// pkg/api/v1/resource/helpers.go, GetResourceRequestQuantity
		"containers' requests of ephemeral-storage count in pods with pod-level resources, too (RANK-19)",
		"pod-level ephemeral-storage is planned as alpha (KEP-6386) but not in v1.38.0-rc.0, and cleave does not read it",
		"limits of ephemeral-storage still don't set containerd's label containerd.io/snapshot/max-size, which the split snapshotter enforces with projectQuota",
	},
}

// Upgrade says what the next minor version of the kubelet changes on this node, as far as cleave
// knows it.
func Upgrade(s Settings, f Facts) doctor.Result {
	if !s.Version.Known() {
		return doctor.Passed("not checked: the kubelet's version can't be read from its program")
	}
	next := s
	next.Version = Version{Major: s.Version.Major, Minor: s.Version.Minor + 1, Text: fmt.Sprintf("v%d.%d", s.Version.Major, s.Version.Minor+1)}
	if f.Mode == "crio" && ModeCRIO(s, f).Level == doctor.Pass {
		if after := ModeCRIO(next, f); after.Level != doctor.Pass {
			return doctor.Warned(fmt.Sprintf("mode crio would not work after an upgrade to %s: %s", next.Version, after.Reason), "before the upgrade, "+after.Remedy)
		}
		if next.Version.Minor > provedTo {
			return doctor.Passed("mode crio is not tested with kubelet %s, which is judged by its summary; the mode ends with the kubelet that enables %s by default (KSS-1)",
				next.Version, GateStatsFromCRI)
		}
	}
	if next.Version.Minor > provedTo {
		return doctor.Passed("the changes in %s are unknown to this version of cleave", next.Version)
	}
	var changes []string
	for _, gate := range slices.Sorted(maps.Keys(effects)) {
		before, _ := s.Gate(gate) // one that the version lacks is off
		if after, known := next.Gate(gate); known && after && !before {
			changes = append(changes, fmt.Sprintf("%s (%s)", effects[gate], gate))
		}
	}
	changes = append(changes, ungated[next.Version.Minor]...)
	if len(changes) == 0 {
		return doctor.Passed("no known changes in %s for this node", next.Version)
	}
	return doctor.Passed("with %s %s", next.Version, strings.Join(changes, "; "))
}
