package checks

import (
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/snapshot"
)

func TestOnlySplitIsWritten(t *testing.T) {
	t.Parallel()
	containers := []*runtimeapi.Container{
		{Id: "runs", State: runtimeapi.ContainerState_CONTAINER_RUNNING},
		{Id: "ended", State: runtimeapi.ContainerState_CONTAINER_EXITED},
	}
	for _, tc := range []struct {
		name string
		// usual is the snapshotter of a new pod. The layer of class and id is on overlayfs.
		usual string
		class snapshot.Class
		id    string
		want  bool
	}{
		{"a container from before the move has ended", "cleave", snapshot.Container, "ended", true},
		{"only its sandbox is left", "cleave", snapshot.Sandbox, "pod", true},
		{"it still runs", "cleave", snapshot.Container, "runs", false},
		{"the runtime does not list it", "cleave", snapshot.Container, "unknown", false},
		{"two other snapshotters", "native", snapshot.Container, "ended", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			layers := []snapshot.Layer{
				{Snapshotter: tc.usual, Class: snapshot.Sandbox, ContainerID: "new"},
				{Snapshotter: "overlayfs", Class: tc.class, ContainerID: tc.id},
			}
			if got := onlySplitIsWritten(layers, containers); got != tc.want {
				t.Errorf("got %t, want %t", got, tc.want)
			}
		})
	}
}
