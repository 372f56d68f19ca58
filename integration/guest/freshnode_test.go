package guest

import (
	"testing"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/guestnode"
)

// installAndReboot gives a plain node with the kubelet's default thresholds a disk for images, reboots it,
// has the kubelet evict a writer, and uninstalls.
func installAndReboot(t *testing.T, run *cleanup.Run, system guest.System) {
	o := withKubernetes(t, "CLEAVE_INSIDE_FRESH")
	o.Plain = true
	o.Configure = func(c *config.Config) { *c = config.Default() }
	guestnode.AddPodNetwork(&o, testnode.CNIPlugins(t))
	check(t, guestnode.ConfigureKubelet(&o, map[string]any{"containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock"}))
	o.Command += "\n" + guestnode.StartAtBoot
	options := prepare(t, system, "TestImagesBeforeReboot", o)
	options.OwnClock = true
	options.KeepDisks, options.KeepRoot = run.Dir(), true
	runGuest(t, run, options, "TestImagesBeforeReboot")

	options.Files = map[string]guest.File{}
	options.Command = "export CLEAVE_INSIDE_FRESH=1" + runInside("TestImagesAfterReboot")
	runGuest(t, run, options, "TestImagesAfterReboot")
}
