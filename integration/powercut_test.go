package integration

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	bolt "go.etcd.io/bbolt"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/pod"
)

// TestPowerCutWithDiscardedLayers: a pulled image whose layer can't be unpacked again becomes
// absent, although a container of the last boot holds it, and a pull repairs it. An imported image
// stays.
func TestPowerCutWithDiscardedLayers(t *testing.T) {
	t.Parallel()
	cleave.Path(t) // before the time limit starts
	n := prepareSplit(t, disk.Ext4)
	ctx := bounded(t)
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n.discardLayers(ctx, t)
	n.migrate(ctx, t, 0)
	const pulled, imported = "registry.example/pulled:1", "registry.example/imported:1"
	made, err := image.Busybox(ctx, image.Config{Files: map[string]string{"/own": pulled}})
	check(made, err)
	check(n.Registry.Push(ctx, pulled, made))
	testnode.Pull(ctx, t, n.Client, pulled)
	made, err = image.Busybox(ctx, image.Config{Files: map[string]string{"/own": imported}})
	check(made, err)
	file := filepath.Join(n.Run.Dir(), "imported.tar")
	check(file, image.Save(file, imported, made))
	ctr, err := bin.Path(ctx, "ctr")
	check(ctr, err)
	check(exec.CommandContext(ctx, ctr, "-a", n.Runtime.Socket(), "-n", "k8s.io", "images", "import", "--local", "--snapshotter", "cleave", "--discard-unpacked-layers", file).Output())
	p, err := n.Client.Run(ctx, n.PodSpec("pod"))
	check(p, err)
	old, err := p.Start(ctx, pod.ContainerSpec{Name: "old", Image: pulled, Command: []string{"sh", "-c", "exit 0"}})
	check(old, err)
	check(n.Client.Wait(ctx, old))
	n.collect(ctx, t)

	n.stop(t, syscall.SIGTERM)
	check(nil, n.loseInPowerCut("own"))
	n.start(ctx, t)
	check(nil, n.Runtime.Restart(ctx))
	eventually(ctx, t, "one layer to be removed and one to be kept", func() (string, bool) {
		s := n.status(ctx, t).Store.PowerCut
		return fmt.Sprintf("%+v", s), s != nil && s.Doubtful == 0 && s.Kept == 1
	})
	eventually(ctx, t, "the pulled image to be absent", func() (string, bool) {
		answer, err := n.Client.Images.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: pulled}})
		return fmt.Sprint(answer, err), err == nil && answer.GetImage() == nil
	})
	testnode.Pull(ctx, t, n.Client, pulled)
	for name, want := range map[string]string{pulled: pulled, imported: ""} {
		id, err := p.Start(ctx, pod.ContainerSpec{Name: strings.TrimSuffix(filepath.Base(name), ":1"), Image: name, Command: []string{"sleep", "100000"}})
		check(id, err)
		if got, err := n.Client.Exec(ctx, id, "cat", "/own"); err != nil || got != want {
			t.Errorf("the file of %s is %q, %v; want %q", name, got, err, want)
		}
	}
	// The kubelet still asks about the old container, and removes it.
	check(n.Client.Runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: old}))
	check(n.Client.Runtime.ListContainerStats(ctx, &runtimeapi.ListContainerStatsRequest{}))
	check(n.Client.Runtime.RemoveContainer(ctx, &runtimeapi.RemoveContainerRequest{ContainerId: old}))
}

// loseInPowerCut empties a file in each layer that has it, and notes in the stopped snapshotter's
// database that an earlier boot has left these layers unsynced.
func (n *splitNode) loseInPowerCut(name string) error {
	files, err := filepath.Glob(filepath.Join(n.cfg.Snapshotter.ImageRoot, "snapshots", "*", "diff", name))
	if err != nil {
		return err
	}
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return err
	}
	db, err := bolt.Open(n.cfg.Snapshotter.Database, 0o600, nil)
	if err != nil {
		return err
	}
	return errors.Join(db.Update(func(tx *bolt.Tx) error {
		b := tx.Bucket([]byte("cleave"))
		err := b.Put([]byte("doubted"), bytes.TrimSpace(boot))
		for _, file := range files {
			id := filepath.Base(filepath.Dir(filepath.Dir(file)))
			err = errors.Join(err, os.Truncate(file, 0), b.Bucket([]byte("unsynced")).Put([]byte(id), []byte("earlier")))
		}
		return err
	}), db.Close())
}
