package status

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/integration/testnode"
	agentnode "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/du"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/reclaim/seen"
)

// containerd's folders below its root.
const (
	contentFolder  = "io.containerd.content.v1.content"
	databaseFolder = "io.containerd.metadata.v1.bolt"
	overlayFolder  = "io.containerd.snapshotter.v1.overlayfs"
	criFolder      = "io.containerd.grpc.v1.cri"
)

// twoDisks is a node that has containerd's root on the kubelet's disk, and its image layers on another.
type twoDisks struct {
	// split uses the split snapshotter.
	split bool
	// bound are the folders below containerd's root that are bind mounts from the image disk.
	bound    []string
	reclaims bool
}

func (d twoDisks) start(t *testing.T) prunedNode {
	t.Helper()
	var mounts []string
	bind := func(disks map[string]*disk.Disk, name, at string) {
		source := filepath.Join(disks["images"].Path(), "containerd", name)
		testnode.Must(t, os.MkdirAll(source, 0o700), os.MkdirAll(at, 0o700), syscall.Mount(source, at, "", syscall.MS_BIND, ""))
		mounts = append(mounts, at)
	}
	n := &fullNode{}
	o := node.Options{
		Cleave: cleave.Path(t),
		Disks:  []disk.Spec{{Name: "node", SizeBytes: 256 << 20}, {Name: "images", SizeBytes: 512 << 20}},
		Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) {
			o.Root = filepath.Join(disks["node"].Path(), "containerd")
			for _, name := range d.bound {
				bind(disks, name, filepath.Join(o.Root, name))
			}
		},
		Configure: func(c *config.Config, disks map[string]*disk.Disk) {
			c.Filesystems.NodeFS, c.Filesystems.Logs = filepath.Join(disks["node"].Path(), "kubelet"), filepath.Join(disks["node"].Path(), "pods")
			c.Reclaim.Enabled, c.Reclaim.Evict, c.Images.RoomBeforePull = d.reclaims, d.reclaims, d.reclaims
			if d.split && len(d.bound) > 0 {
				bind(disks, "snapshotter", filepath.Dir(c.Snapshotter.Database))
			}
		},
		Before: func(ctx context.Context, started *node.Node) (err error) {
			c := started.Cleave.Config()
			if d.split && len(d.bound) > 0 { // the snapshotter begins on an empty root; the mounts follow
				testnode.Must(t, os.Rename(filepath.Join(started.Disks["images"].Path(), "containerd"), filepath.Join(c.Snapshotter.ImageRoot, "containerd")))
			}
			n.api, err = testnode.FakeKubelet(ctx, t, started, c.Filesystems.NodeFS, c.Filesystems.Logs, map[string]any{
				"evictionHard": map[string]string{"nodefs.available": "40%", "imagefs.available": "40%"}, "imageMinimumGCAge": "1ms",
			})
			return err
		},
	}
	if d.split {
		o.Split = &node.SplitOptions{Images: "images", Containers: "node", Database: "node"}
	}
	n.Node = testnode.Start(t, o)
	t.Cleanup(func() { // before the disks are removed
		for _, path := range mounts {
			testnode.Must(t, syscall.Unmount(path, syscall.MNT_DETACH))
		}
	})
	testnode.Pull(t.Context(), t, n.Client, node.BusyboxImage)
	return prunedNode{n, t}
}

// sized puts an image into the registry whose download and whose layer each have so many MiB, and returns its name.
func (n prunedNode) sized(mebibytes int64) string {
	n.t.Helper()
	tag := fmt.Sprintf("%02d", mebibytes)
	built, err := image.Payload(tag, []image.Layer{{Name: tag, Bytes: mebibytes << 20}})
	testnode.Must(n.t, err)
	n.Push(n.t.Context(), n.t, shopImages+tag, built)
	return shopImages + tag
}

// writesPastTheLine has four unused images pulled, and starts a pod. write lets that take the kubelet's disk 14 MiB
// below its threshold.
func (n prunedNode) writesPastTheLine() (write func()) {
	t := n.t
	t.Helper()
	for _, size := range []int64{8, 4, 32, 16} {
		testnode.Pull(t.Context(), t, n.Client, n.sized(size))
	}
	uid := n.fullNode.schedule(t, "writer", "0", "touch /data/ready; until [ -e /data/go ]; do sleep 0.2; done; fallocate -l 24M /data/big; touch /data/done"+stay)
	volume := filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "pods", uid, "volumes", "kubernetes.io~empty-dir", "data")
	awaitFile(t, filepath.Join(volume, "ready"))
	// What the host has written is no growth to a cleave that starts later.
	testnode.Must(t, n.Cleave.Stop(t.Context()), os.Remove(filepath.Join(n.Cleave.Config().StateDir, "decisions.state")))
	// With a complete record of calls it need not watch them for two minutes before it deletes an image.
	store, err := seen.Open(n.Cleave.Config().StateDir)
	testnode.Must(t, err)
	testnode.Must(t, store.Save(nil, true), store.Close())
	top := n.Disks["node"].Path()
	testnode.Leave(t, filepath.Join(top, "ballast"), testnode.SpaceOf(t, top).CapacityBytes*4/10+10<<20)
	testnode.Must(t, n.Cleave.Start(t.Context()))
	_, err = n.until(t, patience, func(s view.Status) error {
		if r := s.Reclaim; r == nil || r.LookedAt == nil || r.Problem != "" || s.FiguresSince == nil || len(r.Disks) == 0 {
			return fmt.Errorf("cleave does not decide yet: %+v", r)
		}
		return nil
	})
	testnode.Must(t, err)
	return func() { testnode.Must(t, os.WriteFile(filepath.Join(volume, "go"), nil, 0o600)) }
}

// TestImagesGoForTheDiskOfTheirDownloads: on a split node the content store is on the kubelet's disk. When a pod makes that
// short, the image goes that frees most there, and the pod stays. A pull gets room in the same way.
func TestImagesGoForTheDiskOfTheirDownloads(t *testing.T) {
	t.Parallel()
	n := twoDisks{split: true, reclaims: true}.start(t)
	write := n.writesPastTheLine()
	n.soon(t, "plan", `If nodefs.available were short:\n(?:[^I].*\n)*  \S+:32 .* 32\.0Mi\n  \S+:16 .*\n  \S+:08 .*\n  \S+:04 .*\nunused images: 4 to delete, to free 60\.\dMi`)
	n.hasImages("04", "08", "16", "32")

	write()
	n.soon(t, "timeline --output json", `unused images: 1 of 1 deleted`)
	n.hasImages("04", "08", "16")

	testnode.Pull(t.Context(), t, testnode.Dial(t, n.Cleave.Endpoint()), n.sized(24))
	n.hasImages("04", "08", "24")

	p, err := n.api.Pod(t.Context(), "shop", "writer")
	testnode.Must(t, err)
	space := testnode.SpaceOf(t, n.Disks["node"].Path())
	if s := testnode.Status(t.Context(), t, n.Cleave); p.Status.Phase != corev1.PodRunning || s.Reclaim.Counts.Evicted > 0 || space.AvailableBytes < space.CapacityBytes*4/10 {
		t.Errorf("the pod is %s, %d were evicted, and the disk has %+v", p.Status.Phase, s.Reclaim.Counts.Evicted, space)
	}
	testnode.Must(t, explain.Replay(t.Output(), filepath.Join(n.Cleave.Config().StateDir, "flight.rec")))
}

// TestImagesStayForADiskWithoutTheirBytes: with the content store on the image disk, the same pod goes, and no image.
func TestImagesStayForADiskWithoutTheirBytes(t *testing.T) {
	t.Parallel()
	n := twoDisks{split: true, reclaims: true, bound: []string{contentFolder, databaseFolder}}.start(t)
	write := n.writesPastTheLine()
	n.soon(t, "plan", `If nodefs.available were short:\n(?:[^Iu].*\n)*If imagefs.available were short:\n(?:.*\n)*unused images: 4 to delete, to free 120\.\dMi`)
	write()
	_, err := n.until(t, patience, func(s view.Status) error {
		if s.Reclaim.Counts.Evicted == 0 {
			return errors.New("no pod is evicted:\n" + strings.Join(s.Verdict(*s.Reclaim.LookedAt), "\n"))
		}
		return nil
	})
	testnode.Must(t, err)
	n.hasImages("04", "08", "16", "32")
}

// TestBoundFolders: containerd's folders are bind mounts from the image disk, and its root is not. Each counts for
// that disk, once.
func TestBoundFolders(t *testing.T) {
	t.Parallel()
	for name, d := range map[string]twoDisks{
		"split":       {split: true, bound: []string{contentFolder, databaseFolder}},
		"both layers": {bound: []string{contentFolder, databaseFolder, overlayFolder, criFolder}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := d.start(t)
			ctx, top := t.Context(), n.Disks["images"].Path()
			testnode.Pull(ctx, t, n.Client, n.sized(32))
			n.run(ctx, t, "idle", "true"+stay)
			folders := map[string]string{contentFolder: agentnode.ClassContent, databaseFolder: agentnode.ClassDatabase, criFolder: agentnode.ClassRuntime}
			for folder := range folders { // so that none is too small to be missed
				testnode.Allocate(t, filepath.Join(n.Runtime.Root(), folder, "filler"), 12<<20)
			}
			if d.split {
				testnode.Allocate(t, filepath.Join(filepath.Dir(n.Cleave.Config().Snapshotter.Database), "filler"), 12<<20)
			}
			testnode.Must(t, n.Cleave.Stop(ctx))
			testnode.Allocate(t, filepath.Join(top, "stray"), 8<<20)
			testnode.Must(t, n.Cleave.Start(ctx))

			counted := func(s view.Status) (faults error) {
				for _, f := range s.Filesystems {
					onImages := slices.Contains(f.Roles, "imagefs")
					for folder, class := range folders {
						var want uint64
						if slices.Contains(d.bound, folder) == onImages && (onImages || slices.Contains(f.Roles, "nodefs")) {
							var err error
							want, _, err = du.Measure(ctx, filepath.Join(n.Runtime.Root(), folder))
							testnode.Must(t, err)
						}
						if folder == databaseFolder && d.split && onImages {
							own, _, err := du.Measure(ctx, filepath.Dir(n.Cleave.Config().Snapshotter.Database))
							testnode.Must(t, err)
							want += own
						}
						if got := f.BytesOf(class); max(got-int64(want), int64(want)-got) > 1<<20 {
							faults = errors.Join(faults, fmt.Errorf("%s has %d bytes of %s, want %d", f.Roles, got, class, want))
						}
					}
					if rest := f.UnattributedBytes >> 20; onImages && (rest < 7 || rest > 10) || slices.Contains(f.Roles, "nodefs") && (rest < -1 || rest > 2) {
						faults = errors.Join(faults, fmt.Errorf("%s has %d bytes without an owner", f.Roles, f.UnattributedBytes))
					}
				}
				if len(s.Filesystems) < 2 {
					return errors.New("the disks are not known")
				}
				return faults
			}
			_, err := n.until(t, findLimit, counted)
			out, errAlone := n.alone(t, "status", "--output", "json").Output()
			var alone view.Status
			testnode.Must(t, err, errAlone, json.Unmarshal(out, &alone))
			testnode.Must(t, counted(alone))

			// Of a short disk, WHO names the largest of what has no owner.
			testnode.Must(t, n.Cleave.Stop(ctx)) // or it may name this test as the writer
			testnode.Leave(t, filepath.Join(top, "ballast"), 190<<20)
			testnode.Must(t, n.Cleave.Start(ctx))
			const who = `WHO +no owner[^\n]*/ballast[^\n]*\n +images +8\d\.\dMi`
			for _, text := range []string{n.saysAlone(t, "status", who), n.soon(t, "status", who)} {
				if regexp.MustCompile(`WHO +no owner[^\n]*(/containerd|/snapshots)`).MatchString(text) {
					t.Errorf("one of containerd's folders is named as having no owner:\n%s", text)
				}
			}
			n.saysAlone(t, "du "+top, works, `/containerd/`+contentFolder+`[^\n]*\(images\)`)

			testnode.Must(t, os.Remove(filepath.Join(n.Runtime.Root(), contentFolder, "filler")))
			p := n.prunes("", "1 unused image")
			for _, on := range p.Disks {
				if got := on.Expected.Bytes >> 20; got != 0 && (got != 64 || on.Gained.Bytes>>20 < 63) {
					t.Errorf("want 64 MiB on one disk, and nothing on the other: %+v", p.Disks)
				}
			}
		})
	}
}
