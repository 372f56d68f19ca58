package status

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/fuse"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
)

var oneDisk = layout{disks: []disk.FS{disk.Ext4}}

// TestRuntimeStateIsFull: containerd's state folder is a small tmpfs, as /run is, and a container's
// log of the runtime fills it. No pod starts.
func TestRuntimeStateIsFull(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, layout{disks: oneDisk.disks, stateBytes: 8 << 20})
	n.start(t, "probed", node.BusyboxImage, "exec sleep 1000")
	list, err := n.Client.Runtime.ListContainers(t.Context(), &runtimeapi.ListContainersRequest{})
	testnode.Must(t, err)
	log := filepath.Join(n.Runtime.State(), "io.containerd.runtime.v2.task", "k8s.io", list.GetContainers()[0].GetId(), "log.json")
	if err := os.WriteFile(log, make([]byte, 8<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("filling the state folder: %v", err)
	}
	n.prints(t, `^SHORT  tmpfs on`, "status")
	if _, err := n.Client.Run(t.Context(), n.PodSpec("next")); err == nil {
		t.Fatal("a pod has started")
	}
	n.prints(t, `(?s)^SHORT  tmpfs on \S+ \(in memory: containerd's state\).*WHO    containerd .*log\.json \S+ \(for shop/probed\).*FAILED \S+ RunPodSandbox: .*no space left`, "status")
	if out, err := testnode.Output(t.Context(), n.Cleave, "doctor"); err == nil || !regexp.MustCompile(`fail +disks +tmpfs on`).MatchString(out) {
		t.Errorf("cleave doctor: %v\n%s", err, out)
	}
}

// TestKubeletHasAnotherRoot: cleave follows the kubelet to its disk and says so; doctor does that alone, too.
func TestKubeletHasAnotherRoot(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, layout{disks: []disk.FS{disk.Ext4, disk.Ext4}, on: map[area]int{kubeletRoot: 1}, misconfigured: true})
	n.start(t, "etl", node.BusyboxImage, "fallocate -l 220M /scratch/spill"+stay)
	n.prints(t, `(?s)^SHORT .*WHO    shop/etl .*! nodefs: the kubelet's --root-dir is \S+, but filesystems.nodefs is`, "status")
	for range 2 {
		if out, _ := testnode.Output(t.Context(), n.Cleave, "doctor"); !regexp.MustCompile(`(?s)fail +disks.*warn +layout .*--root-dir`).MatchString(out) { //nolint:errcheck // it fails
			t.Errorf("cleave doctor:\n%s", out)
		}
		testnode.Must(t, n.Cleave.Stop(t.Context()))
	}
}

// TestVolumeWithItsOwnDisk: a volume as TopoLVM makes one is watched, and is not the node's own disk.
func TestVolumeWithItsOwnDisk(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, layout{disks: []disk.FS{disk.Ext4, disk.XFS}})
	at := filepath.Join(n.volumeOf("db", "kubernetes.io~csi", "pv-7"), "mount")
	n.mount(t, n.tops[1], at, "", syscall.MS_BIND, "")
	n.start(t, "db", node.BusyboxImage, "fallocate -l 200M /data/table"+stay, &runtimeapi.Mount{HostPath: at, ContainerPath: "/data"})
	n.prints(t, `^SHORT  \S+ \(local volumes\).* does not watch this disk.*\nWHO    shop/db +\S+ in volume pv-7(, \+.*\nGROWS  shop/db grew .*)?\nNEXT   nothing is deleted`, "status")
	n.prints(t, `/mount/table`, "du", "db")
}

// TestHostPathThatHangs: a pod's hostPath has a filesystem in it that never answers. The disk around it
// is still explained, also after a restart, and nothing asks that filesystem.
func TestHostPathThatHangs(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, oneDisk)
	folder := filepath.Join(n.paths[hostData], "cache")
	testnode.Must(t, os.MkdirAll(filepath.Join(folder, "remote"), 0o755))
	n.start(t, "cache", node.BusyboxImage, "until [ -e /data/go ]; do sleep 0.2; done; dd if=/dev/zero of=/data/blob bs=1M count=190"+stay,
		&runtimeapi.Mount{HostPath: folder, ContainerPath: "/data"})
	hung, err := fuse.New(filepath.Join(folder, "remote"), fuse.Hangs)
	testnode.Must(t, err, os.WriteFile(filepath.Join(folder, "go"), nil, 0o600))
	defer func() { testnode.Must(t, hung.Close()) }()
	n.prints(t, `WHO    shop/cache +190.0Mi in hostPath`, "status")
	n.prints(t, `written to hostPath \S+ +190.0Mi`, "du", "cache")
	testnode.Must(t, n.Cleave.Stop(t.Context()), n.Cleave.Start(t.Context()))
	n.prints(t, `WHO    shop/cache +190.0Mi in hostPath`, "status")
	if asked := hung.Asked(); asked > 0 {
		t.Errorf("it was asked %d times", asked)
	}
}

// TestImportedImage: an image that no registry has is pinned for the kubelet until its disk is nearly short.
// The status warns before, and the timeline has the loss.
func TestImportedImage(t *testing.T) {
	t.Parallel()
	const name = "registry.lab/built-here:dev"
	n, ctx := startLaidOut(t, oneDisk), t.Context()
	built, err := image.Payload("runner", []image.Layer{{Name: "tool", Bytes: 1 << 20}})
	testnode.Must(t, err)
	archive := filepath.Join(t.TempDir(), "image.tar")
	ctr, err := bin.Get(ctx, os.Stderr, "ctr")
	testnode.Must(t, err, image.Save(archive, name, built))
	if out, err := exec.CommandContext(ctx, ctr[0], "--address", n.Runtime.Socket(), "--namespace", "k8s.io", "images", "import", "--all-platforms", archive).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	pinned := func(want bool) {
		t.Helper()
		_, err := n.until(t, patience, func(view.Status) error {
			list, err := n.Client.Images.ListImages(ctx, &runtimeapi.ListImagesRequest{})
			for _, i := range list.GetImages() {
				if imported := slices.Contains(i.GetRepoTags(), name); i.GetPinned() != (imported && want) {
					err = fmt.Errorf("%v: pinned is %t", i.GetRepoTags(), i.GetPinned())
				}
			}
			return err
		})
		testnode.Must(t, err)
	}
	pinned(true)
	n.leave(t, containerdRoot, 10<<20)
	n.prints(t, `(?s)^No disk is short.*IMAGES unused, and can't be pulled again: `+name+`; they are deleted last`, "status")
	pinned(true)
	testnode.Must(t, os.WriteFile(filepath.Join(n.tops[0], "more"), make([]byte, 7<<20), 0o600))
	pinned(false)
	n.prints(t, `(?s)^No disk is short.*the kubelet may delete them`, "status")
	_, err = n.Client.Images.RemoveImage(ctx, &runtimeapi.RemoveImageRequest{Image: &runtimeapi.ImageSpec{Image: name}})
	testnode.Must(t, err)
	n.prints(t, `lost +image `+name+` was deleted`, "timeline")
}

// TestForecast: a service writes slowly and steadily.
func TestForecast(t *testing.T) {
	t.Parallel()
	if os.Getenv(longEnv) == "" {
		t.Skip("takes minutes: `make test-status` runs it")
	}
	n := startLaidOut(t, oneDisk)
	n.service(t, "leak.service", "while :; do dd if=/dev/zero bs=128k count=1 2>/dev/null; sleep 1; done >"+n.paths[hostData]+"/trace.log")
	soon := regexp.MustCompile(`SOON   \S+ \(.*\) will be short in [12]\d min: \+4\d\d\.\dMi an hour over the last . min; growing fastest: leak\.service`)
	_, err := n.until(t, 2*patience, func(s view.Status) error {
		if text := strings.Join(s.Verdict(time.Now()), "\n"); !soon.MatchString(text) {
			return errors.New(text)
		}
		if disks := s.Disks(); !slices.ContainsFunc(disks, func(d gateway.Disk) bool { return d.Grower == "leak.service" && d.ShortInSeconds != nil }) {
			return fmt.Errorf("kubectl cleave gets %+v", disks)
		}
		return nil
	})
	testnode.Must(t, err)
	if metrics, err := n.Cleave.Metrics(t.Context()); err != nil || !regexp.MustCompile(`cleave_filesystem_short_in_seconds\{.*grower="leak.service"`).MatchString(metrics) {
		t.Errorf("no forecast among the metrics: %v", err)
	}
}

// TestReaderOfDeletedFile: a log shipper still reads a deleted log. That is the file of the service that writes
// it, and the shipper's only once that has ended.
func TestReaderOfDeletedFile(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, oneDisk)
	logs := filepath.Join(n.paths[hostData], "log")
	testnode.Must(t, os.MkdirAll(logs, 0o755), os.WriteFile(filepath.Join(logs, "syslog"), nil, 0o600))
	n.start(t, "shipper", node.BusyboxImage, "exec 3</logs/syslog; touch /scratch/ready"+stay, &runtimeapi.Mount{HostPath: logs, ContainerPath: "/logs", Readonly: true})
	n.awaitReady(t, "shipper")
	n.service(t, "logger.service", "cd "+logs+"; sleep 1; exec 4>>syslog; rm syslog; dd if=/dev/zero bs=1M count=190 >&4; until [ -e stop ]; do sleep 0.2; done")
	never := regexp.MustCompile(`shop/shipper +[\d.]+Mi`)
	for _, who := range []string{`logger\.service`, `shop/shipper`} {
		want := regexp.MustCompile(`WHO    ` + who + ` +190\.0Mi in deleted files`)
		_, err := n.until(t, patience, func(s view.Status) error {
			text := strings.Join(s.Verdict(time.Now()), "\n")
			if who != "shop/shipper" && never.MatchString(text) {
				t.Fatalf("the reader is charged:\n%s", text)
			}
			if !want.MatchString(text) {
				return errors.New(text)
			}
			return nil
		})
		testnode.Must(t, err, os.WriteFile(filepath.Join(logs, "stop"), nil, 0o600))
	}
}

// TestEmptyFiles: a service uses up the inodes of a hostPath's disk. The disk, and a volume on it, stay known
// after their pod is gone. They and the service are also known after a handover and a crash.
func TestEmptyFiles(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, layout{disks: []disk.FS{disk.Ext4, disk.Ext4, disk.Ext4}, on: map[area]int{hostData: 1, volumeData: 2}})
	queue, volume := filepath.Join(n.paths[hostData], "queue"), filepath.Join(n.paths[volumeData], "pvc-0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0_shop_data")
	testnode.Must(t, os.MkdirAll(queue, 0o755), os.MkdirAll(volume, 0o755))
	n.start(t, "db", node.BusyboxImage, "fallocate -l 200M /data/table"+stay,
		&runtimeapi.Mount{HostPath: n.paths[hostData], ContainerPath: "/host"}, &runtimeapi.Mount{HostPath: volume, ContainerPath: "/data"})
	n.prints(t, `(?s)WHO    shop/db +200.0Mi in claim shop/data.*\nhostPath `, "status", "--all")
	n.service(t, "mail.service", "cd "+queue+"; i=0; while true >msg$i; do i=$((i+1)); [ $((i%4000)) = 0 ] && sleep 0.3; done")
	const short = `(?s)SHORT [^\n]*inodes free[^\n]*\nWHO    mail\.service +\d+ inodes`
	n.prints(t, short, "status")
	pods, err := n.Client.Runtime.ListPodSandbox(t.Context(), &runtimeapi.ListPodSandboxRequest{})
	testnode.Must(t, err)
	_, err = n.Client.Runtime.RemovePodSandbox(t.Context(), &runtimeapi.RemovePodSandboxRequest{PodSandboxId: pods.GetItems()[0].GetId()})
	testnode.Must(t, err)
	known := func() {
		t.Helper()
		n.prints(t, `WHO    /\S+ +200.0Mi in claim shop/data`, "status")
		n.prints(t, short, "status")
	}
	known()
	old, err := n.Cleave.HandOver(t.Context())
	testnode.Must(t, err)
	testnode.Must(t, old(t.Context()))
	known()
	testnode.Must(t, n.Cleave.Kill(t.Context()), n.Cleave.Start(t.Context()))
	known()
}

// TestWriterAfterManyFiles: measuring a service's many files is followed by a long rest. A pod that begins to
// write meanwhile is found all the same.
func TestWriterAfterManyFiles(t *testing.T) {
	t.Parallel()
	if os.Getenv(longEnv) == "" {
		t.Skip("takes minutes: `make test-status` runs it")
	}
	n := startLaidOut(t, layout{disks: []disk.FS{disk.Ext4, memory}, on: map[area]int{hostData: 1}})
	queue, cache := filepath.Join(n.paths[hostData], "queue"), filepath.Join(n.paths[hostData], "cache")
	testnode.Must(t, os.MkdirAll(queue, 0o755), os.MkdirAll(cache, 0o755))
	n.start(t, "writer", node.BusyboxImage, "cd /data; until [ -e go ]; do sleep 0.2; done; for i in $(seq 38); do dd if=/dev/zero of=part$i bs=1M count=5; sleep 0.5; done"+stay,
		&runtimeapi.Mount{HostPath: cache, ContainerPath: "/data"})
	n.service(t, "mail.service", "cd "+queue+"; i=0; while [ $i -lt 300000 ]; do true >msg$i; i=$((i+1)); [ $((i%20000)) = 0 ] && sleep 1; done")
	_, err := n.until(t, patience, hasClass(nodestate.ClassHost, 0, 200_000))
	testnode.Must(t, err, os.WriteFile(filepath.Join(cache, "go"), nil, 0o600))
	_, err = n.until(t, findLimit, hasClass(nodestate.ClassHostPath, 100<<20, 0))
	testnode.Must(t, err)
}

// TestWriterAfterSpaceWasFreed: a pod writes less than the host has just deleted.
func TestWriterAfterSpaceWasFreed(t *testing.T) {
	t.Parallel()
	if os.Getenv(longEnv) == "" {
		t.Skip("`make test-status` runs it")
	}
	n := startLaidOut(t, layout{disks: []disk.FS{disk.Ext4, memory}, on: map[area]int{hostData: 1}})
	old, cache := filepath.Join(n.paths[hostData], "old"), filepath.Join(n.paths[hostData], "cache")
	testnode.Must(t, os.MkdirAll(cache, 0o755))
	n.start(t, "writer", node.BusyboxImage, "cd /data; until [ -e go ]; do sleep 0.2; done; for i in $(seq 24); do dd if=/dev/zero of=part$i bs=1M count=5; sleep 0.5; done"+stay,
		&runtimeapi.Mount{HostPath: cache, ContainerPath: "/data"})
	n.service(t, "burst.service", "sleep 8; fallocate -l 150M "+old+"; sleep 7; rm "+old+"; touch "+filepath.Join(cache, "go"))
	_, err := n.until(t, patience, hasClass(nodestate.ClassHostPath, 60<<20, 0))
	testnode.Must(t, err)
}

// hasClass checks that some filesystem has so much of a class of data.
func hasClass(class string, bytes, inodes uint64) func(view.Status) error {
	return func(s view.Status) error {
		for _, f := range s.Filesystems {
			if slices.ContainsFunc(f.Classes, func(c nodestate.ClassUsage) bool { return c.Class == class && c.Bytes >= bytes && c.Inodes >= inodes }) {
				return nil
			}
		}
		return fmt.Errorf("too little is %s: %+v", class, s.Filesystems)
	}
}
