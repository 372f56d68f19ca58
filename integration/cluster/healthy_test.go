package cluster_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// TestBenchHealthy measures how much longer the verdict of a healthy node takes than with release 0.1.0, which checks no health.
// Two equal nodes are asked in turn: first with nothing installed, then each with its own daemon.
func TestBenchHealthy(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots a cluster: make bench-healthy runs it")
	}
	released, err := bin.Release(t.Context(), t.Output(), "755502f6")
	must(t, err)
	b := newBrokenBed(t)
	before, now := b.nodeWithPods(t, "before", released), b.nodeWithPods(t, "now", b.cleave)
	for _, side := range []string{withoutDaemon, withDaemon} {
		if side == withDaemon {
			before.sh("/usr/bin/cleave install --yes")
			now.sh("/usr/bin/cleave install --yes")
		}
		var times, longer []float64
		for range number(t, runsEnv) {
			<-time.After(3 * time.Second) // a daemon repeats an answer that is younger
			earlier, took := before.timeOfVerdict(), now.timeOfVerdict()
			times = append(times, earlier)
			longer = append(longer, took-earlier)
		}
		slices.Sort(times)
		slices.Sort(longer)
		fmt.Printf("BENCH healthy.%s.released.median %.2f s\n", side, times[len(times)/2])
		fmt.Printf("BENCH healthy.%s.longer.median %.2f s\n", side, longer[len(longer)/2])
		fmt.Printf("BENCH healthy.%s.longer.most %.2f s\n", side, longer[len(longer)-1])
	}
}

// nodeWithPods returns a node with 30 running pods, and a program at /usr/bin/cleave.
func (b brokenBed) nodeWithPods(t *testing.T, name, program string) *brokenNode {
	t.Helper()
	const pods = 30
	n := b.joinForWay(t, way{name: name}, withoutDaemon)
	must(t, n.Put(rootfs.Files{"/usr/bin/cleave": {From: program}}))
	must(t, create(t.Context(), b.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: n.Name}}))
	n.await("there is a service account", func() error {
		_, err := b.Client.CoreV1().ServiceAccounts(n.Name).Get(t.Context(), "default", metav1.GetOptions{})
		return err
	})
	for i := range pods {
		n.createPod(fmt.Sprint("idle-", i), "", idle)
	}
	for i := range pods {
		n.awaitPod(fmt.Sprint("idle-", i), "runs", pod.runs)
	}
	return n
}

// timeOfVerdict returns the seconds that /usr/bin/cleave takes to say that all is well.
func (n *brokenNode) timeOfVerdict() float64 {
	n.t.Helper()
	began := time.Now()
	verdict, _, err := outputOf(n.Command(n.t.Context(), "/usr/bin/cleave"))
	took := time.Since(began)
	must(n.t, err)
	if !strings.HasPrefix(verdict, allClear) {
		n.t.Fatalf("the healthy node says:\n%s", verdict)
	}
	return took.Seconds()
}
