package options

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/sim"
)

// The kubelet's own collection, which runs every five minutes, spares a kept image. At a threshold
// the kubelet deletes it, and evicts no pod.
func TestKubeletSparesKeptImage(t *testing.T) {
	o := options(t)
	o.Profile = sim.KubeletProfile
	o.Configure = func(c *config.Config) { c.Images.Keep = []string{"*/model"} }
	n := start(t, o, `
filesystems: {node: {size: 512Mi}}
images: {model: {layers: {model: 100Mi}}, other: {layers: {other: 100Mi}}}
kubelet: {evictionHard: {nodefs.available: 50Mi}, imageGCHighThresholdPercent: 2, imageGCLowThresholdPercent: 1}
`)
	has := func(name string) bool {
		listed, err := n.Listed(t.Context())
		check(t, err)
		return listed[name]
	}
	n.run("bystander", "sleep 9999")
	n.await("the kubelet deletes the other image", 7*time.Minute, func() bool { <-time.After(time.Second); return !has("other") })
	if n.survives("bystander"); !has("model") {
		t.Fatal("the kept image was deleted")
	}
	n.leave(30 << 20)
	n.await("the kubelet deletes the kept image", 2*time.Minute, func() bool { return !has("model") })
	n.survives("bystander")
}
