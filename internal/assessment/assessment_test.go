package assessment

import (
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

func oneDisk(holders ...Holder) Facts {
	f := Filesystem{Device: "8:1", Holders: holders}
	f.Roles, f.Capacity.Bytes, f.Available.Bytes = []string{nodeFS}, 1000, 120
	return Facts{Kubelet: Kubelet{Found: true, Thresholds: DefaultThresholds()}, Filesystems: []Filesystem{f}}
}

// The history has seen a service of the host grow by 200.
func TestCausesBesideTheControllers(t *testing.T) {
	t.Parallel()
	pod := Pod{UID: "pod"}
	for name, tc := range map[string]struct {
		decision Decision
		want     []string
	}{
		"it has seen nothing":       {Decision{}, []string{"service"}},
		"it knows only the kind":    {Decision{Causes: []Cause{{Kind: engine.HostGrower, Grown: 200}}}, []string{"service"}},
		"a smaller pod has stopped": {Decision{Causes: []Cause{{Pod: pod, Grown: 50}}}, []string{"service", "pod"}},
		"that pod still writes":     {Decision{Causes: []Cause{{Pod: pod, Grown: 50, PerSecond: 1}}}, []string{"pod", "service"}},
		"that pod is the victim":    {Decision{Causes: []Cause{{Pod: pod, Grown: 50}}, Victim: &Victim{Pod: pod}}, []string{"pod", "service"}},
	} {
		facts := oneDisk(Holder{Part: history.Part{ID: "service"}, Kind: engine.HostGrower, Grew: &history.Growth{Bytes: 200}})
		tc.decision.Signal = engine.NodeFSAvailable
		facts.Decisions = []Decision{tc.decision}
		var got []string
		for _, c := range Of(facts)[0].Causes {
			got = append(got, c.Owner)
		}
		if diff := cmp.Diff(tc.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// A kubelet that takes its own disk for the only one applies the thresholds of images to that.
func TestTheLineOfAKubeletWithOneDisk(t *testing.T) {
	t.Parallel()
	for one, want := range map[bool]State{false: Tight, true: Short} {
		facts := oneDisk()
		facts.Filesystems[0].Roles = []string{nodeFS, containerFS}
		if facts.Kubelet.ImagesUnwatched = one; Of(facts)[0].State != want {
			t.Errorf("with ImagesUnwatched %t: %+v", one, Of(facts))
		}
	}
}

// With the writable layers on another disk, the kubelet applies the thresholds of images there, and not to its own.
func TestTheLineOfTheKubeletsDiskWithUnwatchedImages(t *testing.T) {
	t.Parallel()
	for unwatched, want := range map[bool]State{false: Short, true: Tight} {
		facts := oneDisk()
		facts.Filesystems[0].Roles, facts.Kubelet.ImagesUnwatched = []string{nodeFS, imageFS}, unwatched
		if got := Of(facts)[0].State; got != want {
			t.Errorf("with ImagesUnwatched %t it is %v, want %v", unwatched, got, want)
		}
	}
}

// On a disk of 100 GiB, a growth of 80 MiB is too little to be named.
func TestReplicasGrowTogether(t *testing.T) {
	t.Parallel()
	const web = "Deployment shop/web"
	little := []int64{80, 80, 80, 80, 80, 80, 80, 80}
	for name, tc := range map[string]struct {
		workload string
		grownMiB []int64
		causes   int
		total    string
	}{
		"each grows a little": {web, little, 8, "all pods of Deployment shop/web by 640.0Mi"},
		"unrelated pods":      {"", little, 0, ""},
		"too little in all":   {web, little[:2], 0, ""},
		"one bad replica":     {web, []int64{80, 900, 80}, 1, ""},
	} {
		facts := oneDisk()
		f := &facts.Filesystems[0]
		f.Capacity.Bytes = 100 << 30
		for i, mib := range tc.grownMiB {
			f.Holders = append(f.Holders, Holder{Part: history.Part{ID: strconv.Itoa(i)}, Kind: engine.PodGrower, Workload: tc.workload, Grew: &history.Growth{Bytes: mib << 20}})
		}
		got := Of(facts)[0].Causes
		if len(got) != tc.causes {
			t.Errorf("%s: %+v, want %d causes", name, got, tc.causes)
		}
		for _, c := range got {
			if _, total, _ := strings.Cut(c.Text, "; "); total != tc.total {
				t.Errorf("%s: %q, want %q", name, c.Text, tc.total)
			}
		}
	}
}
