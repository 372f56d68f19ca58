// Package status tests the first screen of `cleave status` on nodes with a full disk: it names the
// disk, who fills it, and what comes next. It also tests the history, and the page in a browser. It
// needs root; containerd is pinned in integration/toolchain.
package status

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/fakekubelet"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/podapi"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/wait"
)

var update = flag.Bool("update", false, "write the golden files anew")

func TestMain(m *testing.M) {
	cleanup.Main()
	fakekubelet.Main()
	os.Exit(program.Run(m, cleave))
}

var cleave = program.Cleave(false)

// patience limits how long a situation is waited for.
const patience = 3 * time.Minute

// longEnv switches on what takes minutes.
const longEnv = "CLEAVE_STATUS"

const model = "registry.lab/model:1"

// fullNode is a node whose kubelet evicts below 40 %.
type fullNode struct {
	*testnode.Node
	api *podapi.Client
}

func start(t *testing.T, disks ...string) *fullNode {
	t.Helper()
	return startWith(t, func(*config.Config) {}, disks...)
}

func startWith(t *testing.T, configure func(*config.Config), disks ...string) *fullNode {
	t.Helper()
	specs := make([]disk.Spec, len(disks))
	for i, name := range disks {
		specs[i] = disk.Spec{Name: name, SizeBytes: 512 << 20, MkfsArgs: []string{"-m", "0"}}
	}
	last := disks[len(disks)-1] // has the images
	return startNode(t, node.Options{
		Disks: specs,
		Runtime: func(o *runtime.Options, disks map[string]*disk.Disk) {
			o.Root = filepath.Join(disks[last].Path(), "containerd")
		},
		Configure: func(c *config.Config, disks map[string]*disk.Disk) {
			c.Filesystems.NodeFS, c.Filesystems.Logs = filepath.Join(disks["node"].Path(), "kubelet"), filepath.Join(disks["node"].Path(), "pods")
			configure(c)
		},
	}, func(c config.Config) (string, string) { return c.Filesystems.NodeFS, c.Filesystems.Logs })
}

// startNode starts a node with cleave and a kubelet, whose folders follow from cleave's configuration.
func startNode(t *testing.T, o node.Options, folders func(config.Config) (root, logs string)) *fullNode {
	t.Helper()
	var api *podapi.Client
	o.Cleave = cleave.Path(t)
	o.Before = func(ctx context.Context, n *node.Node) (err error) {
		root, logs := folders(n.Cleave.Config())
		api, err = testnode.FakeKubelet(ctx, t, n, root, logs, map[string]any{
			"evictionHard": map[string]string{"nodefs.available": "40%", "imagefs.available": "40%", "nodefs.inodesFree": "40%"},
		})
		return err
	}
	n := &fullNode{Node: testnode.Start(t, o)}
	n.api = api
	n.Client = testnode.Dial(t, n.Cleave.Endpoint())
	testnode.Pull(t.Context(), t, n.Client, node.BusyboxImage)
	return n
}

// schedule has the kubelet run a pod, which it restarts when it ends, and returns its UID.
func (n *fullNode) schedule(t *testing.T, name, request, script string) string {
	t.Helper()
	p := &corev1.Pod{Spec: corev1.PodSpec{
		Volumes: []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}},
		Containers: []corev1.Container{{
			Name: "app", Image: node.BusyboxImage, Command: []string{"/bin/sh", "-c", script}, VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/data"}},
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse(request)}},
		}},
	}}
	p.Namespace, p.Name, p.Annotations = "shop", name, map[string]string{fakekubelet.RestartsAfter + "/app": "1s"}
	p, err := n.api.Create(t.Context(), p)
	testnode.Must(t, err)
	return string(p.UID)
}

// run runs a pod with one container in the runtime alone, where it may have any name.
func (n *fullNode) run(ctx context.Context, t *testing.T, name, script string) {
	t.Helper()
	spec := n.PodSpec(name)
	spec.Namespace, spec.UID = "shop", name+"-0123"
	cfg := n.Cleave.Config()
	spec.LogDir = filepath.Join(cfg.Filesystems.Logs, "shop_"+name+"_"+spec.UID)
	folder := filepath.Join(cfg.Filesystems.NodeFS, "pods", spec.UID)
	volume := filepath.Join(folder, "volumes", "kubernetes.io~empty-dir", "data")
	if err := errors.Join(os.MkdirAll(volume, 0o755), os.MkdirAll(filepath.Join(spec.LogDir, "app"), 0o755)); err != nil {
		t.Fatal(err)
	}
	p, err := n.Client.Run(ctx, spec)
	if err != nil {
		t.Fatal(err)
	}
	again := 1
	if name == "crashing" {
		again = 3
	}
	for range again {
		id, err := p.Start(ctx, pod.ContainerSpec{
			Name: "app", Image: node.BusyboxImage, Command: []string{"/bin/sh", "-c", script},
			Labels: map[string]string{"io.kubernetes.pod.uid": spec.UID, "io.kubernetes.container.name": "app"},
			Mounts: []*runtimeapi.Mount{{HostPath: volume, ContainerPath: "/data"}},
			Edit:   func(c *runtimeapi.ContainerConfig) { c.LogPath = "app/0.log" },
		})
		if err == nil && again > 1 {
			_, err = n.Client.Wait(ctx, id)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// clear removes a folder of the test's own disk, on which nothing is mounted.
func clear(folder string) error {
	err := filepath.WalkDir(folder, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		return os.Remove(path)
	})
	return err
}

func (n *fullNode) prints(t *testing.T, pattern string, args ...string) {
	t.Helper()
	testnode.Prints(testnode.Context(t, patience), t, n.Cleave, pattern, args...)
}

// screen is the first part of `cleave status`.
func (n *fullNode) screen(ctx context.Context, t *testing.T) (string, error) {
	t.Helper()
	out, err := testnode.Output(ctx, n.Cleave, "status")
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	first, _, _ := strings.Cut(out, "\n\n")
	return first + "\n", nil
}

var (
	sizes = regexp.MustCompile(`\b[0-9.]+(Ki|Mi|Gi)\b`)
	times = regexp.MustCompile(`in (the last )?[0-9]+ (s|min)\b`)
	many  = regexp.MustCompile(`\b[0-9]{3,}\b`)
	gaps  = regexp.MustCompile(` {2,}`)
)

// normal replaces what differs from run to run.
func (n *fullNode) normal(ctx context.Context, text string) (string, error) {
	s, err := n.Cleave.Status(ctx)
	if err != nil {
		return "", err
	}
	for _, f := range s.Filesystems {
		for name, d := range n.Disks {
			if f.Mountpoint == d.Path() {
				text = strings.ReplaceAll(strings.ReplaceAll(text, d.Path(), "/mnt/"+name), f.Source+" ", "/dev/"+name+" ")
			}
		}
	}
	text = regexp.MustCompile(`[0-9a-f]{8}…`).ReplaceAllString(text, "UID")
	text = regexp.MustCompile(`--config \S+`).ReplaceAllString(text, "--config FILE")
	text = times.ReplaceAllString(sizes.ReplaceAllString(text, "#Mi"), "in # s")
	text = many.ReplaceAllString(text, "#")
	text = strings.ReplaceAll(text, ".log.#-#", ".log") // it may have been rotated already
	var lines []string
	for line := range strings.Lines(text) { // the width of columns depends on the figures
		head, rest := line[:min(7, len(line))], line[min(7, len(line)):]
		lines = append(lines, head+gaps.ReplaceAllString(rest, "  "))
	}
	return strings.Join(lines, ""), nil
}

// shows waits until the first screen is that of the golden file.
func (n *fullNode) shows(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(patience))
	defer cancel()
	file := filepath.Join("testdata", name+".txt")
	if *update {
		n.settles(ctx, t, file)
		return
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var differed error // the last try ends with the context, and would say nothing
	wait.Eventually(ctx, t, "`cleave status` shows "+file+"; -update writes it anew", func() error {
		got, err := n.screen(ctx, t)
		if err != nil {
			return errors.Join(err, differed)
		}
		now, err := n.normal(ctx, got)
		if err != nil {
			return errors.Join(err, differed)
		}
		if diff := cmp.Diff(string(want), now); diff != "" {
			differed = fmt.Errorf("(-want +got):\n%s\n%s", diff, got)
			return differed
		}
		return nil
	})
	n.sameAlone(t, string(want))
}

// settles writes a golden file when the screen has not changed for some seconds.
func (n *fullNode) settles(ctx context.Context, t *testing.T, file string) {
	t.Helper()
	last, since := "", time.Now()
	wait.Eventually(ctx, t, "the screen settles", func() error {
		got, err := n.screen(ctx, t)
		if err != nil {
			return err
		}
		if now, err := n.normal(ctx, got); err != nil {
			return err
		} else if now != last {
			last, since = now, time.Now()
		}
		if time.Since(since) < 20*time.Second || strings.HasPrefix(last, "No disk") {
			return errors.New(got)
		}
		t.Logf("%s:\n%s", file, got)
		return nil
	})
	if err := os.WriteFile(file, []byte(last), 0o600); err != nil {
		t.Fatal(err)
	}
}

// enough waits until no disk is short any more.
func (n *fullNode) enough(ctx context.Context, t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(patience))
	defer cancel()
	wait.Eventually(ctx, t, "no disk is short", func() error {
		if got, err := n.screen(ctx, t); err != nil || !strings.HasPrefix(got, "No disk is short. Closest: /dev/") || strings.Count(got, "\n") != 1 {
			return errors.Join(err, errors.New(got))
		}
		return nil
	})
}

const stay = "; exec sleep 1000"

// TestOneDisk: eight ways to fill the only disk of a node, one after the other.
func TestOneDisk(t *testing.T) {
	t.Parallel()
	if os.Getenv(longEnv) == "" {
		t.Skip("takes minutes: `make test-status` runs it")
	}
	n := start(t, "node")
	ctx := t.Context()
	n.enough(ctx, t)
	testnode.Must(t, n.Cleave.Stop(ctx)) // or it may see who writes
	backup := filepath.Join(n.Disks["node"].Path(), "srv", "backup")
	if err := os.MkdirAll(backup, 0o700); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"monday", "tuesday"} {
		testnode.Allocate(t, filepath.Join(backup, name), 150<<20)
	}
	testnode.Must(t, n.Cleave.Start(ctx))
	_, err := n.until(t, patience, func(s view.Status) error {
		if len(s.Holders) == 0 || s.Holders[0].Grew == nil {
			return errors.New("growth is not measured yet")
		}
		return nil
	})
	testnode.Must(t, err)
	n.shows(ctx, t, "host-process")
	if err := clear(backup); err != nil {
		t.Fatal(err)
	}
	n.enough(ctx, t)

	for _, tc := range []struct{ name, pod, script string }{
		{"layer", "thumbs", "mkdir -p /app/cache; fallocate -l 300M /app/cache/thumbs" + stay},
		{"log", "chatty", "exec sleep 1000"},
		{"volume", "db", "fallocate -l 300M /data/wal" + stay},
		{"small-files", "sessions", "mkdir -p /var/s; text=$(head -c 36000 /dev/zero | tr '\\0' x); for i in $(seq 8000); do echo $text >/var/s/$i; done" + stay},
		{"inodes", "flood", "mkdir -p /var/spool; for i in $(seq 22000); do : >/var/spool/$i; done" + stay},
		{"deleted", "leaking", "fallocate -l 300M /gone; exec 3<>/gone; rm /gone" + stay},
		{"crash-loop", "crashing", "echo >>/data/runs; [ $(wc -l </data/runs) -gt 3 ] || exec fallocate -l 100M /core" + stay},
	} {
		request := "0"
		if tc.name == "volume" {
			request = "400Mi"
		}
		uid := n.schedule(t, tc.pod, request, tc.script)
		if tc.name == "log" { // as the runtime writes it
			file := filepath.Join(n.Cleave.Config().Filesystems.Logs, "shop_chatty_"+uid, "app", "0.log")
			testnode.Must(t, os.MkdirAll(filepath.Dir(file), 0o755))
			testnode.Allocate(t, file, 300<<20)
		}
		n.shows(ctx, t, tc.name)
		testnode.Must(t, n.api.Delete(ctx, "shop", tc.pod, 1))
		n.enough(ctx, t)
	}
}

// TestImages: an unused image fills the disk.
func TestImages(t *testing.T) {
	t.Parallel()
	n := start(t, "node")
	n.enough(t.Context(), t)
	n.pullModel(t.Context(), t)
	n.shows(t.Context(), t, "images")
}

var modelImage = sync.OnceValues(func() (v1.Image, error) {
	return image.Payload("model", []image.Layer{{Name: "weights", Bytes: 150 << 20}})
})

func (n *fullNode) pullModel(ctx context.Context, t *testing.T) {
	t.Helper()
	built, err := modelImage()
	if err != nil {
		t.Fatal(err)
	}
	n.Push(ctx, t, model, built)
	testnode.Pull(ctx, t, n.Client, model)
}

// TestTwoDisks: the disk of images and writable layers is short, and not the kubelet's.
func TestTwoDisks(t *testing.T) {
	t.Parallel()
	n := start(t, "node", "images")
	ctx := t.Context()
	n.enough(ctx, t)
	n.schedule(t, "thumbs", "0", "mkdir -p /app/cache; fallocate -l 300M /app/cache/thumbs"+stay)
	n.shows(ctx, t, "two-disks")

	if os.Getenv(longEnv) == "" {
		return
	}
	// Other commands say it in the same words. doctor fails.
	n.prints(t, `shop/thumbs would be evicted first \(rank 1 of 1\)\. It uses 300`, "explain", "thumbs")
	for command, want := range map[string]string{"top": "WHO    shop/thumbs", "explain": "WHO    shop/thumbs", "doctor": "(images, writable layers): "} {
		if out, err := testnode.Output(ctx, n.Cleave, command); !strings.Contains(out, want) || (err == nil) != (command != "doctor") {
			t.Errorf("cleave %s: %v, want %q in:\n%s", command, err, want, out)
		}
	}
}
