package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/integration/chartpod"
	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/integration/cluster/random"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// A side is a kind of node on which a scenario is played. All are compared with plainSide.
type side string

const (
	plainSide side = "plain"
	// noiseSide is a second plain node.
	noiseSide   side = "noise"
	cleaveSide  side = "cleave"
	noProxySide side = "noproxy"
)

// sideFiles are those of a node whose kubelet has some flags.
func sideFiles(flags string) rootfs.Files {
	thrifty := rootfs.File{Content: "[Service]\nEnvironment=GOGC=300 GOMAXPROCS=1\nTimerSlackNSec=2ms\n"}
	return rootfs.Files{
		"/etc/default/kubelet": {Content: "KUBELET_EXTRA_ARGS=--vmodule=eviction_manager=3 " + flags + "\n"},
		// The node's own journal would take room in steps of 8 MiB, at other times on each side.
		"/etc/systemd/journald.conf.d/volatile.conf": {Content: "[Journal]\nStorage=volatile\n"},
		"/etc/systemd/journald@scenario.conf":        {Content: "[Journal]\nStorage=persistent\nCompress=no\nSystemKeepFree=1M\nSystemMaxUse=2G\nRateLimitBurst=0\n"},
		// Dozens of nodes share the host's processors.
		"/etc/systemd/system/kubelet.service.d/thrifty.conf":    thrifty,
		"/etc/systemd/system/containerd.service.d/thrifty.conf": thrifty,
	}
}

// joinSpare adds a node that takes the pods that several plays have no room for.
func (s *stage) joinSpare(ctx context.Context, name string) error {
	node, err := s.Join(ctx, kubeadm.NodeOptions{
		Name: name, RootBytes: 48 << 30, Prepare: sideFiles("--serialize-image-pulls=false --registry-qps=0 --max-pods=250").Write,
	})
	if err != nil {
		return err
	}
	return node.Weigh(spareWeight)
}

// joinSide adds an empty node.
func (s *stage) joinSide(ctx context.Context, of side, secondDisk bool) (_ *trialNode, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	n := &trialNode{}
	o := kubeadm.NodeOptions{Name: fmt.Sprint(of, s.serial.Add(1)), RootBytes: random.DiskMiB << 20, Prepare: sideFiles("").Write}
	if secondDisk {
		n.variant.layout = "dedicated"
		o.Disks = map[string]disk.Spec{imageFS: {SizeBytes: random.DiskMiB << 20, MkfsArgs: []string{"-m", "0"}, Options: []string{"nobarrier"}}}
	}
	n.Node, err = s.Join(ctx, o)
	switch {
	case err != nil:
	case of == cleaveSide:
		err = n.InstallCleave(ctx, s.cleave, cluster.Config)
		n.installed = time.Now()
	case of == noProxySide:
		_, err = n.Run(ctx, "crictl", "pull", chartpod.Ref)
	}
	if err != nil && n.Node != nil {
		err = errors.Join(err, n.Close(context.WithoutCancel(ctx)))
	}
	return n, err
}

// kubeletFlags are those that the scenario wants, on all sides alike.
func (p *randomPlay) kubeletFlags() string {
	flags := fmt.Sprint("--serialize-image-pulls=", !p.scenario.ParallelPulls)
	if p.scenario.Soft {
		flags += fmt.Sprintf(" --eviction-soft=imagefs.available<%d%%,nodefs.available<%d%%", thresholdPercent+random.SoftPercent, 10+random.SoftPercent)
		flags += fmt.Sprintf(" --eviction-soft-grace-period=imagefs.available=%[1]s,nodefs.available=%[1]s", random.SoftGrace)
	}
	return flags
}

// softBytes is how far the highest threshold lies above the hard one.
func (p *randomPlay) softBytes() int64 {
	return int64(oneIf(p.scenario.Soft)) * (random.DiskMiB << 20) * random.SoftPercent / 100
}

// room is the least that a disk has above its highest threshold.
func (p *randomPlay) room() (int64, error) {
	onNode, err := p.on.room(nodeFS)
	onImages, imagesErr := p.on.room(imageFS)
	return min(onNode, onImages) - p.softBytes(), errors.Join(err, imagesErr)
}

// setRoom gives each disk the scenario's room, and nodefs some bytes more.
func (p *randomPlay) setRoom(moreBytes int64) error {
	room := int64(p.scenario.RoomMiB)<<20 + p.softBytes()
	return errors.Join(p.on.setRoom(imageFS, room), p.on.setRoom(nodeFS, room+moreBytes))
}

// restart makes the kubelet forget DiskPressure, and the proxy forget who wrote what.
func (p *randomPlay) restart(ctx context.Context) error {
	if err := p.node.Put(sideFiles(p.kubeletFlags())); err != nil {
		return err
	}
	script := "systemctl restart kubelet"
	if p.side == cleaveSide {
		// cleave deletes no image for two minutes unless it finds the kubelet that its predecessor knew, and of which
		// that leaves a note as it ends. It looks for a new kubelet every 10 s.
		<-time.After(time.Until(p.restarted.Add(12 * time.Second)))
		script = `rm -f /var/lib/cleave/{{decisions,peaks,host}.state,*.rec,*.ring,usage.json}
			systemctl reset-failed; systemctl restart cleave.service; sleep 3; ` + script
	}
	_, err := p.node.Shell(ctx, script)
	p.restarted = time.Now()
	return err
}

// reset leaves the node as it was when it had joined.
func (p *randomPlay) reset(ctx context.Context) error {
	_, err := p.node.Shell(ctx, `systemctl stop system-scenario.slice 'systemd-journald*@scenario.*'; rm -f /var/ballast `+imageFS+`/ballast`)
	if p.side == noProxySide {
		err = errors.Join(err, p.Client.CoreV1().Pods(metav1.NamespaceSystem).Delete(ctx, p.node.Name, metav1.DeleteOptions{}))
	}
	if err := errors.Join(err, p.removeWorkloads(ctx)); err != nil {
		return err
	}
	// The kubelet would remove the sandboxes within a minute, and free room in the next scenario.
	_, err = p.node.Shell(ctx, `crictl rmp --all --force || crictl rmp --all --force
		ctr -n k8s.io images list -q | sed -n '\,^`+ownImages+`[^@]*$,p' | xargs -r crictl rmi
		rm -rf `+lastingData+` /var/log/journal/*.scenario /var/log/pods/*`)
	if err != nil {
		return err
	}
	if p.result.LeastRoomMiB <= 0 || len(p.history.node(p.node.Name).Spec.Taints) > 0 {
		if err := p.restart(ctx); err != nil {
			return err
		}
	}
	err = p.await(ctx, "the node has neither DiskPressure nor the chart's pod", func() bool {
		return !p.underPressure() && !slices.ContainsFunc(p.history.podsIn(metav1.NamespaceSystem), func(seen pod) bool { return seen.Name == p.node.Name && !seen.gone })
	})
	if err != nil {
		return err
	}
	_, err = p.Client.CoreV1().Nodes().Patch(ctx, p.node.Name, types.MergePatchType, []byte(`{"spec": {"taints": null}}`), metav1.PatchOptions{})
	<-time.After(time.Second) // for the scheduler to see it
	return err
}
