package status

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/snapshot"
)

// TestBoundLayers: each writable layer is a bind mount from another disk, as with the proposed rw_path of containerd's
// overlayfs. It counts once, for that disk, which keeps its name when a layer goes.
func TestBoundLayers(t *testing.T) {
	t.Parallel()
	n := start(t, "node", "rw", "images")
	ctx, rw := t.Context(), n.Disks["rw"].Path()
	spec := n.PodSpec("bound")
	spec.Namespace = "shop"
	p, err := n.Client.Run(ctx, spec)
	testnode.Must(t, err, os.Mkdir(filepath.Join(rw, "snapshots"), 0o700))
	store := snapshot.NewStore(n.Client.Conn(), "k8s.io")
	var ids, mounts []string
	for _, name := range []string{"a", "b", "c"} {
		id, err := p.Create(ctx, pod.ContainerSpec{Name: name, Image: node.BusyboxImage, Command: []string{"sh", "-c", "exec 3>/big; fallocate -l 110M /big" + stay}})
		testnode.Must(t, err)
		folders, err := store.ContainerFolders(ctx, id)
		testnode.Must(t, err)
		layer := filepath.Dir(folders.Upper)
		source := filepath.Join(rw, "snapshots", filepath.Base(layer))
		testnode.Must(t, exec.CommandContext(ctx, "cp", "-a", layer, source).Run(), syscall.Mount(source, layer, "", syscall.MS_BIND, ""))
		t.Cleanup(func() { _ = syscall.Unmount(layer, syscall.MNT_DETACH) }) //nolint:errcheck // the first is gone by then
		_, err = n.Client.Runtime.StartContainer(ctx, &runtimeapi.StartContainerRequest{ContainerId: id})
		testnode.Must(t, err)
		ids, mounts = append(ids, id), append(mounts, layer)
	}
	counted := func(size string) {
		t.Helper()
		disk := regexp.QuoteMeta(rw)
		n.both(t, "status --all", `Layout: separate`, `\ncontainerfs +\S+ +`+disk+`\n`, `shop/bound +`+size+`\.\dMi +`+size,
			disk+`: containerfs\n[^\n]*\n +container layers +`+size+`\.\dMi[^\n]*\n +no owner +\d`)
	}
	counted("330")
	n.both(t, "status", `SHORT  \S+ \(writable layers\)[^\n]*\nWHO +shop/bound +330\.\dMi in 3 writable layers`)
	n.both(t, "du bound", `110\.0Mi +1 +\S+/big\n`)
	n.saysAlone(t, "du "+rw, works, `shop/bound`)
	stats, err := n.Client.Stats(ctx, ids[0])
	if got := stats.GetWritableLayer().GetFsId().GetMountpoint(); got != rw {
		t.Errorf("the kubelet is told %q, want %s: %v", got, rw, err)
	}
	testnode.Must(t, os.Remove(filepath.Join(mounts[0], "fs", "big")), syscall.Unmount(mounts[0], syscall.MNT_DETACH), n.Client.RemoveContainer(ctx, ids[0]))
	counted("220")
}
