package status

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/wait"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// soon waits until a command that asks the daemon prints all patterns, and returns its text.
func (n *fullNode) soon(t *testing.T, args string, patterns ...string) (out string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := wait.Until(ctx, "cleave "+args, func() (missing error) {
		out, _ = testnode.Output(t.Context(), n.Cleave, strings.Fields(args)...) //nolint:errcheck // the patterns judge it
		for _, p := range patterns {
			if !regexp.MustCompile(p).MatchString(out) {
				missing = errors.Join(missing, errors.New("want "+p))
			}
		}
		return missing
	})
	if err != nil {
		t.Fatalf("%v in:\n%s", err, out)
	}
	return out
}

// both is the text of a command with the daemon and without it. Each has to match the patterns.
func (n *fullNode) both(t *testing.T, args string, patterns ...string) string {
	t.Helper()
	text := n.soon(t, args, patterns...) + n.saysAlone(t, args, patterns...)
	t.Logf("cleave %s\n%s", args, text)
	return text
}

// onlyCRI puts a socket like CRI-O's between cleave and containerd.
func onlyCRI(t *testing.T, c *config.Config) (stop func()) {
	t.Helper()
	socket := filepath.Join(filepath.Dir(c.Runtime.Endpoint.Path()), "..", "crio.sock")
	stop = testnode.ServeOnlyCRI(t, socket, c.Runtime.Endpoint.String())
	c.Runtime.Endpoint = config.Endpoint(socket)
	return stop
}

// looksWithLess checks the commands on a node whose runtime lacks something, and returns all that they have printed.
func (n *fullNode) looksWithLess(t *testing.T, lacks string) (all string) {
	t.Helper()
	n.soon(t, "status", lacks) // all layers below are new to the daemon
	images := prunedNode{n, t}
	images.pull("unused")
	n.schedule(t, "thumbs", "0", "mkdir /cache; exec 3>/cache/thumbs; fallocate -l 250M /cache/thumbs"+stay)
	n.run(t.Context(), t, "crashing", "fallocate -l 10M /core")
	n.run(t.Context(), t, "leaking", "fallocate -l 40M /gone; exec 3<>/gone; rm /gone"+stay)
	all += n.both(t, "status --all", `WHO +shop/thumbs +250\.\dMi in its writable layer[^\n]*: /cache/thumbs 250\.0Mi\n`,
		`image layers +1\d\.\dMi`, `layers of ended containers +30\.\dMi`, `still open +40\.0Mi`, `no owner +\d`, `\n! `+lacks)
	if !strings.Contains(all, "crictl rmi") || strings.Contains(all, "kubectl delete") {
		t.Errorf("images may be enough, so FIX has to name a way to delete them, and no pod:\n%s", all)
	}
	all += n.both(t, "du thumbs", `250\.0Mi +1 +\S+/cache/thumbs\n`)
	all += n.both(t, "top", `shop/thumbs`, lacks)
	all += n.both(t, "explain shop/thumbs", `would be evicted first`)
	all += n.both(t, "plan", `container app of shop/crashing`, `leaves its images`)
	all += n.both(t, "doctor", `\nwarn [^\n]*`+lacks)
	all += n.both(t, "images", `REPORTED SIZE`, `12\.\dMi +- +0 +`+shopImages+`unused\n`, ` 5 +\S+busybox`, `\n! these are the runtime's own sizes`)
	all += n.both(t, "orphans", `Nothing is called an orphan`, `leaves its images`)
	n.viewsAlone(t)
	all += n.saysAlone(t, "prune --yes --include unchecked-images,unpullable-images", works, `leaves its images`)
	images.hasImages("unused")
	n.soon(t, "status --all", `\nshop/crashing +[\d.]+Ki`)
	return all
}

func TestOnlyCRI(t *testing.T) {
	t.Parallel()
	if os.Getenv(longEnv) == "" {
		t.Skip("`make test-runtimes` runs it")
	}
	var stop func()
	n := startWith(t, func(c *config.Config) { stop = onlyCRI(t, c) }, "node")
	all := n.looksWithLess(t, "this runtime offers only the CRI")
	n.foundAt(t, "run/crio/crio.sock")
	n.foundAt(t, "run/cri-dockerd.sock")
	stop()
	all += n.both(t, "status", "CRI-O is not running[^\n]*`journalctl -u crio`")
	for _, command := range []string{"images", "doctor", "plan", "prune"} {
		all += n.saysAlone(t, command, "CRI-O is not running")
	}
	all = strings.ReplaceAll(all, "process containerd", "")                                                             // behind the socket it does write
	for _, line := range regexp.MustCompile(`(?m)^(.*[^/.\n])?(containerd|unknown service).*`).FindAllString(all, -1) { // it is in paths
		t.Errorf("there is no containerd, but: %s", line)
	}
}

// foundAt checks that a command without flags finds the runtime, in namespaces that have only its socket at a usual path.
func (n *fullNode) foundAt(t *testing.T, socket string) {
	t.Helper()
	const script = `cd "$1"; mkdir -p proc run/crio; touch cleave "$2"; mount -t proc proc proc; mount --bind "$3" "$2"; mount --bind "$4" cleave
		exec chroot . /cleave images`
	out, err := exec.CommandContext(t.Context(), "unshare", "--mount", "--net", "--pid", "--kill-child", "sh", "-ec", script, "sh",
		t.TempDir(), socket, n.Cleave.Config().Runtime.Endpoint.Path(), cleave.Path(t)).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "busybox") {
		t.Errorf("with /%s: %v: %s", socket, err, out)
	}
}

func needOlder(t *testing.T, version string) {
	t.Helper()
	if testnode.Older() != version {
		t.Skip("`make test-runtimes` runs it with containerd " + version)
	}
}

func TestContainerd16(t *testing.T) {
	t.Parallel()
	needOlder(t, "1.6")
	start(t, "node").looksWithLess(t, `containerd before 1\.7`)
}

// TestContainerd17: doctor is content, and of an install's changes to containerd only the split is refused.
func TestContainerd17(t *testing.T) {
	t.Parallel()
	needOlder(t, "1.7")
	n := start(t, "node")
	n.both(t, "doctor", `pass  containerd version +containerd v1\.7`, `pass  containerd's files +containerd would start`)
	peers, err := testnode.Peers(t.Context())
	testnode.Must(t, err)
	target := ctdconfig.Target{Containerd: peers[0], MainFile: filepath.Join(t.TempDir(), "config.toml")}
	dropIn := ctdconfig.RedirectBeside(target.MainFile)
	text, err := os.ReadFile(n.Runtime.ConfigFile())
	main := strings.Replace(string(text), "imports = []", fmt.Sprintf("imports = [%q]", filepath.Dir(dropIn)+"/*.toml"), 1)
	testnode.Must(t, err, os.WriteFile(target.MainFile, []byte(main), 0o600))
	if err := ctdconfig.Splittable(t.Context(), target); err == nil || !strings.Contains(err.Error(), "without the split") {
		t.Errorf("the split: %v", err)
	}
	if r, plan, err := ctdconfig.ExamineRedirect(t.Context(), target, dropIn); err != nil || plan.Err() != nil || r.From != n.Runtime.Socket() {
		t.Errorf("--redirect: %+v, %v, %v", r, err, plan.Err())
	}
}

// TestEvictionNeedsTheStore: the same writer is evicted where cleave can tell that no image would do instead, and nowhere else.
func TestEvictionNeedsTheStore(t *testing.T) {
	t.Parallel()
	if testnode.Older() == "" {
		t.Skip("`make test-runtimes` runs it")
	}
	for _, hidden := range []bool{false, true} {
		t.Run(fmt.Sprint("only CRI ", hidden), func(t *testing.T) {
			t.Parallel()
			n := startWith(t, func(c *config.Config) {
				if c.Reclaim.Enabled, c.Reclaim.Evict = true, true; hidden {
					onlyCRI(t, c)
				}
			}, "node")
			testnode.Must(t, n.Cleave.Stop(t.Context()), node.Watched(n.Cleave.Config().StateDir, time.Now().Add(-time.Hour)), n.Cleave.Start(t.Context()))
			n.schedule(t, "writer", "0", "for i in $(seq 40); do fallocate -l 10M /$i; usleep 500000; done"+stay)
			if !hidden && testnode.Older() != "1.6" {
				n.soon(t, "status", `LAST [^\n]*evicted shop/writer`)
				return
			}
			t.Log(n.soon(t, "status", `shop/writer +400\.\dMi`, `evicts no pod here`))
			p, err := n.api.Pod(t.Context(), "shop", "writer")
			if testnode.Must(t, err); p.Status.Phase != corev1.PodRunning || p.DeletionTimestamp != nil {
				t.Errorf("the writer: %+v", p.Status)
			}
		})
	}
}
