package guest

import (
	"context"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/integration/largetree"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/guest"
)

// TestLargeTree has cleave count many files on cgroup v2, beside pods with little memory to spare. The files are made here,
// where that is quick, on a disk that they make short of inodes.
func TestLargeTree(t *testing.T) {
	run, system := lab(t)
	o := withKubernetes(t, "CLEAVE_INSIDE_LARGE_TREE")
	// Of the guest's 3 GiB that leaves the pods about 260 MiB. Their cgroup's limit is far above that: at it the guest would thrash.
	withChartPod(t, &o, "", map[string]any{"evictionHard": map[string]string{"memory.available": "420Mi"}, "systemReserved": map[string]string{"memory": "2300Mi"}})
	d, err := disk.Make(t.Context(), run.Dir(), disk.Spec{Name: "claims", SizeBytes: 128 << 20, MkfsArgs: []string{"-O", "^has_journal", "-b", "4096", "-N", "216000"}})
	check(t, err)
	check(t, largetree.Make(t.Context(), run, d.Path()+"/pvc-11111111-2222-3333-4444-555555555555_default_files", 200_000, 20))
	image := filepath.Join(t.TempDir(), "claims.img")
	check(t, exec.CommandContext(t.Context(), "sh", "-ec", `mount -o remount,ro "$1"; cp "$2" "$3"`, "sh", d.Path(), d.Image(), image).Run())
	check(t, d.Close(context.WithoutCancel(t.Context())))
	o.Files["/opt/claims.img"] = guest.File{Path: image}
	o.Command = "mkdir /claims; mount $(losetup --find --show --direct-io /opt/claims.img) /claims\n" + o.Command
	course(t, run, system, "TestLargeTree", o)
}
