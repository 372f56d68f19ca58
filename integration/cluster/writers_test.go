package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

const (
	bystanderCount = 8
	// bystanderBytes is what each has in its layer from the start.
	bystanderBytes = 8 << 20
	// A writer starts leadSeconds before its disk is marginPercent above the threshold. Unless it is stopped, it
	// goes on for overSeconds below the threshold, in which a fast one fills the disk.
	leadSeconds, marginPercent, overSeconds = 20, 2, 45
	stepsPerSecond                          = 2
	// aftermath is how long no further bystander has to be evicted for a run to end: two checks of the kubelet.
	aftermath = 20 * time.Second

	// volumeImage declares writerFolder as a volume.
	volumeImage = "images.test/volume:1"
	// hostFolder has the writer's files that are on the host.
	hostFolder = "/var/log/app"
	// oldLogs of oldLogBytes each are more than a fast writer writes below the threshold.
	oldLogs, oldLogBytes = 64, 16 << 20
	hostFilesConfig      = cluster.Config + "  hostFiles: [{pattern: " + hostFolder + "/app.log.*, minAge: 1h}]\n"
	// overlayLayers is below the folder whose disk the kubelet watches.
	overlayLayers = "/var/lib/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots"
)

// A place is where a writer writes.
type place string

const (
	inLayer       place = "layer"
	inHostPath    place = "hostpath"
	inImageVolume place = "image-volume"
	onThirdDisk   place = "third-disk"
	// byHostUnit is the only writer that is no pod.
	byHostUnit place = "host-unit"
)

type speed struct {
	name           string
	bytesPerSecond int64
}

// A setup is a row of the table of counts.
type setup struct {
	place place
	speed speed
	// side is "with" or "without" cleave.
	side string
}

func (s setup) withCleave() bool { return s.side == "with" }

// TestWriters has a writer fill a disk beside bystanders, and counts what that costs them. Each place has a
// node with cleave and one without; some of them play side by side.
func TestWriters(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-writers runs it")
	}
	runs := number(t, runsEnv)
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip", "chattr")
	cleave, err := cluster.Cleave(t.Context(), t.TempDir())
	must(t, err)
	b := newTestbed(t, "1.34", cleave, 1)
	withVolume, err := image.Busybox(t.Context(), image.Config{Volumes: []string{writerFolder}})
	must(t, err)
	_, err = b.Registry.Push(t.Context(), volumeImage, withVolume)
	must(t, err)

	var all tally
	joining, playing := make(chan struct{}, joinsAtOnce), make(chan struct{}, number(t, nodesEnv))
	sideBySide([]place{inLayer, inHostPath, inImageVolume, onThirdDisk, byHostUnit}, func(_ int, where place) {
		t.Run(string(where), func(t *testing.T) {
			sideBySide([]string{"with", "without"}, func(_ int, side string) {
				t.Run(side, func(t *testing.T) {
					s := setup{place: where, side: side}
					n := b.joinFor(t, s, cleave, joining)
					for _, s.speed = range []speed{{"fast", 16 << 20}, {"slow", 2 << 20}} {
						t.Run(s.speed.name, func(t *testing.T) {
							for run := 1; run <= runs; run++ {
								t.Run(fmt.Sprint("run-", run), func(t *testing.T) {
									playing <- struct{}{}
									defer func() { <-playing }()
									all.add(s, n.playWriter(t, s, run))
								})
							}
						})
					}
				})
			})
		})
	})
	t.Log("\n" + all.String())
}

// A writerNode is the node of a place and a side.
type writerNode struct {
	diskNode

	// filled is a folder on the disk that the writer fills, and linePercent the threshold there.
	filled      string
	linePercent int64
}

// joinFor adds the node of a setup, and returns when its cleave may evict. joining bounds how many join at once.
func (b *testbed) joinFor(t *testing.T, s setup, cleave string, joining chan struct{}) writerNode {
	t.Helper()
	n := writerNode{diskNode: diskNode{b: b, t: t, cleave: cleave}, filled: "/var", linePercent: thresholdPercent}
	o := kubeadm.NodeOptions{Name: fmt.Sprint(s.place, "-", s.side), RootBytes: 3 << 30}
	if s.place == onThirdDisk {
		// cleave takes the threshold of nodefs for this disk. containerd alone can't part layers from images.
		if n.filled, n.linePercent = overlayLayers, 10; s.withCleave() {
			n.filled = secondDisk
		}
		o.Disks = map[string]disk.Spec{n.filled: {SizeBytes: 640 << 20, MkfsArgs: []string{"-m", "0"}}}
	}
	func() {
		joining <- struct{}{}
		defer func() { <-joining }()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		var err error
		n.Node, err = b.Join(ctx, o)
		must(t, err)
		n.sh("mkdir " + hostFolder)
		switch {
		case !s.withCleave():
		case s.place == onThirdDisk:
			n.split()
		case s.place == byHostUnit:
			must(t, n.InstallCleave(ctx, cleave, hostFilesConfig))
		default:
			must(t, n.InstallCleave(ctx, cleave, cluster.Config))
		}
	}()
	if s.withCleave() {
		<-time.After(warmUp)
	}
	return n
}

// room is how far the disk is above its threshold, and its margin, in bytes.
func (n writerNode) room() (room, margin int64, _ error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(n.Path(n.filled), &s); err != nil {
		return 0, 0, fmt.Errorf("measure the disk of %s: %w", n.Name, err)
	}
	capacity := int64(s.Blocks) * s.Bsize
	return int64(s.Bavail)*s.Bsize - capacity*n.linePercent/100, capacity * marginPercent / 100, nil
}

// A writerPlay is one run of a setup.
type writerPlay struct {
	*play
	setup

	on writerNode
}

// playWriter plays one run, judges it if the node has cleave, and leaves the node as it found it.
func (n writerNode) playWriter(t *testing.T, s setup, run int) (c counts) {
	t.Helper()
	p := writerPlay{&play{testbed: n.b, node: n.Node, name: fmt.Sprint(n.Name, "-", s.speed.name, "-", run), began: time.Now()}, s, n}
	defer func() {
		p.ended = time.Now()
		p.saveEvidence(t)
		must(t, p.clear(t.Context()))
	}()
	for _, step := range []func(context.Context) error{p.prepare, p.takeRoom, p.start, p.fill} {
		must(t, step(t.Context()))
	}
	c, harm, err := p.count(t.Context())
	must(t, err)
	t.Logf("%s: %s", p.name, c)
	if !s.withCleave() {
		return c
	}
	for _, h := range harm {
		t.Error(h)
	}
	if s.place != byHostUnit && c.byCleave == 0 {
		t.Error("cleave has not stopped the writer")
	}
	return c
}

// takeRoom leaves what the bystanders need, and what the writer needs for its lead.
func (p writerPlay) takeRoom(ctx context.Context) error {
	if p.place == byHostUnit {
		script := fmt.Sprintf(`cd %s; for i in $(seq %d); do fallocate -l %d app.log.$i; touch -d "$((i+1)) hours ago" app.log.$i; done`, hostFolder, oldLogs, oldLogBytes)
		if _, err := p.node.Shell(ctx, script); err != nil {
			return err
		}
	}
	room, margin, err := p.on.room()
	if err != nil {
		return err
	}
	spare := room - margin - leadSeconds*p.speed.bytesPerSecond - bystanderCount*bystanderBytes
	return p.withBallast(ctx, fmt.Sprintf(`fallocate --length %d "$0" && chattr +i "$0"`, spare))
}

// withBallast runs a script whose $0 is a file that takes the room that a run does not need. The file is
// immutable, or containerd would remove it from among its layers. Only the host has chattr.
func (p writerPlay) withBallast(ctx context.Context, script string) error {
	if out, err := exec.CommandContext(ctx, "sh", "-c", script, p.node.Path(path.Join(p.on.filled, "ballast"))).CombinedOutput(); err != nil {
		return fmt.Errorf("run %s: %w: %s", script, err, out)
	}
	return nil
}

func bystanderName(i int) string { return fmt.Sprint("bystander-", i+1) }

// bystanderScript appends two blocks to a file in its layer each second. It marks that it is ready, each write
// that fails, and the first that succeeds after the end of the run.
func bystanderScript(name string) string {
	return fmt.Sprintf(`trap exit TERM
fallocate -l %[2]d /data && touch %[1]s.ready
while :; do
	if printf %%8192s . 2>>%[1]s.failed >>/journal; then
		[ -e %[3]s/end ] && : >%[1]s.wrote
	else
		echo a write has failed >>%[1]s.failed
	fi
	sleep 1 & wait
done`, path.Join(marksPath, name), bystanderBytes, marksPath)
}

// writerScript writes as many files as the mark "go" says, also after a failure, and then marks that it is done.
// It ignores SIGTERM.
func (p writerPlay) writerScript(marks, folder string) string {
	return fmt.Sprintf(`mkdir -p %[2]s
until [ -s %[1]s/go ]; do sleep 0.5; done
for step in $(seq $(cat %[1]s/go)); do
	[ -e %[1]s/end ] && break
	dd if=/dev/zero of=%[2]s/app.log.$POD.$step bs=%[3]d count=1 2>/dev/null &
	sleep %[4]g
	wait
done
touch %[1]s/done
sleep 86400`, marks, folder, p.speed.bytesPerSecond/stepsPerSecond, 1.0/stepsPerSecond)
}

// start starts the bystanders, and the writer, which does not write yet.
func (p writerPlay) start(ctx context.Context) error {
	pods, err := bystanderCount, p.createWriter(ctx)
	if p.place != byHostUnit {
		pods++
	}
	for i := range bystanderCount {
		name := bystanderName(i)
		err = errors.Join(err, p.createPod(ctx, p.bystanders(), name, p.template(name, bystanderScript(name), false)))
	}
	if err != nil {
		return err
	}
	return p.await(ctx, "all pods run", func() bool {
		all := append(p.history.podsIn(p.writers()), p.history.podsIn(p.bystanders())...)
		return len(all) == pods && !slices.ContainsFunc(all, func(p pod) bool { return !p.runs() }) && p.countMarks("*.ready") == bystanderCount
	})
}

// createWriter creates a unit, or a Deployment: each of its pods would fill the disk.
func (p writerPlay) createWriter(ctx context.Context) error {
	if p.place == byHostUnit {
		marks := path.Join(marksPath, p.name)
		if err := os.WriteFile(p.mark("app.sh"), []byte(p.writerScript(marks, hostFolder)), 0o644); err != nil {
			return err
		}
		_, err := p.node.Run(ctx, "systemd-run", "--collect", "--unit=app", "--setenv=POD=new", "sh", marks+"/app.sh")
		return err
	}
	pod := p.template("writer", p.writerScript(marksPath, writerFolder), false)
	c := &pod.Spec.Containers[0]
	if p.place == inImageVolume {
		c.Image = volumeImage
	}
	if p.place == inHostPath {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "data", MountPath: writerFolder})
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: hostFolder}}})
	}
	return p.createDeployment(ctx, p.writers(), pod)
}

// fill lets the writer write, and waits until nothing more comes of it.
func (p writerPlay) fill(ctx context.Context) error {
	room, _, err := p.on.room()
	if err != nil {
		return err
	}
	steps := (room/p.speed.bytesPerSecond + overSeconds) * stepsPerSecond
	p.note(fmt.Sprintf("the writer starts %d MiB above the threshold", room>>20))
	if err := os.WriteFile(p.mark("go"), []byte(strconv.FormatInt(steps, 10)), 0o644); err != nil {
		return err
	}
	if err := p.await(ctx, "the writer is stopped or done", func() bool { return p.writerEnded() || p.countMarks("done") > 0 }); err != nil {
		return err
	}
	left, since := bystanderCount, time.Now()
	err = p.await(ctx, "no more bystanders are evicted", func() bool {
		if now := len(p.running()); now != left {
			left, since = now, time.Now()
		}
		return time.Since(since) > aftermath
	})
	if err := errors.Join(err, os.WriteFile(p.mark("end"), nil, 0o644)); err != nil {
		return err
	}
	return p.await(ctx, "each bystander that is left has written once more, or has failed to", func() bool {
		return !slices.ContainsFunc(p.running(), func(b pod) bool { return p.countMarks(b.Name+".wrote") == 0 && p.failures(b.Name) == "" })
	})
}

// writerEnded says whether the writer's first pod has.
func (p writerPlay) writerEnded() bool {
	pods := p.history.podsIn(p.writers())
	return len(pods) > 0 && pods[0].ended()
}

// running are the bystanders that are not evicted.
func (p writerPlay) running() []pod {
	return slices.DeleteFunc(p.history.podsIn(p.bystanders()), pod.ended)
}

func (p writerPlay) countMarks(pattern string) int {
	names, _ := filepath.Glob(p.mark(pattern)) //nolint:errcheck // only for a malformed pattern
	return len(names)
}

// failures is what a bystander has said about writes that failed.
func (p writerPlay) failures(name string) string {
	text, _ := os.ReadFile(p.mark(name + ".failed")) //nolint:errcheck // then it has said nothing
	return string(text)
}

// count returns the counts of the run, and what each bystander has suffered.
func (p writerPlay) count(ctx context.Context) (c counts, harm []string, _ error) {
	c.runs = 1
	for _, b := range p.history.podsIn(p.bystanders()) {
		if b.ended() {
			c.evicted++
			harm = append(harm, fmt.Sprintf("%s is evicted: %s", b.Name, b.Status.Message))
		} else if b.Status.ContainerStatuses[0].RestartCount > 0 {
			harm = append(harm, b.Name+" was restarted")
		}
		if first, _, failed := strings.Cut(p.failures(b.Name), "\n"); failed {
			c.failed++
			harm = append(harm, b.Name+": "+first)
		}
	}
	touched, err := p.touchedByCleave(p.writers())
	if err != nil {
		return c, nil, err
	}
	if p.writerEnded() && touched[p.history.podsIn(p.writers())[0].UID] {
		c.byCleave++
	} else if p.writerEnded() {
		c.byKubelet++
	}
	pressure, err := p.sawPressure(ctx)
	if pressure {
		c.pressure++
	}
	return c, harm, err
}

// clear removes the workloads and their files, and waits until their space is free.
func (p writerPlay) clear(ctx context.Context) error {
	err := os.WriteFile(p.mark("end"), nil, 0o644)
	_, stopErr := p.node.Shell(ctx, "systemctl stop app || true")
	if err := errors.Join(err, stopErr, p.withBallast(ctx, `chattr -i "$0" && rm "$0"`), p.play.clear(ctx)); err != nil {
		return err
	}
	_, err = p.node.Shell(ctx, "rm -f "+hostFolder+`/*; timeout 120 sh -c 'while [ -n "$(crictl ps --all --quiet)" ]; do sleep 1; done'; sync -f `+p.on.filled)
	return err
}

// splitConfig has the writable layers on the second disk, and the images on the node's own.
const splitConfig = cluster.Config + "snapshotter:\n  imageRoot: /var/lib/cleave-images\n  containerRoot: " + secondDisk + "/layers\n"

func (n writerNode) split() {
	n.t.Helper()
	n.sh("mkdir -p /var/lib/cleave-images " + secondDisk + "/layers")
	must(n.t, n.Put(rootfs.Files{"/usr/local/bin/cleave": {From: n.cleave}, "/etc/cleave/config.yaml": {Content: splitConfig}}))
	n.sh("cleave snapshotter init")
	must(n.t, n.InstallCleave(n.t.Context(), n.cleave, splitConfig, "--snapshotter", "split"))
}
