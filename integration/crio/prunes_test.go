package crio

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	eventsapi "github.com/containerd/containerd/api/services/events/v1"
	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/leftovers"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
)

// prunesEnv is how many prunes TestPrunes runs, and optionally its seed: "100" or "100@7".
const prunesEnv = "CLEAVE_PRUNES"

const (
	// unusedImages is how many a prune finds at least. Each has three records.
	unusedImages = 8
	// podLife is how many prunes a pod lives through.
	podLife = 5
)

// TestPrunes: a node is pruned again and again while pods come and go and images are pulled. Every other prune is killed
// or interrupted among its deletions. No pod and no pull fails, and a last prune leaves no garbage.
func TestPrunes(t *testing.T) {
	if os.Getenv(prunesEnv) == "" {
		t.Skip("takes minutes: `make test-prunes` runs it")
	}
	var count int
	var seed uint64
	if _, err := fmt.Sscanf(os.Getenv(prunesEnv)+"@0", "%d@%d", &count, &seed); err != nil || count < 12 {
		t.Fatalf("%s is %q, want at least 12 prunes", prunesEnv, os.Getenv(prunesEnv))
	}
	t.Run("with a daemon", func(t *testing.T) { startBusy(t, true, 2*seed).play(count / 2) })
	t.Run("without", func(t *testing.T) { startBusy(t, false, 2*seed+1).play(count - count/2) })
}

// busyNode is the node of TestPrunes.
type busyNode struct {
	*cluster
	t      *testing.T
	random *rand.Rand
	left   *leftovers.Set
	// client has the kubelet's endpoint, containerd the runtime's own.
	client, containerd *pod.Client
	// imported is an image that no pod uses and no registry has.
	imported string
	// used has the images that a pod has named.
	used map[string]bool
	// pods are those that come and go, the oldest first.
	pods []busyPod
}

func startBusy(t *testing.T, daemon bool, seed uint64) *busyNode {
	t.Helper()
	n := &busyNode{t: t, random: rand.New(rand.NewPCG(seed, 0)), used: map[string]bool{node.PauseImage: true}}
	n.cluster = start(t, options{
		mode: config.ModeCRI, overlayfs: true, direct: !daemon, containersBytes: 512 << 20,
		// The kubelet deletes no image, and evicts no pod.
		settings: map[string]any{"imageGCHighThresholdPercent": 100, "evictionHard": map[string]string{"nodefs.available": "1%"}, "resolvConf": ""},
		prepare: func(ctx context.Context, c *cluster) {
			testnode.Must(n.t, c.node.Cleave.Stop(ctx))
			n.left = leftovers.New(t, c.node, seed)
			n.imported = n.left.Import(n.left.Pull())
			n.left.BreakPull()
			n.containerd = testnode.Dial(t, c.node.Runtime.Endpoint())
			if n.client = n.containerd; daemon {
				testnode.Must(n.t, c.node.Cleave.Start(ctx))
				n.client = testnode.Dial(t, c.node.Cleave.Endpoint())
			}
		},
	})
	return n
}

func (n *busyNode) play(count int) {
	t, top, image := n.t, n.node.Disks[diskContainers].Path(), n.left.Pull()
	resident := n.startResident(image)
	n.left.ReleasedVolume(top)
	n.left.MisleadDu(top)

	began, signalled, cutShort := time.Now(), 0, 0
	for i := range count {
		// The last one is killed.
		signal := []os.Signal{syscall.SIGKILL, nil, syscall.SIGINT, nil, syscall.SIGKILL, nil}[(count-1-i)%6]
		if signal != nil {
			signalled++
		}
		if n.round(fmt.Sprint("pod-", i), image, signal) {
			cutShort++
		}
	}
	t.Logf("%d prunes in %s; %d got a signal, and that stopped %d between their first and last deletion", count, time.Since(began).Round(time.Second), signalled, cutShort)
	if cutShort*2 < signalled {
		t.Error("want at least half of them")
	}

	listed := slices.DeleteFunc(n.left.Images(), func(name string) bool { return name == node.PauseImage })
	n.pods = append(n.pods, n.create(busyPod{name: "all-images", images: listed}))
	n.retire(0)
	n.awaitAlone()
	n.left.LogsOfDeletedPod(n.node.Cleave.Config().Filesystems.Logs)
	n.left.CheckBalance(n.command("status", "-o", "json", "--control", filepath.Join(n.node.Run.Dir(), "absent.sock")), top)
	t.Logf("the last prune:\n%s", n.prune(nil, func() {}))
	n.left.CheckPruned(node.PauseImage, image, n.imported)
	var rest prune.Plan
	out, err := n.command("prune", "-o", "json").Output()
	if testnode.Must(n.t, err, json.Unmarshal(out, &rest)); len(rest.Items)+len(rest.Problems) > 0 {
		t.Errorf("a further prune finds:\n%s", out)
	}
	n.left.CheckIntact()
	n.restart(resident)
	n.awaitRunning(n.create(busyPod{name: "air-gapped", images: []string{n.imported}}))
	n.checkEvents()
}

// round is one prune beside a new pod and two pulls. It says whether a signal has stopped it among the deletions.
func (n *busyNode) round(name, initImage string, signal os.Signal) (cutShort bool) {
	for range unusedImages + 1 - len(n.unused()) {
		n.left.Pull()
	}
	n.left.LogsOfDeletedPod(n.node.Cleave.Config().Filesystems.Logs)
	slow, quick := n.left.Push(time.Duration(100+n.random.IntN(500))*time.Millisecond), n.left.Push(0)
	n.retire(podLife - 1)

	// One pod has its image already and may not pull it; the other arrives when its image is about to be deleted.
	before, unused := n.left.Images(), n.unused()
	p := busyPod{name: name, images: []string{unused[n.random.IntN(len(unused))]}}
	if n.random.IntN(3) > 0 {
		p.gate = initImage
		n.create(p)
	} else {
		p.pulls, p.crashes = true, 1
	}
	var pulls errgroup.Group
	pull := func(image string) {
		pulls.Go(func() error {
			_, err := n.client.Pull(n.t.Context(), image)
			return err
		})
	}
	pull(slow)
	out := n.prune(signal, func() {
		if pull(quick); p.pulls {
			n.create(p)
		}
	})
	testnode.Must(n.t, pulls.Wait())
	n.pods = append(n.pods, p)

	after := n.left.Images()
	gone := func(image string) bool { return !slices.Contains(after, image) }
	if !p.pulls && gone(p.images[0]) || gone(quick) {
		n.t.Fatalf("%s, which %s waits for, or %s, which was pulled after the plan, is gone:\n%s", p.images[0], name, quick, out)
	}
	n.open(p)
	remain := slices.DeleteFunc(unused, func(image string) bool { return n.used[image] || gone(image) })
	if signal == nil && len(remain) > 0 {
		n.t.Errorf("the unused images %q are left:\n%s", remain, out)
	}
	// An interrupted prune may not have come to the rest of a killed one, so there is a complete one between them.
	if signal != syscall.SIGKILL && slices.ContainsFunc(after, untagged) {
		n.t.Errorf("an image is half deleted, although the prune was not killed: %q\n%s", after, out)
	}
	return len(remain) > 0 && slices.ContainsFunc(before, gone)
}

func untagged(image string) bool { return strings.Contains(image, "sha256:") }

// unused are the tags of the pulled images that no pod has named.
func (n *busyNode) unused() []string {
	return slices.DeleteFunc(n.left.Images(), func(image string) bool { return n.used[image] || image == n.imported || untagged(image) })
}

func (n *busyNode) command(args ...string) *exec.Cmd {
	return testnode.Command(n.t.Context(), n.node.Cleave, args...)
}

// prune runs `cleave prune --yes`, and returns its output. planned is called when that begins with the plan. A signal,
// unless nil, is sent when containerd has reported a random number of deletions since then.
func (n *busyNode) prune(signal os.Signal, planned func()) string {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(n.t.Context())
	defer cancel()
	deletions, err := eventsapi.NewEventsClient(n.containerd.Conn()).Subscribe(ctx, &eventsapi.SubscribeRequest{
		Filters: []string{`topic=="/images/delete"`, `topic=="/containers/delete"`},
	})
	testnode.Must(n.t, err)
	cmd := n.command("prune", "--yes", "--verbose")
	pipe, err := cmd.StdoutPipe()
	cmd.Stderr = cmd.Stdout
	testnode.Must(n.t, err, cmd.Start())

	var deleting atomic.Bool
	if toGo := 1 + n.random.IntN(unusedImages); signal != nil {
		watcher.Go(func() {
			for toGo > 0 {
				if _, err := deletions.Recv(); err != nil {
					return
				}
				if deleting.Load() {
					toGo--
				}
			}
			_ = cmd.Process.Signal(signal) //nolint:errcheck // a prune that has ended does not count as stopped
		})
	}
	screen := bufio.NewReader(pipe)
	_, err = screen.Peek(1)
	deleting.Store(true)
	planned()
	text, unread := io.ReadAll(screen)
	out, failed := string(text), cmd.Wait()
	testnode.Must(n.t, err, unread)
	stopped := signal == syscall.SIGKILL && !cmd.ProcessState.Exited() || signal == syscall.SIGINT && strings.Contains(out, "interrupted")
	if failed != nil && !stopped || strings.Contains(out, "\n! ") {
		n.t.Errorf("the prune has failed or had a problem: %v\n%s", failed, out)
	}
	return out
}
