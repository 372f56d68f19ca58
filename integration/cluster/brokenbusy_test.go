package cluster_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/lab/disk"
)

const (
	heavyIO = "heavy-io"
	// heavyIOLasts is how long the writers of that subtest run.
	heavyIOLasts = 2 * time.Minute
	// leastWrittenMiB is what they must write in that time for the disk to count as busy.
	leastWrittenMiB = 500
)

// playHeavyIO has pods keep the disk of containerd, the kubelet and the logs busy. A busy disk is not broken.
func (b brokenBed) playHeavyIO(t *testing.T) {
	// Unlike the root disk, this one passes each fsync on to the host.
	const mountpoint = "/var"
	busy := way{name: heavyIO, disks: map[string]disk.Spec{mountpoint: ext4Disk()}}
	b.onBothSides(t, busy, func(n *brokenNode) {
		writers := []string{
			"of=/data bs=1M count=64 conv=fsync",
			"of=/scratch/data bs=1M count=64 oflag=direct conv=fsync",
			"of=/scratch/data bs=4k count=256 oflag=direct conv=notrunc",
			"of=/scratch/data bs=4k count=1 conv=fsync",
		}
		for i, operands := range writers {
			n.createPod(fmt.Sprint("writer-", i), "", "while dd if=/dev/zero status=none "+operands+"; do :; done")
		}
		for i := range writers {
			n.awaitPod(fmt.Sprint("writer-", i), "runs", pod.runs)
		}
		before := n.writtenMiB(mountpoint)
		for end := time.Now().Add(heavyIOLasts); time.Now().Before(end); <-time.After(5 * time.Second) {
			n.findsNothingGrave()
		}
		written := n.writtenMiB(mountpoint) - before
		n.t.Logf("the writers have written %d MiB", written)
		if written < leastWrittenMiB {
			n.t.Errorf("the disk was not busy: want at least %d MiB", leastWrittenMiB)
		}
		for _, p := range n.b.history.podsIn(n.Name) {
			if strings.HasPrefix(p.Name, "writer-") && p.harm() != "" {
				n.t.Errorf("%s was %s", p.Name, p.harm())
			}
		}
		if n.hasDaemon {
			n.checkCondition(corev1.ConditionFalse)
		}
	})
}

// findsNothingGrave checks that no finding is critical, or of a broken disk.
func (n *brokenNode) findsNothingGrave() {
	answer := n.ask()
	for _, f := range answer.findings {
		if f.Broken || f.Severity == "critical" {
			n.t.Errorf("a busy node has the finding %s (%s, broken: %t):\n%s", f.Kind, f.Severity, f.Broken, answer.text)
		}
	}
}

// writtenMiB returns how much has been written to an ext4 disk since it was mounted.
func (n *brokenNode) writtenMiB(mountpoint string) int {
	n.t.Helper()
	kib, err := strconv.Atoi(n.out("cat " + n.ext4State(mountpoint) + "/session_write_kbytes"))
	must(n.t, err)
	return kib >> 10
}
