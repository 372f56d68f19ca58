package status

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/integration/testnode"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/wait"
	"github.com/cleave-cri/cleave/snapshot"
)

// observed is a node with an observer in the test's process, which shows the engine's input. It has a kubelet's default thresholds.
type observed struct {
	*laidOut
	live nodestate.Live
}

func startObserved(t *testing.T, l layout) observed {
	t.Helper()
	n := startLaidOut(t, l)
	cfg := n.Cleave.Config()
	cfg.StateDir = t.TempDir()
	conn, err := grpc.NewClient("unix://"+n.Runtime.Socket(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	testnode.Must(t, err)
	o, err := nodestate.New(cfg, conn, snapshot.NewReader(conn), nil, zap.NewNop())
	testnode.Must(t, err)
	var running sync.WaitGroup
	running.Go(func() { o.Run(t.Context()) })
	t.Cleanup(func() { running.Wait(); testnode.Must(t, o.Close(), conn.Close()) })
	out := observed{n, nodestate.Live{Source: o}}
	out.await(t, "", func(c charge) bool { return c.complete })
	return out
}

// charge is what the engine is told of one pod and of nodefs, in MiB.
type charge struct {
	complete, listed                     bool
	layer, others, lasting, unattributed int64
	suspects                             []engine.Suspect
}

func (n observed) chargeOf(name string) (c charge) {
	mib := func(s *engine.FSStats) int64 {
		if s == nil {
			return 0
		}
		return int64(*s.UsedBytes >> 20)
	}
	in := n.live.Observe(nodestate.Observing{FromRuntime: true}).Input
	if c.complete = len(in.Unattributed) > 0; !c.complete {
		return c
	}
	c.unattributed, c.suspects = in.Unattributed[0].Bytes>>20, in.Unattributed[0].Who
	for _, p := range slices.DeleteFunc(in.Summary.Pods, func(p engine.PodStats) bool { return p.UID != name+"-0123" }) {
		for _, stats := range p.Containers {
			c.listed, c.layer, c.others = true, c.layer+mib(stats.RootFS), c.others+mib(stats.Logs)
		}
		for _, v := range p.Volumes {
			if _, lasts := engine.LastingOn(v.Name); lasts {
				c.lasting += mib(&v.FSStats)
			} else {
				c.others += mib(&v.FSStats)
			}
		}
	}
	return c
}

func (n observed) await(t *testing.T, name string, want func(charge) bool) (c charge) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), findLimit)
	defer cancel()
	if wait.Poll(ctx, 100*time.Millisecond, nil, func() bool { c = n.chargeOf(name); return want(c) }) != nil {
		t.Fatalf("pod %q: %+v", name, c)
	}
	return c
}

// when is a script's wait for tell.
func when(mark string) string { return "until [ -e /scratch/" + mark + " ]; do usleep 100000; done; " }

func (n observed) tell(t *testing.T, name, mark string) {
	t.Helper()
	testnode.Must(t, os.WriteFile(filepath.Join(n.volumeOf(name, "kubernetes.io~empty-dir", "scratch"), mark), nil, 0o600))
}

func (n observed) hostPath(t *testing.T) *runtimeapi.Mount {
	t.Helper()
	m := &runtimeapi.Mount{HostPath: filepath.Join(n.paths[hostData], "data"), ContainerPath: "/data"}
	testnode.Must(t, os.MkdirAll(m.GetHostPath(), 0o755))
	return m
}

// TestOneAllocationAcrossTheLine prints how long it takes until a pod is charged. The bound is tested with a fake clock,
// in package node.
func TestOneAllocationAcrossTheLine(t *testing.T) {
	t.Parallel()
	if os.Getenv(longEnv) == "" {
		t.Skip("takes minutes: `make test-status` runs it")
	}
	const withVolume = "registry.lab/volume:1"
	n := startObserved(t, oneDisk)
	built, err := image.Busybox(t.Context(), image.Config{Volumes: []string{"/volume"}})
	testnode.Must(t, err)
	_, err = n.Registry.Push(t.Context(), withVolume, built)
	testnode.Must(t, err)
	_, err = n.Client.Pull(t.Context(), withVolume)
	testnode.Must(t, err)
	size, places := int64(n.filesystem(t, hostData).AvailableBytes>>20)-15, []string{"scratch", "bin", "volume"}
	start := func(name, place string) {
		n.start(t, name, withVolume, fmt.Sprintf("%sfallocate -l %dM /%s/f; touch /scratch/ready; %srm /%[3]s/f", when("go"), size, place, when("end"))+stay)
	}
	for _, place := range places {
		start("old-"+place, place)
	}
	rested := time.Now().Add(40 * time.Second)
	for _, age := range []string{"new-", "old-"} {
		for _, place := range places {
			name := age + place
			if age == "new-" {
				start(name, place)
			} else {
				<-time.After(time.Until(rested))
			}
			n.tell(t, name, "go")
			began := time.Now()
			n.await(t, name, func(c charge) bool { return c.layer+c.others >= size })
			t.Logf("%s: charged after %s", name, time.Since(began).Round(10*time.Millisecond))
			n.tell(t, name, "end")
			n.await(t, name, func(c charge) bool { return c.layer+c.others == 0 })
		}
	}
}

// TestOnlyWhatAPodAddsIsItsGrowth: a pod that has rewritten a file of its layer many times is not charged for a file that
// the host makes in its hostPath, not even after it has appended a line. Its own burst counts.
func TestOnlyWhatAPodAddsIsItsGrowth(t *testing.T) {
	t.Parallel()
	n := startObserved(t, oneDisk)
	data := n.hostPath(t)
	n.start(t, "shipper", node.BusyboxImage, "for i in $(seq 25); do dd if=/dev/zero of=/state bs=1M count=8 conv=fsync,notrunc; done; touch /scratch/ready; "+
		when("line")+"echo >>/data/dump; "+when("burst")+"fallocate -l 20M /data/own"+stay, data)
	n.awaitReady(t, "shipper")
	before := n.await(t, "shipper", func(c charge) bool { return c.layer == 8 })
	<-time.After(12 * time.Second) // until no trace runs, which would see the host
	testnode.Must(t, exec.CommandContext(t.Context(), "fallocate", "-l", "180M", data.GetHostPath()+"/dump").Run())
	if s, none := n.until(t, 12*time.Second, hasClass(nodestate.ClassHostPath, 1, 0)); none == nil {
		t.Fatalf("the pod is named:\n%s", strings.Join(s.Verdict(time.Now()), "\n"))
	}
	testnode.Must(t, n.Cleave.Stop(t.Context()))
	if out, err := testnode.Output(t.Context(), n.Cleave, "status"); !strings.Contains(out, "WHO") || strings.Contains(out, "in hostPath") {
		t.Errorf("without a daemon: %v\n%s", err, out)
	}
	n.tell(t, "shipper", "line")
	n.tell(t, "shipper", "burst")
	if c := n.await(t, "shipper", func(c charge) bool { return c.lasting > 0 }); c.lasting != 20 || c.unattributed < before.unattributed+179 || c.unattributed > before.unattributed+181 {
		t.Errorf("%+v, before %+v; want 20 MiB for the pod, and 180 more for no pod", c, before)
	}
}

// TestDeletedLogsThatPodsHold: another pod's deleted log counts for a shipper, on the disk of the logs, once no other has it open.
func TestDeletedLogsThatPodsHold(t *testing.T) {
	t.Parallel()
	n := startObserved(t, layout{disks: []disk.FS{disk.Ext4, disk.Ext4}, on: map[area]int{containerdRoot: 1}})
	before, log := n.chargeOf(""), filepath.Join(n.paths[podLogs], "shop_web_1", "app", "0.log")
	testnode.Must(t, os.MkdirAll(filepath.Dir(log), 0o755), exec.CommandContext(t.Context(), "fallocate", "-l", "250M", log).Run())
	for _, name := range []string{"shipper", "second"} {
		n.start(t, name, node.BusyboxImage, "exec 3</logs/shop_web_1/app/0.log; touch /scratch/ready; "+when("close")+"exec 3<&-"+stay,
			&runtimeapi.Mount{HostPath: n.paths[podLogs], ContainerPath: "/logs", Readonly: true})
		n.awaitReady(t, name)
	}
	n.await(t, "second", func(c charge) bool { return c.listed })
	n.prints(t, `WHO    shop/web +250\.0Mi in its logs`, "status")
	<-time.After(10 * time.Second) // until the disk is at rest, and no folder is due to be measured
	testnode.Must(t, os.Remove(log))
	n.prints(t, `WHO    shop/s\w+ and other pods +250\.0Mi in deleted files`, "status")
	if c := n.await(t, "shipper", func(c charge) bool { return len(c.suspects) > 0 && c.unattributed >= 250 }); c.others+n.chargeOf("second").others > 0 {
		t.Errorf("a pod is charged while two hold the file: %+v", c)
	}
	n.tell(t, "second", "close")
	n.await(t, "shipper", func(c charge) bool { return c.others == 250 && c.layer == 0 && c.unattributed <= before.unattributed+1 })
}

// TestRunsOfACronJob: short runs add up, for the one that runs and for the CronJob.
func TestRunsOfACronJob(t *testing.T) {
	t.Parallel()
	n, ctx := startObserved(t, oneDisk), t.Context()
	const runs, each = 4, 48
	for i := range int64(runs) {
		spec := n.PodSpec(fmt.Sprint("run", i))
		spec.Namespace, spec.UID = "shop", spec.Name+"-0123"
		spec.Labels = map[string]string{"batch.kubernetes.io/job-name": fmt.Sprint("backup-", time.Now().Unix()/60+i)}
		testnode.Must(t, os.MkdirAll(n.volumeOf(spec.Name, "kubernetes.io~empty-dir", "scratch"), 0o755))
		p, err := n.Client.Run(ctx, spec)
		testnode.Must(t, err)
		script := fmt.Sprintf("dd if=/dev/zero of=/data/shop-%d.db bs=1M count=%d conv=fsync", i, each)
		if i == runs-1 {
			script += stay
		}
		id, err := p.Start(ctx, pod.ContainerSpec{Name: "app", Image: node.BusyboxImage, Command: []string{"/bin/sh", "-c", script}, Mounts: []*runtimeapi.Mount{n.hostPath(t)}})
		if testnode.Must(t, err); i == runs-1 {
			n.await(t, spec.Name, func(c charge) bool { return c.lasting == runs*each })
		} else {
			_, err = n.Client.Wait(ctx, id)
			testnode.Must(t, err)
		}
		_, err = n.Client.Runtime.StopPodSandbox(ctx, &runtimeapi.StopPodSandboxRequest{PodSandboxId: p.ID})
		testnode.Must(t, err)
		n.await(t, spec.Name, func(c charge) bool {
			sum := (i + 1) * each
			return c.lasting == 0 && c.unattributed >= sum && len(c.suspects) > 0 && c.suspects[0].Name == "CronJob shop/backup" && c.suspects[0].Bytes>>20 == sum
		})
	}
	n.prints(t, `WHO    CronJob shop/backup +192\.0Mi`, "status")
}
