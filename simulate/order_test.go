package simulate

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/lab/scenario"
)

// Each kind goes only when the lesser losses are not enough: an image, a dead container with the log of its crash, a
// bystander's rotated logs, an image that is to be kept.
func TestTheLeastLossGoesFirst(t *testing.T) {
	t.Parallel()
	const text = `
version: 1
lasts: 9m
filesystems: {node: {size: 20Gi, used: 8Gi}}
layout: {nodefs: node}
images:
  app: {layers: {base: 10Mi}}
  old: {layers: {old: 2Gi}, unusedFor: 24h}
  kept: {layers: {kept: 2Gi}, unusedFor: 48h}
pods:
  talks: {containers: {app: {image: app, writes: [{to: log, bytesPerSecond: 2Mi, until: 3m}]}}}
  crashes: {containers: {app: {image: app, exitsAfter: 5m, restartsAfter: 10s, writes: [{to: layer, atOnce: 2Gi}]}}}
  writes: {starts: 6m, containers: {app: {image: app, writes: [{to: layer, bytesPerSecond: 50Mi, atMost: %s}]}}}
kubelet: {evictionHard: {nodefs.available: 10%%}, imageGCHighThresholdPercent: 100, imageGCLowThresholdPercent: 99, containerLogMaxSize: 50Mi}
cleave: {keep: [kept]}
`
	order := []sim.What{sim.ImageRemoved, sim.DeadRemoved, sim.LogRemoved, sim.ImageRemoved}
	for written, want := range map[string][]sim.What{"500Mi": nil, "2500Mi": order[:1], "4500Mi": order[:2], "6500Mi": order} {
		s, err := scenario.Parse(written, fmt.Appendf(nil, text, written))
		if err != nil {
			t.Fatal(err)
		}
		result, err := sim.Play(World(s), sim.CleaveProfile)
		var got []sim.What
		for _, e := range result.Events {
			if slices.Contains(order, e.What) {
				got = append(got, e.What)
			}
		}
		if got = slices.Compact(got); err != nil || !slices.Equal(got, want) {
			t.Errorf("for %s: %q, %v; want %q", written, got, err, want)
		}
	}
}
