package status

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/snapshot"
)

// pullNode is a node that gets its images in all the ways that people have.
type pullNode struct {
	prunedNode
	store *snapshot.Store
	// hosts is the flag that leads ctr to the node's registry.
	hosts string
}

func pullsOn(t *testing.T, n *fullNode) pullNode {
	t.Helper()
	conn, err := upstream.Connect(n.Runtime.Socket(), upstream.Plain(n.Runtime.Socket()))
	hosts := t.TempDir()
	testnode.Must(t, err, n.Registry.WriteHosts(hosts))
	t.Cleanup(func() { testnode.Must(t, conn.Close()) })
	return pullNode{prunedNode{n, t}, snapshot.NewStore(conn, "k8s.io"), "--hosts-dir=" + hosts}
}

func (n pullNode) ctrCommand(args ...string) *exec.Cmd {
	n.t.Helper()
	path, err := bin.Path(n.t.Context(), "ctr")
	testnode.Must(n.t, err)
	return exec.CommandContext(n.t.Context(), path, append([]string{"-a", n.Runtime.Socket(), "-n", "k8s.io"}, args...)...)
}

func (n pullNode) ctr(args ...string) string {
	n.t.Helper()
	var problems strings.Builder
	cmd := n.ctrCommand(args...)
	cmd.Stderr = &problems
	out, err := cmd.Output()
	if err != nil {
		n.t.Fatalf("ctr %s: %v: %s", args, err, &problems)
	}
	return string(out)
}

// push puts an image into the registry, with layers of so many MiB.
func (n pullNode) push(ref string, sizes ...int64) *v1.Manifest {
	n.t.Helper()
	var layers []image.Layer
	for i, size := range sizes {
		layers = append(layers, image.Layer{Name: fmt.Sprint(filepath.Base(ref), i), Bytes: size << 20})
	}
	built, err := image.Payload(ref, layers)
	testnode.Must(n.t, err)
	_, errPush := n.Registry.Push(n.t.Context(), ref, built)
	manifest, err := built.Manifest()
	testnode.Must(n.t, errPush, err)
	return manifest
}

// stall begins a pull through the CRI that hangs at its second layer, and returns the snapshot for that.
func (n pullNode) stall(tag string, firstMiB int64) (unpacking snapshot.Layer, cancel func()) {
	n.t.Helper()
	layers := n.push(shopImages+tag, firstMiB, 1).Layers
	n.Registry.Stall(layers[1].Digest.String())
	ctx, stop := context.WithCancel(n.t.Context())
	began, ended := time.Now(), make(chan error, 1)
	go func() { _, err := n.Client.Pull(ctx, shopImages+tag); ended <- err }()
	testnode.AwaitTrue(n.t, "the first layer is unpacked", time.Minute, func() bool {
		pulls, err := n.store.Pulls(ctx, func(_ string, at time.Time) bool { return at.After(began) })
		testnode.Must(n.t, err)
		listed, _ := n.ctrCommand("snapshots", "ls").Output() //nolint:errcheck // it fails if one is committed meanwhile
		for line := range strings.Lines(string(listed)) {
			if f := strings.Fields(line); len(pulls) == 1 && len(f) == 4 && f[1] == pulls[0].Layers[1].ChainID {
				unpacking = snapshot.Layer{Snapshotter: "overlayfs", Key: f[0] + " " + f[1]}
			}
		}
		return unpacking.Key != ""
	})
	return unpacking, func() { stop(); <-ended } //nolint:errcheck // it is cancelled
}

// crash kills containerd in a pull, and starts it again.
func (n pullNode) crash(tag string, firstMiB int64) {
	n.t.Helper()
	unpacking, cancel := n.stall(tag, firstMiB)
	folders, err := n.store.Folders(n.t.Context(), unpacking)
	testnode.Must(n.t, err)
	// The kill can't be timed to hit the middle of a layer.
	testnode.Must(n.t, os.WriteFile(filepath.Join(folders.Upper, "half"), make([]byte, firstMiB<<20/2), 0o600), n.Runtime.Kill())
	cancel()
	testnode.Must(n.t, n.Runtime.Start(n.t.Context()))
	testnode.AwaitTrue(n.t, "containerd is back", time.Minute, func() bool {
		_, errStore := n.store.Version(n.t.Context())
		_, err := n.Client.Runtime.Version(n.t.Context(), nil)
		return errStore == nil && err == nil
	})
}

func (n pullNode) pullLeases() int { return strings.Count(n.ctr("leases", "ls"), "gc.expire") }

// content finds files of the content store.
func (n pullNode) content(pattern string) []string {
	n.t.Helper()
	found, err := filepath.Glob(filepath.Join(n.Runtime.Root(), "io.containerd.content.v1.content", pattern))
	testnode.Must(n.t, err)
	return found
}

func (n pullNode) backdate(paths ...string) {
	n.t.Helper()
	for _, path := range paths {
		testnode.Must(n.t, os.Chtimes(path, time.Time{}, time.Now().Add(-time.Hour)))
	}
}

// TestPulls has one node for all its parts.
func TestPulls(t *testing.T) {
	t.Parallel()
	n := start(t, "node")
	prunedNode{n, t}.schedule("bystander", "sleep 9999", "Running")
	t.Run("containerd is killed", func(t *testing.T) { pullsOn(t, n).afterCrash() })
	t.Run("files without an owner", func(t *testing.T) { pullsOn(t, n).strayFiles() })
	t.Run("what can be pulled again", func(t *testing.T) { pullsOn(t, n).origins() })
}

// afterCrash: the first answer names the broken pull, and its FIX frees that beside a pull that is only stalled.
func (n pullNode) afterCrash() {
	n.crash("broken", 120)
	_, cancel := n.stall("stalled", 20)
	defer func() {
		cancel()
		testnode.AwaitTrue(n.t, "containerd itself deletes a pull that the kubelet cancels", 30*time.Second, func() bool { return n.pullLeases() == 0 && n.content("ingest/*") == nil })
	}()
	n.backdate(n.content("ingest/*/*")...)
	n.saysAlone(n.t, "orphans", `broken pull with lease \S+ in namespace k8s.io: (299|300)\.\dMi`, `\n1 orphan`)
	verdict := n.saysAlone(n.t, "status", `WHO +broken pulls +(299|300)\.\dMi`, `images +4\d\.\dMi`, `LOOK +cleave orphans`)
	n.t.Log(verdict)
	n.runsFix(n.t, fixLine(n.t, verdict, `^cleave prune --yes .* 1 broken pull$`), n.Runtime.Root())
	if leases, downloads := n.pullLeases(), n.content("ingest/*"); leases != 1 || len(downloads) != 1 {
		n.t.Errorf("%d leases and the downloads %q are left, want those of the stalled pull", leases, downloads)
	}
}

// strayFiles: a file of the content store and a log folder go once they are old enough.
func (n pullNode) strayFiles() {
	testnode.Must(n.t, n.store.Collect(n.t.Context()), os.MkdirAll(filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "pods"), 0o755))
	blob := filepath.Join(n.content("blobs/sha256")[0], strings.Repeat("ab", 32))
	folder := filepath.Join(n.Cleave.Config().Filesystems.Logs, "shop_gone_11111111-1111-2222-3333-444455556666")
	log, data := filepath.Join(folder, "app", "0.log.20260101-000000.gz"), make([]byte, 8<<20)
	testnode.Must(n.t, os.MkdirAll(filepath.Dir(log), 0o755), os.WriteFile(log, data, 0o600), os.WriteFile(blob, data, 0o600))
	n.backdate(folder)
	n.prunes("", "")
	n.backdate(blob, log)
	n.prunes("--include rotated-logs", "2 leftovers")
}

// origins: a prune deletes what was pulled, however that was done, and nothing else.
func (n pullNode) origins() {
	for tag, command := range map[string]string{
		"transfer": "images pull", "local": "images pull --local", "fetched": "content fetch", "nameless": "images pull", "tagged": "images pull",
	} {
		n.push(shopImages+tag, 4)
		n.ctr(append(strings.Fields(command), n.hosts, shopImages+tag)...)
		testnode.AwaitTrue(n.t, "the CRI has adopted it", 30*time.Second, func() bool { return strings.Contains(n.ctr("images", "ls", "name=="+shopImages+tag), "=managed") })
	}
	n.ctr("images", "rm", shopImages+"nameless") // as after a removal that was killed
	n.ctr("images", "tag", shopImages+"tagged", shopImages+"by-hand")
	n.pull("twice", "twice", "untagged", "forced", "latest", "source")
	n.ctr("images", "tag", "--force", shopImages+"source", shopImages+"forced")
	n.push(shopImages+"latest", 2) // a tag that a pull has moved
	_, err := n.Client.Pull(n.t.Context(), shopImages+"latest")
	testnode.Must(n.t, err)
	n.ctr("images", "rm", shopImages+"untagged")
	n.importInto("k8s.io", "imported")
	n.importAsK3s("air-gap")

	var list store.Images
	out, err := n.alone(n.t, "images", "-o", "json").Output()
	testnode.Must(n.t, err, json.Unmarshal(out, &list))
	for tag, why := range map[string]string{"imported": "no registry", "air-gap": "imported from an archive", "tagged": "by its name " + shopImages + "by-hand"} {
		if !slices.ContainsFunc(list.Images, func(i store.Image) bool {
			return slices.Contains(i.Names, shopImages+tag) && strings.Contains(i.NotRepullable, why)
		}) {
			n.t.Errorf("image %s lacks the reason %q:\n%s", tag, why, out)
		}
	}
	n.prunes("", "9 unused images")
	n.hasImages("air-gap", "by-hand", "forced", "imported", "source", "tagged")
}

// importAsK3s leaves an image as k3s and rke2 do once its archive is gone: named by its digest too, with the labels of a
// pull on its blobs, and no longer pinned.
func (n pullNode) importAsK3s(tag string) {
	n.t.Helper()
	before := n.ctr("content", "ls", "-q")
	n.importInto("k8s.io", tag)
	target := regexp.MustCompile(`sha256:\w+`).FindString(n.ctr("images", "ls", "name=="+shopImages+tag))
	n.ctr("images", "label", shopImages+tag, "io.cattle.k3s.pinned=pinned")
	n.ctr("images", "label", "--replace-all", shopImages+tag, "io.cri-containerd.image=managed")
	n.ctr("images", "tag", "--local", shopImages+tag, "registry.lab/shop@"+target)
	testnode.Must(n.t, n.store.Collect(n.t.Context())) // the archive's index
	for digest := range strings.FieldsSeq(n.ctr("content", "ls", "-q")) {
		if !strings.Contains(before, digest) {
			n.ctr("content", "label", digest, "containerd.io/distribution.source.registry.lab=shop")
		}
	}
}

// TestBrokenPullsGoUnasked: reclaim.leftovers deletes the pulls of a killed containerd and of a killed ctr, and leaves a
// slow one of the same age.
func TestBrokenPullsGoUnasked(t *testing.T) {
	if os.Getenv(longEnv) == "" {
		t.Skip("takes a minute: `make test-status` runs it")
	}
	t.Parallel()
	n := pullsOn(t, startWith(t, func(c *config.Config) { c.Reclaim.Enabled, c.Reclaim.Leftovers = true, true }, "node"))
	n.crash("broken", 4)
	slow := n.push(shopImages+"slow", 1).Layers[0].Digest.String()
	live := n.ctrCommand("images", "pull", n.hosts, shopImages+"slow")
	testnode.Must(t, n.Registry.Slow(shopImages+"slow", time.Hour), live.Start())
	t.Cleanup(func() { t.Log("the slow pull:", live.Wait()) })
	testnode.AwaitTrue(n.t, "the slow pull downloads", time.Minute, func() bool { return strings.Contains(n.ctr("content", "active"), slow) })
	n.push(model, 16)
	ctr := n.ctrCommand("images", "pull", n.hosts, model)
	testnode.Must(t, n.Registry.Slow(model, 20*time.Second), ctr.Start())
	downloaded := func() bool {
		return slices.ContainsFunc(n.content("ingest/*/data"), func(path string) bool { bytes, _ := snapshot.BlocksOf(path); return bytes >= 1<<20 })
	}
	testnode.AwaitTrue(n.t, "ctr downloads", time.Minute, downloaded)
	testnode.Must(t, ctr.Process.Kill())
	if err, leases := ctr.Wait(), n.pullLeases(); leases < 2 {
		t.Fatalf("%d leases, want one for each ctr; ctr: %v", leases, err)
	}
	testnode.AwaitTrue(n.t, "two downloads are deleted", 150*time.Second, func() bool { return len(n.content("ingest/*")) <= 1 })
	n.saysAlone(t, "orphans", "No leftovers")
	if leases, active := n.pullLeases(), n.ctr("content", "active"); leases != 1 || !strings.Contains(active, slow) {
		t.Errorf("%d leases are left, want that of the slow pull:\n%s", leases, active)
	}
}
