package view

import (
	"encoding/json"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
)

// TestThresholdsAreTextInJSON: a client prints the thresholds that it was sent, also one that can't
// be met.
func TestThresholdsAreTextInJSON(t *testing.T) {
	t.Parallel()
	const want = `["nodefs.available \u003c 12.5% for 1m30s","imagefs.available \u003c 16106127361","containerfs.inodesFree: none"]`
	var list Thresholds
	if err := json.Unmarshal([]byte(want), &list); err != nil {
		t.Fatal(err)
	}
	if got, err := json.Marshal(list); err != nil || string(got) != want {
		t.Errorf("%s, %v", got, err)
	}
}

// TestThresholdsAreRead: marks can parse the engine's output.
func TestThresholdsAreRead(t *testing.T) {
	t.Parallel()
	for _, want := range []engine.Threshold{
		{Signal: engine.NodeFSAvailable, Value: engine.Value{Share: 0.1}},
		{Signal: engine.NodeFSAvailable, Value: engine.Value{Share: 0.125}, Grace: 2 * time.Minute},
		{Signal: engine.ImageFSInodesFree, Value: engine.Value{Share: 0.05}, Grace: time.Hour + time.Second},
		{Signal: engine.ContainerFSAvailable, Value: engine.Value{Quantity: resource.NewQuantity(3<<29, resource.BinarySI)}},
		{Signal: engine.ContainerFSAvailable, Value: engine.Value{Quantity: resource.NewQuantity(100e6, resource.DecimalSI)}, Grace: 90 * time.Second},
	} {
		got, ok := readThreshold(want.String())
		if !ok || !got.Same(want) {
			t.Errorf("%s: got %v, %t", want, got, ok)
		}
	}
	for _, none := range []string{"", "containerfs.available: none", "nodefs.available < ", "nodefs.available < x%", "nodefs.available < 1Gi for ever"} {
		if got, ok := readThreshold(none); ok {
			t.Errorf("%q is read as %s", none, got)
		}
	}
}
