package engine

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func storageOf(amount string) Amounts {
	if amount == "" {
		return Amounts{}
	}
	return Amounts{EphemeralStorage: q(amount)}
}

func extraOf(request, limit string) *Extra {
	return &Extra{Requests: storageOf(request), Limits: storageOf(limit)}
}

// A pod may use what its devices add to a limit, and not a byte more.
func TestLSE13_ExtraRaisesLimits(t *testing.T) {
	t.Parallel()
	app := func(limit string, extra *Extra) Container {
		return Container{Name: "app", Limits: storageOf(limit), Extra: extra}
	}
	large := Container{Name: "large", Limits: storageOf("100Gi")}
	device := extraOf("1Gi", "2Gi")
	for _, tc := range []struct {
		name string
		pod  Pod
		// most is what container app may use. Without a cause it may use more, too.
		most  int64
		cause Cause
	}{
		{"no device", Pod{Containers: []Container{app("1Gi", nil)}}, gib, PodLimit},
		{"the device counts once", Pod{Containers: []Container{app("1Gi", device)}, Extra: device}, 3 * gib, PodLimit},
		{"with overhead", Pod{Containers: []Container{app("", nil), {Limits: storageOf("1Gi")}}, Extra: device, Overhead: storageOf("1Gi")}, 4 * gib, PodLimit},
		{"on top of an init container's limit", Pod{Containers: []Container{app("", nil)}, InitContainers: []Container{large}, Extra: device}, 102 * gib, PodLimit},
		{"on top of a limit of 0", Pod{Containers: []Container{app("0", extraOf("", "1Gi"))}, Extra: device}, 2 * gib, PodLimit},
		{"a container's own", Pod{Containers: []Container{app("1Gi", device), large}, Extra: device}, 3 * gib, ContainerLimit},
		{"another container's device", Pod{Containers: []Container{app("1Gi", nil)}, Extra: device}, gib, ContainerLimit},
		{"a device without storage", Pod{Containers: []Container{app("1Gi", &Extra{})}, Extra: &Extra{}}, gib, PodLimit},
		{"it creates no limit", Pod{Containers: []Container{app("", device)}, Extra: device, Overhead: storageOf("1Gi")}, 500 * gib, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			causeAt := func(used int64) Cause {
				usage := &FSStats{UsedBytes: bytes(used)}
				stats := PodStats{EphemeralStorage: usage, Containers: []ContainerStats{{Name: "app", RootFS: usage}}}
				if e := over(t, Detected{}, tc.pod, stats); e != nil {
					return e.Cause
				}
				return ""
			}
			if diff := cmp.Diff([]Cause{"", tc.cause}, []Cause{causeAt(tc.most), causeAt(tc.most + 1)}); diff != "" {
				t.Errorf("at the limit, and a byte above (-want +got):\n%s", diff)
			}
		})
	}
}

func TestRANK20_ExtraRaisesRequests(t *testing.T) {
	t.Parallel()
	amounts := func(text string) Amounts { return Amounts{EphemeralStorage: q(text), Memory: q(text)} }
	device := &Extra{Requests: amounts("2Gi"), Limits: amounts("8Gi")}
	app := []Container{{Requests: amounts("1Gi"), Extra: device}}
	for _, tc := range []struct {
		name            string
		pod             Pod
		storage, memory string
	}{
		{"the device counts once", Pod{Containers: app, Extra: device}, "3Gi", "3Gi"},
		{"the device alone brings the overhead", Pod{Extra: device, Overhead: amounts("1Gi")}, "3Gi", "3Gi"},
		{"a limit is no request", Pod{Extra: &Extra{Limits: amounts("8Gi")}, Overhead: amounts("1Gi")}, "0", "0"},
		{"pod-level memory includes the device", Pod{Containers: app, Extra: device, PodLevel: true, PodLevelMemory: q("5Gi")}, "3Gi", "5Gi"},
		{"other pod-level resources void nothing", Pod{Containers: app, Extra: device, PodLevel: true}, "3Gi", "3Gi"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			storage, memory := tc.pod.Request(EphemeralStorage), tc.pod.Request(Memory)
			if diff := cmp.Diff([]string{tc.storage, tc.memory}, []string{storage.String(), memory.String()}); diff != "" {
				t.Errorf("storage and memory (-want +got):\n%s", diff)
			}
		})
	}
}

// A pod that stays within what its device provides goes after a smaller one without a request.
func TestRANK20_ExtraProtects(t *testing.T) {
	t.Parallel()
	pods := []Pod{{UID: "device", Extra: extraOf("2Gi", "2Gi")}, {UID: "plain"}}
	firstAt := func(used int64) string {
		summary := Summary{Pods: []PodStats{
			{UID: "device", Containers: []ContainerStats{{RootFS: &FSStats{UsedBytes: bytes(used)}}}},
			{UID: "plain", Containers: []ContainerStats{{RootFS: &FSStats{UsedBytes: bytes(1)}}}},
		}}
		return Options{}.rank(NodeFSAvailable, Single, pods, summary.podStats())[0].UID
	}
	if diff := cmp.Diff([]string{"plain", "device"}, []string{firstAt(2 * gib), firstAt(2*gib + 2)}); diff != "" {
		t.Errorf("within its request, and above (-want +got):\n%s", diff)
	}
}

func TestSYN39_ExtraLimitCountsAsRequest(t *testing.T) {
	t.Parallel()
	pod := Pod{Containers: []Container{{Name: "app", Requests: storageOf("1Gi"), Extra: extraOf("1Gi", "2Gi")}}}
	offendersAt := func(used int64) []Offender {
		stats := PodStats{Containers: []ContainerStats{{Name: "app", RootFS: &FSStats{UsedBytes: bytes(used)}, Logs: &FSStats{UsedBytes: bytes(0)}}}}
		_, containers := offenders(&pod, &stats, EphemeralStorage)
		return containers
	}
	if got := offendersAt(3 * gib); len(got) != 0 {
		t.Errorf("within: %+v", got)
	}
	if got := offendersAt(3*gib + 1); len(got) != 1 || got[0].Request.String() != "3Gi" {
		t.Errorf("above: %+v", got)
	}
}
