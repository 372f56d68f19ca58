package status

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/wait"
)

// shopImages is the repository of a pruned node's images.
const shopImages = "registry.lab/shop:"

// prunedNode is a node whose images are known by their tags.
type prunedNode struct {
	*fullNode
	t *testing.T
}

// pull pulls images that take 8 MiB each, and share 16 MiB.
func (n prunedNode) pull(tags ...string) {
	n.t.Helper()
	for _, tag := range tags {
		built, err := image.Payload(tag, []image.Layer{{Name: "base of " + tags[0], Bytes: 8 << 20}, {Name: tag, Bytes: 4 << 20}})
		testnode.Must(n.t, err)
		n.Push(n.t.Context(), n.t, shopImages+tag, built)
		testnode.Pull(n.t.Context(), n.t, n.Client, shopImages+tag)
	}
}

func (n prunedNode) importInto(namespace, tag string) {
	n.t.Helper()
	built, err := image.Payload(tag, []image.Layer{{Name: tag, Bytes: 4 << 20}})
	file := filepath.Join(n.t.TempDir(), "image.tar")
	testnode.Must(n.t, err, image.Save(file, shopImages+tag, built))
	ctr, err := bin.Path(n.t.Context(), "ctr")
	testnode.Must(n.t, err)
	if out, err := exec.CommandContext(n.t.Context(), ctr, "-a", n.Runtime.Socket(), "-n", namespace, "images", "import", "--local", file).CombinedOutput(); err != nil {
		n.t.Fatalf("%v: %s", err, out)
	}
}

// schedule makes a pod that is not restarted, and waits for a phase. It has further images that it has not come to yet;
// the one with the tag "local" may not be pulled.
func (n prunedNode) schedule(name, script string, phase corev1.PodPhase, tags ...string) *corev1.Pod {
	n.t.Helper()
	p := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "app", Image: node.BusyboxImage, Command: []string{"/bin/sh", "-c", script}}}}}
	for _, tag := range tags {
		p.Spec.InitContainers = append(p.Spec.InitContainers, corev1.Container{Name: tag, Image: shopImages + tag, ImagePullPolicy: map[string]corev1.PullPolicy{"local": corev1.PullNever}[tag]})
	}
	p.Namespace, p.Name = "shop", name
	_, err := n.api.Create(n.t.Context(), p)
	testnode.Must(n.t, err)
	wait.Eventually(n.t.Context(), n.t, name+" is "+string(phase), func() (err error) {
		if p, err = n.api.Pod(n.t.Context(), "shop", name); err == nil && p.Status.Phase != phase {
			err = fmt.Errorf("it is %+v", p.Status)
		}
		return err
	})
	return p
}

// hasImages checks the tags that the CRI lists.
func (n prunedNode) hasImages(want ...string) {
	n.t.Helper()
	var got []string
	for _, i := range n.Images(n.t.Context(), n.t) {
		for _, name := range i.GetRepoTags() {
			if tag, ok := strings.CutPrefix(name, shopImages); ok {
				got = append(got, tag)
			}
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		n.t.Errorf("the images are %q, want %q", got, want)
	}
}

// prunes runs a prune without a daemon, and checks what it deletes and that the disk gains what it has promised.
func (n prunedNode) prunes(flags, want string) (p prune.Plan) {
	n.t.Helper()
	cmd := n.alone(n.t, strings.Fields("prune --yes -o json "+flags)...)
	cmd.Stderr = n.t.Output()
	out, err := cmd.Output()
	testnode.Must(n.t, err, json.Unmarshal(out, &p))
	if got := p.Items.Where(func(i prune.Item) bool { return i.Deleted }).String(); got != want || len(p.Problems) > 0 {
		n.t.Fatalf("prune %s has deleted %q, want %q:\n%s", flags, got, want, out)
	}
	if d := p.Disks[0]; want != "" && max(d.Gained.Bytes-d.Expected.Bytes, d.Expected.Bytes-d.Gained.Bytes) > d.Expected.Bytes/20 {
		n.t.Errorf("prune %s has promised %d bytes, and freed %d", flags, d.Expected.Bytes, d.Gained.Bytes)
	}
	return p
}

// answers runs a prune on a terminal. meanwhile runs between its question and the answer.
func (n prunedNode) answers(answer string, meanwhile func()) string {
	n.t.Helper()
	cmd := exec.CommandContext(n.t.Context(), "script", "-qec", cleave.Path(n.t)+" prune --config "+n.Cleave.ConfigFile(), os.DevNull)
	keys, err := cmd.StdinPipe()
	testnode.Must(n.t, err)
	out, err := cmd.StdoutPipe()
	testnode.Must(n.t, err, cmd.Start())
	screen := bufio.NewReader(out)
	plan, err := screen.ReadString('?')
	if err != nil {
		n.t.Fatalf("it has not asked:\n%s", plan)
	}
	meanwhile()
	fmt.Fprintln(keys, answer)
	rest, err := io.ReadAll(screen)
	testnode.Must(n.t, err, cmd.Wait())
	return plan + string(rest)
}

// TestPruneDeletesWhatIsAllowed: each kind goes only when it is named, and what is needed stays whatever is named.
func TestPruneDeletesWhatIsAllowed(t *testing.T) {
	t.Parallel()
	n := prunedNode{startWith(t, func(c *config.Config) { c.Images.Keep = []string{shopImages + "kept"} }, "node"), t}
	n.pull("v1", "v2", "v3")
	n.pull("kept", "local", "pinned", "wanted")
	testnode.Must(t, n.Client.Pin(t.Context(), shopImages+"pinned"))
	n.importInto("k8s.io", "imported")
	n.importInto("moby", "built")
	n.schedule("report", "fallocate -l 20M /output", corev1.PodSucceeded, "v3", "local")
	web := n.schedule("web", "fallocate -l 5M /cache"+stay, corev1.PodRunning, "wanted")
	rotated := filepath.Join(n.Cleave.Config().Filesystems.Logs, "shop_web_"+string(web.UID), "app", "0.log.20260101-00000")
	for i := range 3 {
		file, written := fmt.Sprint(rotated, i), time.Now().Add(time.Duration(i-3)*time.Minute)
		testnode.Must(t, os.WriteFile(file, make([]byte, 4<<20), 0o600), os.Chtimes(file, written, written))
	}
	shipped, err := os.Open(rotated + "1")
	testnode.Must(t, err)
	defer func() { testnode.Must(t, shipped.Close()) }()

	t.Log(n.saysAlone(t, "prune", works, `40\.\dMi  3 unused images\n`, `20\.\dMi  --include finished-pods: 1 finished pod; their logs`,
		`4\.0Mi  --include rotated-logs`, `8\.\dMi  --include unpullable-images`, `--include other-namespaces,unpullable-images`, `Nothing was deleted`))
	other, otherFile := n.Cleave.Config(), filepath.Join(n.Run.Dir(), "other.yaml")
	other.Images.Keep = nil
	text, err := other.YAML()
	testnode.Must(t, err, os.WriteFile(otherFile, text, 0o600))
	out, err := exec.CommandContext(t.Context(), cleave.Path(t), "prune", "--config", otherFile).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "  3 unused images\n") {
		t.Errorf("with another configuration, want the daemon's image kept: %v\n%s", err, out)
	}
	n.saysAlone(t, "prune --yes --dry-run", works, `Nothing was deleted`)
	n.saysAlone(t, "prune --yes --include volumes", fails, `choose from`)
	all := "--include " + strings.Join(prune.Optional(), ",")
	n.saysAlone(t, "prune --yes --older-than 1h "+all, works, `Nothing is old enough`)
	available := n.prunes(all+" --free 10%", "").Disks[0].AvailableBytes
	n.hasImages("imported", "kept", "local", "pinned", "v1", "v2", "v3", "wanted")

	n.prunes(fmt.Sprintf("%s --free %dMi", all, available>>20+5), "1 unused image")
	n.hasImages("imported", "kept", "local", "pinned", "v2", "v3", "wanted")
	n.prunes("", "2 unused images")
	n.prunes("--include other-namespaces", "")
	n.prunes("--include finished-pods", "1 finished pod")
	n.prunes("--include rotated-logs", "1 rotated log of a pod")
	n.prunes("--include unpullable-images", "1 image that can't be pulled again")
	n.prunes(all, "1 image that can't be pulled again")
	n.prunes(all, "")
	n.hasImages("kept", "local", "pinned", "wanted")
	left, err := filepath.Glob(rotated + "*")
	if diff := cmp.Diff([]string{rotated + "1", rotated + "2"}, left); diff != "" || err != nil {
		t.Errorf("want the rotated log that is open, and the newest: %v\n%s", err, diff)
	}
	n.saysAlone(t, "du web", works, `5\.0Mi +1 +\S+/cache\n`)
}

// TestPruneLooksAgain: while a person reads the plan, all but one of its images get a use.
func TestPruneLooksAgain(t *testing.T) {
	t.Parallel()
	need.Tools(t, "script")
	n := prunedNode{start(t, "node"), t}
	n.pull("old", "pinned", "used", "wanted")
	n.answers("", func() {})
	n.hasImages("old", "pinned", "used", "wanted")
	screen := n.answers("y", func() {
		n.pull("unlisted")
		n.schedule("web", "true"+stay, corev1.PodRunning, "wanted")
		p, err := n.Client.Run(t.Context(), n.PodSpec("by-hand"))
		testnode.Must(t, err)
		_, err = p.Create(t.Context(), pod.ContainerSpec{Name: "app", Image: shopImages + "used", Command: []string{"/none"}})
		testnode.Must(t, err, n.Client.Pin(t.Context(), shopImages+"pinned"))
	})
	n.hasImages("pinned", "unlisted", "used", "wanted")
	if !strings.Contains(screen, "Deleted 1 unused image.") || !strings.Contains(screen, "wanted: pod shop/web needs it") {
		t.Errorf("the screen has:\n%s", screen)
	}
	n.prints(t, "1 unused image by `cleave prune`", "timeline")
}

// TestPruneWithoutTheAPIServer: any image may then be that of a waiting pod, and no pod is known to have finished.
func TestPruneWithoutTheAPIServer(t *testing.T) {
	t.Parallel()
	n := prunedNode{startWith(t, func(c *config.Config) { c.Reclaim.Kubeconfig = filepath.Join(t.TempDir(), "absent") }, "node"), t}
	n.pull("v1")
	n.importInto("k8s.io", "imported")
	n.schedule("report", "true", corev1.PodSucceeded)
	n.saysAlone(t, "prune --yes --include finished-pods,unpullable-images", works, `Nothing can be deleted without a loss`, `--include unchecked-images`, `\n! .*API server`)
	n.hasImages("imported", "v1")
	n.saysAlone(t, "prune --yes --include unchecked-images,finished-pods,unpullable-images", works, `Deleted 1 unchecked image\.`)
	n.hasImages("imported")
}
