package podusage

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
)

func TestLimits(t *testing.T) {
	t.Parallel()
	used := func(n uint64) *engine.FSStats { return &engine.FSStats{UsedBytes: &n} }
	limited := func(limits ...string) (p engine.Pod) {
		for i, l := range limits {
			p.Containers = append(p.Containers, engine.Container{Name: "ab"[i : i+1], Limits: engine.Amounts{EphemeralStorage: new(resource.MustParse(l))}})
		}
		return p
	}
	volume := func(kind engine.VolumeKind) engine.Pod {
		return engine.Pod{Volumes: []engine.Volume{{Name: "tmp", Kind: kind, SizeLimit: new(resource.MustParse("11"))}}}
	}
	stats := engine.PodStats{
		EphemeralStorage: used(100), Containers: []engine.ContainerStats{{Name: "a", RootFS: used(85), Logs: used(5)}, {Name: "b"}},
		Volumes: []engine.VolumeStats{{Name: "tmp", FSStats: *used(10)}},
	}
	usual := Kubelet{Isolation: true}
	for _, tc := range []struct {
		name    string
		spec    engine.Pod
		stats   engine.PodStats
		kubelet Kubelet
		want    []Limit
		near    int
	}{
		{"one container", limited("120"), stats, usual, []Limit{{PodLimit, "", 100, 120}}, 1},
		{"at the line", limited("125"), stats, usual, []Limit{{PodLimit, "", 100, 125}}, 0},
		{"a container is nearer than its pod", limited("100", "900"), stats, usual, []Limit{{ContainerLimit, "a", 90, 100}, {PodLimit, "", 100, 1000}}, 1},
		{"images apart", limited("100", "900"), stats, Kubelet{true, true}, []Limit{{PodLimit, "", 100, 1000}, {ContainerLimit, "a", 5, 100}}, 0},
		{"a limit of zero", limited("0"), stats, usual, []Limit{{PodLimit, "", 100, 0}}, 1},
		{"a huge limit", limited("1e30"), stats, usual, []Limit{{PodLimit, "", 100, 1<<63 - 1}}, 0},
		{"emptyDir", volume(engine.EmptyDirDisk), stats, usual, []Limit{{EmptyDirLimit, "tmp", 10, 11}}, 1},
		{"emptyDir in memory", volume(engine.EmptyDirMemory), stats, usual, nil, 0},
		{"not measured", limited("120"), engine.PodStats{}, usual, nil, 0},
		{"not enforced", limited("120"), stats, Kubelet{}, nil, 0},
		{"static", engine.Pod{Static: true, Containers: limited("120").Containers}, stats, usual, nil, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			p := Of(tc.spec, tc.stats, tc.kubelet)
			if diff := cmp.Diff(tc.want, p.Limits); diff != "" {
				t.Error(diff)
			}
			if near := NearLimits([]Pod{p}); len(near) != tc.near {
				t.Errorf("near a limit: %v, want %d", near, tc.near)
			}
		})
	}
}
