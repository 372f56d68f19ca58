package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/integration/chartpod"
	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

const (
	// Each disk has trialRoomBytes above its threshold, less the residents' data: one disk is 82.5 % full.
	trialDiskBytes, trialRoomBytes = 12 << 30, 320 << 20
	// stateBytes is about what cleave preallocates.
	stateBytes = 26 << 20
	// nodeFS and imageFS are folders on these filesystems.
	nodeFS, imageFS = "/var", "/var/lib/containerd"
	cleavePath      = "/usr/local/bin/cleave"
)

// A variant is a kind of node.
type variant struct {
	mode, layout string
	// podMemoryBytes, unless 0, is the limit of all pods together.
	podMemoryBytes uint64
}

func (v variant) String() string { return v.mode + "-" + v.layout }

func (v variant) dedicated() bool { return v.layout == "dedicated" }

// kubeletFlags shorten the time after a shortage, and make the kubelet log each eviction pass.
func (v variant) kubeletFlags() (string, error) {
	const flags = "--eviction-pressure-transition-period=9s --node-status-update-frequency=3s --vmodule=eviction_manager=3"
	if v.podMemoryBytes == 0 {
		return flags, nil
	}
	var host syscall.Sysinfo_t
	err := syscall.Sysinfo(&host)
	return fmt.Sprint(flags, " --system-reserved=memory=", host.Totalram*uint64(host.Unit)-v.podMemoryBytes), err
}

// A trialNode takes one trial after another. Its disks are filled before cleave first starts, and each trial has
// owners of its own and removes all that it wrote, so the next finds no net growth of theirs or of the host's.
type trialNode struct {
	*kubeadm.Node

	variant variant
	// home has the residents.
	home *trialPlay
	// cleave is the program that is installed; empty for none.
	cleave    string
	installed time.Time
	evictions int
	// dirty says that a trial has not been cleared away.
	dirty bool
}

// join adds a node with its residents.
func (s *stage) join(ctx context.Context, v variant, cleave string) (*trialNode, error) {
	n := &trialNode{variant: v, cleave: cleave}
	if err := n.boot(ctx, s); err != nil {
		return nil, err
	}
	n.home = s.newTrialPlay(trial{name: "residents"}, n)
	if err := n.home.prepare(ctx); err != nil {
		return nil, err
	}
	return n, n.startResidents(ctx)
}

func (n *trialNode) boot(ctx context.Context, s *stage) error {
	s.joining <- struct{}{}
	defer func() { <-s.joining }()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	flags, err := n.variant.kubeletFlags()
	if err != nil {
		return err
	}
	name, room := "plain", int64(trialRoomBytes)
	files := rootfs.Files{"/etc/default/kubelet": {Content: "KUBELET_EXTRA_ARGS=" + flags + "\n"}}
	pull := "crictl pull " + s.image
	if n.inPod() {
		name, room, pull = podForm, room+stateBytes, pull+"; crictl pull "+chartpod.Ref
	} else if n.cleave != "" {
		name, room, files[cleavePath] = "cleave", room+stateBytes, rootfs.File{From: n.cleave}
	}
	o := kubeadm.NodeOptions{Name: fmt.Sprint(name, s.serial.Add(1)), RootBytes: trialDiskBytes, Prepare: files.Write}
	if n.variant.dedicated() {
		o.Disks = map[string]disk.Spec{imageFS: {SizeBytes: trialDiskBytes, MkfsArgs: []string{"-m", "0"}, Options: []string{"nobarrier"}}}
	}
	if n.Node, err = s.Join(ctx, o); err != nil {
		return err
	}
	if _, err := n.Shell(ctx, pull+"; sync -f "+imageFS); err != nil {
		return err
	}
	if err := errors.Join(n.setRoom(imageFS, trialRoomBytes), n.setRoom(nodeFS, room)); err != nil || n.cleave == "" {
		return err
	}
	if n.inPod() {
		err = s.startChartPod(ctx, n.Name)
	} else {
		err = n.InstallCleave(ctx, n.cleave, cluster.Config+"mode: "+n.variant.mode+"\n")
	}
	n.installed = time.Now()
	return err
}

// upgrade hands over to another program, which takes the history along.
func (n *trialNode) upgrade(ctx context.Context, cleave string) error {
	if n.cleave == cleave {
		return nil
	}
	if err := n.Put(rootfs.Files{cleavePath: {From: cleave}}); err != nil {
		return err
	}
	if _, err := n.Shell(ctx, `old=$(systemctl show -P MainPID cleave); systemctl reload cleave; tail --pid=$old -f /dev/null; sync -f /`); err != nil {
		return err
	}
	n.cleave = cleave
	<-time.After(passPeriod) // the kubelet's first call to a new process never waits
	return nil
}

// startResidents starts those that don't run.
func (n *trialNode) startResidents(ctx context.Context) error {
	p := n.home
	missing := slices.DeleteFunc(slices.Clone(p.stage.residents), func(w workload) bool {
		return slices.ContainsFunc(p.history.podsOf(p.writers(), w.name), pod.runs)
	})
	return p.startWorkloads(ctx, missing)
}

// room is how many bytes nodeFS or imageFS is above the kubelet's default threshold.
func (n *trialNode) room(folder string) (int64, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(n.Path(folder), &s); err != nil {
		return 0, fmt.Errorf("measure the disk of %s: %w", n.Name, err)
	}
	percent := int64(thresholdPercent)
	if n.variant.dedicated() && folder == nodeFS {
		percent = 10
	}
	return (int64(s.Bavail) - int64(s.Blocks)*percent/100) * s.Bsize, nil
}

// setRoom resizes the ballast of nodeFS or imageFS.
func (n *trialNode) setRoom(folder string, want int64) (err error) {
	if !n.variant.dedicated() {
		folder = nodeFS
	}
	room, err := n.room(folder)
	if err != nil {
		return err
	}
	ballast, err := os.OpenFile(n.Path(path.Join(folder, "ballast")), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, ballast.Close()) }()
	size, err := ballast.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	size += room - want
	return errors.Join(ballast.Truncate(size), syscall.Fallocate(int(ballast.Fd()), 0, 0, size), ballast.Sync())
}

// metric is the sum of the series of one of cleave's metrics; 0 without the proxy.
func (n *trialNode) metric(ctx context.Context, name string) (sum int, _ error) {
	if n.cleave == "" || n.inPod() {
		return 0, nil
	}
	text, err := readMetrics(ctx, n.Node)
	if err != nil {
		return 0, err
	}
	for _, series := range regexp.MustCompile(`\n`+name+`(?:\{.*\})? (\d+)`).FindAllSubmatch(text, -1) {
		value, err := strconv.Atoi(string(series[1]))
		if err != nil {
			return 0, err
		}
		sum += value
	}
	return sum, nil
}

// readMetrics asks the control socket of a node's cleave.
func readMetrics(ctx context.Context, n *kubeadm.Node) ([]byte, error) {
	pid, err := n.PID()
	if err != nil {
		return nil, err
	}
	client := http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, DisableCompression: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", fmt.Sprintf("/proc/%d/root/run/cleave/control.sock", pid))
		},
	}}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://cleave/metrics", nil)
	if err != nil {
		return nil, err
	}
	answer, err := client.Do(request)
	if err != nil {
		return nil, fmt.Errorf("read the metrics of %s: %w", n.Name, err)
	}
	text, err := io.ReadAll(answer.Body)
	if answer.StatusCode != http.StatusOK {
		err = errors.New(answer.Status)
	}
	if err := errors.Join(err, answer.Body.Close()); err != nil {
		return nil, fmt.Errorf("read the metrics of %s: %w", n.Name, err)
	}
	return text, nil
}
