package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/wait"
)

const (
	// soakPodsEnv switches the suite on; its value is how many pods each node runs.
	soakPodsEnv, soakSeedEnv, soakModesEnv = "CLEAVE_SOAK_PODS", "CLEAVE_SOAK_SEED", "CLEAVE_SOAK_MODES"

	soakImageRoot, soakContainerRoot = secondDisk + "/images", "/var/lib/layers"
	// soakConfig has leftovers, because a containerd that is killed leaves its pull behind.
	soakConfig = "version: 1\nreclaim: {enabled: true, evict: true, leftovers: true}\nkube: {storageCondition: true}\n" +
		"snapshotter: {imageRoot: " + soakImageRoot + ", containerRoot: " + soakContainerRoot + "}\n"
	// soakKubelet leaves room for 120 images between the thresholds for images and for evictions:
	// cleave deletes none for two minutes after a kill, and only a fill may excuse an eviction.
	soakKubelet = "KUBELET_EXTRA_ARGS=--image-gc-high-threshold=60 --image-gc-low-threshold=58 " +
		"--eviction-pressure-transition-period=5s --node-status-update-frequency=3s\n"
	// soakFreePercent is what is available at the threshold for images; the kubelet rounds usage up.
	soakFreePercent = 41
)

// A soak is the run of one node. The node's name is also the namespace of its pods.
type soak struct {
	*kubeadm.Node

	t       *testing.T
	cluster *kubeadm.Cluster
	history *history
	images  []soakImage
	random  *rand.Rand
	jobs    errgroup.Group
	// witnesses are as they were when they began to run.
	witnesses []pod
	// pids has the process that each of cleave's units should have.
	pids map[string]string

	mu     sync.Mutex
	faults []soakFault    // guarded by mu; those that have begun
	ends   map[string]int // guarded by mu; how the jobs have ended
}

// TestSoak runs thousands of short pods on a node of each mode, with faults, and then looks for
// what was lost, left over or leaked.
func TestSoak(t *testing.T) {
	if os.Getenv(soakPodsEnv) == "" {
		t.Skip("boots a cluster: make test-soak runs it")
	}
	pods, seed := number(t, soakPodsEnv), number(t, soakSeedEnv)
	if pods < 100 {
		t.Fatalf("%s is %d, want at least 100", soakPodsEnv, pods)
	}
	c := newCostCluster(t)
	images, seen := pushSoakImages(t, c.Registry, (pods+podsPerPull-1)/podsPerPull), watchCluster(t, c.Client)
	sideBySide(strings.Split(os.Getenv(soakModesEnv), ","), func(i int, mode string) {
		name := fmt.Sprint(mode, "-seed-", seed+i)
		t.Run(name, func(t *testing.T) {
			s := &soak{
				t: t, cluster: c.Cluster, history: seen, images: images, random: rand.New(rand.NewPCG(uint64(seed+i), 0)),
				pids: map[string]string{}, ends: map[string]int{},
			}
			defer s.saveEvidence()
			s.join(name, mode, c.cleave)
			s.run(pods)
		})
	})
}

func (s *soak) join(name, mode, cleave string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Minute)
	defer cancel()
	must(s.t, create(ctx, s.cluster.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}))
	config := soakConfig + "mode: " + mode + "\n"
	files := rootfs.Files{
		cleavePath: {From: cleave}, "/etc/cleave/config.yaml": {Content: config}, "/etc/default/kubelet": {Content: soakKubelet},
		"/etc/systemd/journald.conf.d/soak.conf": {Content: "[Journal]\nRuntimeMaxUse=1G\n"},
	}
	var err error
	s.Node, err = s.cluster.Join(ctx, kubeadm.NodeOptions{
		Name: name, RootBytes: 4 << 30, Prepare: files.Write,
		Disks: map[string]disk.Spec{secondDisk: {SizeBytes: 288 << 20, MkfsArgs: []string{"-m", "0", "-b", "4096"}, Options: []string{"nobarrier"}}},
	})
	must(s.t, err)
	s.sh("mkdir " + soakImageRoot + " " + soakContainerRoot + "; cleave snapshotter init")
	must(s.t, s.InstallCleave(ctx, cleave, config, "--snapshotter=split", "--mode="+mode))
	for _, unit := range []string{serveUnit, snapshotterUnit} {
		s.pids[unit] = s.mainPID(unit)
	}
	for _, class := range []string{critical, critical, "", ""} {
		s.witnesses = append(s.witnesses, s.startWitness(class))
	}
	// The threshold for images is reached within the first tenth.
	s.sh(fmt.Sprintf("sync -f %s; fallocate -l $(($(stat -fc '(%%a - %%b*%d/100) * %%S' %[1]s) - %[3]d)) %[1]s/ballast",
		secondDisk, soakFreePercent, len(s.images)/15*soakImageBytes))
}

func (s *soak) run(pods int) {
	defer s.drain()
	s.jobs.SetLimit(soakJobs)
	schedule := soakSchedule(s.random, pods)
	var first map[string]holding
	for i := range pods {
		if i == pods/10 {
			s.rest()
			first = s.holdings("first")
		}
		s.startJob(i)
		if f, ok := schedule[i]; ok {
			s.inflict(f, i)
			s.checkNothingIsBroken()
		}
		if (i+1)%100 == 0 {
			s.note("%d pods, image disk at %s, ended: %s", i+1, s.sh("df --output=pcent "+secondDisk+" | tail -1"), s.ended())
		}
	}
	s.rest()
	s.note("ended: %s", s.ended())
	s.checkReclaim()
	s.compareHoldings(first, s.holdings("last"))
	s.checkFigures()
	s.checkSurvivors("at the end")
	s.checkLeftovers()
	s.checkConditionStayedFalse()
}

// rest lets the node come to rest. Within two minutes the kubelet removes dead sandboxes, Go
// collects garbage, and an orphan gets old enough to be listed.
func (s *soak) rest() {
	s.drain()
	s.checkSurvivors("before a rest")
	s.note("resting")
	s.scrape() // some series begin with the second scrape
	<-time.After(2*time.Minute + 5*time.Second)
}

// note prints at once, and with the time, by which the journals can be searched.
func (s *soak) note(format string, args ...any) {
	fmt.Fprintln(s.t.Output(), time.Now().Format(time.TimeOnly), s.Name+":", fmt.Sprintf(format, args...))
}

// ok reports an error, and lets the run go on.
func (s *soak) ok(err error) bool {
	s.t.Helper()
	if err != nil {
		s.t.Errorf("%s %v", time.Now().Format(time.TimeOnly), err)
	}
	return err == nil
}

// sh returns the output of a script on the node, and reports its failure.
func (s *soak) sh(script string) string {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	out, err := s.Shell(ctx, script)
	s.ok(err)
	return strings.TrimSpace(out)
}

// await asks at intervals until done returns true, or patience ends.
func (s *soak) await(what string, interval time.Duration, done func() bool) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	if err := wait.Poll(ctx, interval, nil, done); err != nil {
		return fmt.Errorf("wait until %s: %w", what, err)
	}
	return nil
}

// keep adds a file to the evidence.
func (s *soak) keep(name, content string) {
	s.ok(os.WriteFile(filepath.Join(s.t.ArtifactDir(), name), []byte(content), 0o644))
}

func (s *soak) saveEvidence() {
	if !s.t.Failed() || s.Node == nil {
		return
	}
	for _, unit := range []string{serveUnit, snapshotterUnit, "containerd", "kubelet"} {
		s.keep(unit+".log", s.sh("journalctl --output=short-iso-precise --unit="+unit))
	}
	s.keep("node.txt", s.sh(`exec 2>&1; set +e -x; df; cleave status --all; cleave timeline; cleave images; cleave orphans; cleave doctor
		cleave snapshotter status; crictl pods; crictl ps --all; ctr -n k8s.io containers ls; ctr -n k8s.io leases ls
		ctr -n k8s.io snapshots --snapshotter cleave ls; findmnt --list; du -d2 /var/log/pods `+soakImageRoot+" "+soakContainerRoot+"; true"))
	s.ok(os.CopyFS(filepath.Join(s.t.ArtifactDir(), "state"), os.DirFS(s.Path("/var/lib/cleave"))))
	s.t.Log("evidence:", s.t.ArtifactDir())
}
