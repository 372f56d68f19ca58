package status

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/wait"
)

// alone is a command of cleave that finds no daemon, and has a state folder that does not exist.
func (n *fullNode) alone(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	cfg := n.Cleave.Config()
	cfg.Control.Endpoint += ".absent"
	cfg.StateDir = filepath.Join(n.Run.Dir(), "absent")
	text, err := cfg.YAML()
	file := filepath.Join(n.Run.Dir(), "alone.yaml")
	testnode.Must(t, err, os.WriteFile(file, text, 0o600))
	t.Cleanup(func() {
		if _, err := os.Stat(cfg.StateDir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("cleave %s has made a state folder: %v", args, err)
		}
	})
	cmd := exec.CommandContext(t.Context(), cleave.Path(t), append(args, "--config", file)...)
	// It lowers its priority, so it would starve in the session of all other tests (autogroups, sched(7)).
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return cmd
}

// saysAlone checks the one answer of a command without a daemon. Its exit code is the first line of the text that the patterns match.
func (n *fullNode) saysAlone(t *testing.T, args string, patterns ...string) string {
	t.Helper()
	cmd := n.alone(t, strings.Fields(args)...)
	out, _ := cmd.CombinedOutput() //nolint:errcheck // the patterns judge it
	text := cmd.ProcessState.String() + "\n" + string(out)
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Errorf("cleave %s: want %s in:\n%s", args, pattern, text)
		}
	}
	if strings.Contains(text, "rpc error") {
		t.Errorf("cleave %s prints an error of gRPC:\n%s", args, text)
	}
	return text
}

const (
	works  = `^exit status 0\n`
	fails  = `^exit status 1\n`
	notice = `\nNo cleave is running here, so this command measures the node itself[^\n]*\n`
)

// growth is what only a daemon knows, or only a command without one.
var growth = regexp.MustCompile(`, \+#(Mi| inodes) in # s|(?m)^GROWS .*\n`)

// sameAlone checks that the verdict without a daemon is that of a golden file, at the first try.
func (n *fullNode) sameAlone(t *testing.T, want string) {
	t.Helper()
	out, err := n.alone(t, "status").Output()
	testnode.Must(t, err)
	verdict, _, _ := strings.Cut(string(out), "\n\n")
	got, err := n.normal(t.Context(), verdict+"\n")
	testnode.Must(t, err)
	if diff := cmp.Diff(growth.ReplaceAllString(want, ""), growth.ReplaceAllString(got, "")); diff != "" {
		t.Errorf("the verdict (-with a daemon +without):\n%s\n%s", diff, out)
	}
}

// TestWritersThatClose: without a daemon, a pod that opens its file in a hostPath for each write is seen to grow, and du
// finds what another one wrote earlier.
func TestWritersThatClose(t *testing.T) {
	t.Parallel()
	n := startLaidOut(t, oneDisk)
	for name, script := range map[string]string{
		"slow": "while :; do head -c 500000 /dev/zero >>/data/log; usleep 400000; done",
		"done": "fallocate -l 30M /data/blob; touch /scratch/ready" + stay,
	} {
		folder := filepath.Join(n.paths[hostData], name)
		testnode.Must(t, os.MkdirAll(folder, 0o755))
		n.start(t, name, node.BusyboxImage, script, &runtimeapi.Mount{HostPath: folder, ContainerPath: "/data"})
	}
	n.awaitReady(t, "done")
	n.prints(t, `written to hostPath`, "du", "slow")
	n.saysAlone(t, "status", works, `GROWS  on \S+: shop/slow \+[\d.]+[KM]i a second`, `\nLOOK   cleave du slow -n shop`)
	n.saysAlone(t, "du done", works, `30\.0Mi +1 +\S+/done/blob\n`)
}

// TestAppendersOnXFS: xfs reserves blocks far ahead of a file that is appended to, so they do not change between two looks.
func TestAppendersOnXFS(t *testing.T) {
	t.Parallel()
	l := oneDisk
	l.disks = []disk.FS{disk.XFS}
	n := startLaidOut(t, l)
	const appends = "exec >>%s; head -c 33m /dev/zero; touch /scratch/ready; while :; do head -c 20000 /dev/zero; usleep 50000; done"
	folder := filepath.Join(n.paths[hostData], "logs")
	testnode.Must(t, os.MkdirAll(folder, 0o755))
	n.start(t, "host", node.BusyboxImage, fmt.Sprintf(appends, "/data/log"), &runtimeapi.Mount{HostPath: folder, ContainerPath: "/data"})
	n.start(t, "layer", node.BusyboxImage, fmt.Sprintf(appends, "/log"))
	n.awaitReady(t, "host")
	n.awaitReady(t, "layer")
	n.prints(t, `written to hostPath`, "du", "host")
	n.prints(t, `\d\d\.\dMi +1 +\S+/log\n`, "du", "layer")
	n.saysAlone(t, "status", works, `GROWS [^\n]*shop/host \+[\d.]+Ki`, `GROWS [^\n]*shop/layer \+[\d.]+Ki`)
}

// TestWithoutDaemon: the commands that only look answer on a node whose disk is full, and then also without containerd.
func TestWithoutDaemon(t *testing.T) {
	t.Parallel()
	n := start(t, "node")
	ctx, top := t.Context(), n.Disks["node"].Path()
	n.saysAlone(t, "", works, notice+`No disk is short`, `\nLOOK .*cleave doctor\n\nDISK `, "`cleave --help`")
	n.schedule(t, "thumbs", "0", "mkdir -p /app/cache; fallocate -l 250M /app/cache/thumbs"+stay)
	n.run(ctx, t, "crashing", "fallocate -l 10M /core")
	n.run(ctx, t, "growing", "until [ -e /data/stop ]; do head -c 20000 /dev/zero >>/data/log; usleep 20000; done"+stay)
	n.run(ctx, t, "leaking", "fallocate -l 40M /gone; exec 3<>/gone; rm /gone; touch /data/ready"+stay)
	awaitFile(t, filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "pods/leaking-0123/volumes/kubernetes.io~empty-dir/data/ready"))
	n.prints(t, `WHO    shop/thumbs`, "status")

	const thumbs = `\nWHO    shop/thumbs +250\.\dMi in its writable layer: /app/cache/thumbs 250\.0Mi\n`
	n.saysAlone(t, "status", works, notice+`SHORT [^\n]*`+thumbs, `\nGROWS  shop/growing \+[\d.]+[KM]i a second; at this rate the disk is full in \d+ (s|min)\n`,
		`\nNEXT [^\n]*evicts shop/thumbs, counted at 250`, `\n\nDISK [^\n]*\n(/|tmpfs|[a-z])[^\n]*\n([^\n]+\n)*$`)
	testnode.Must(t, os.WriteFile(filepath.Join(n.Cleave.Config().Filesystems.NodeFS, "pods/growing-0123/volumes/kubernetes.io~empty-dir/data/stop"), nil, 0o600))
	for _, pod := range []string{"thumbs", "thumbs -n shop", "shop/thumbs", "thumbs/app", "shop/thumbs/app"} {
		n.saysAlone(t, "du "+pod, works, `250\.0Mi +1 +\S+/app/cache/thumbs\n`)
	}
	for _, pod := range []string{"thumbs -n shop", "shop/thumbs"} {
		n.saysAlone(t, "explain "+pod, works, `shop/thumbs would be evicted first`)
	}
	n.saysAlone(t, "du shop/none", fails, `look for pod "none": there is none of that name or UID in namespace shop`)
	n.saysAlone(t, "top", works, `shop/thumbs`)
	n.saysAlone(t, "plan", works, `container app of shop/crashing`, `Nothing is deleted: this is what`)
	n.saysAlone(t, "images", works, `DOWNLOADS KEPT`)
	page := filepath.Join(t.TempDir(), "page.html")
	n.saysAlone(t, "status --html "+page, works, thumbs)
	if html, err := os.ReadFile(page); err != nil || !strings.Contains(string(html), "shop/thumbs") {
		t.Errorf("the page does not name the pod: %v", err)
	}
	n.viewsAlone(t)

	// Not a byte is left.
	ballast := filepath.Join(top, "srv", "old")
	testnode.Must(t, os.MkdirAll(filepath.Dir(ballast), 0o755), n.Cleave.Stop(ctx))
	if out, err := exec.CommandContext(ctx, "dd", "if=/dev/zero", "bs=64k", "conv=fsync", "of="+ballast).CombinedOutput(); !strings.Contains(string(out), "No space left") {
		t.Fatalf("dd: %v: %s", err, out)
	}
	const unowned = `\n       no owner +[\d.]+Mi: \S+/srv/old `
	n.saysAlone(t, "status", works, `: (0|[\d.]+Ki) free of`, thumbs, unowned)
	n.saysAlone(t, "orphans", works, `No leftovers of containerd\. [\d.]+Mi belongs to no pod or image: see`)
	want := n.classesAlone(t)

	for _, c := range []struct {
		name, cause, step string
		stop              func() error
	}{
		{"hung", "is frozen", fmt.Sprintf(`\nFIX +kill -CONT %d `, n.Runtime.PID()), func() error { return syscall.Kill(n.Runtime.PID(), syscall.SIGSTOP) }},
		{"killed", "containerd is not running", `\nFIX +cleave prune --yes `, n.Runtime.Kill},
	} {
		t.Log("containerd is", c.name)
		testnode.Must(t, c.stop())
		n.saysAlone(t, "status", works, thumbs, unowned, c.step, `\n\n! [^\n]*`+c.cause+`[^\n]*Pods and layers are as its files have them[^\n]*\n$`)
		if diff := cmp.Diff(want, n.classesAlone(t)); diff != "" {
			t.Errorf("containerd is %s; inodes by kind of data (-before +now):\n%s", c.name, diff)
		}
		n.saysAlone(t, "du leaking", works, `40\.0Mi +/gone `)
		n.saysAlone(t, "images", fails+`cleave: [^\n]*`+c.cause+"[^\n]*`cleave status`[^\n]*\n$")
		text := n.saysAlone(t, "doctor", fails, `\nfail  runtime socket `, `\nfail  disks `, `\nskip [^\n]* \d checks skipped: containerd `)
		if count := strings.Count(text, "\nfail "); count != 2 {
			t.Errorf("doctor has %d failures for two causes:\n%s", count, text)
		}
	}

	// Without its database the folders of logs and volumes still name pods.
	database := filepath.Join(n.Runtime.Root(), "io.containerd.metadata.v1.bolt", "meta.db")
	testnode.Must(t, os.Rename(database, database+".away"))
	n.saysAlone(t, "status", works, `shop/growing`, `containerd's database was not found or is damaged`)
	testnode.Must(t, os.Rename(database+".away", database), os.Remove(ballast), n.Runtime.Start(ctx))
}

// classesAlone are the inodes of each kind of data that containerd and the kubelet have.
func (n *fullNode) classesAlone(t *testing.T) map[string]uint64 {
	t.Helper()
	out, err := n.alone(t, "status", "--output", "json").Output()
	var s view.Status
	testnode.Must(t, err, json.Unmarshal(out, &s))
	classes := map[string]uint64{"pods": uint64(len(s.Pods))}
	for _, c := range s.Filesystems[0].Classes {
		if !strings.Contains(c.Class, "host") {
			classes[c.Class] = c.Inodes
		}
	}
	if classes["image layers"] == 0 || classes["layers of ended containers"] == 0 || classes["deleted files, still open"] != 1 {
		t.Errorf("kinds of data are missing: %v", classes)
	}
	return classes
}

// viewsAlone checks that the page is served, and comes to name the pod.
func (n *fullNode) viewsAlone(t *testing.T) {
	t.Helper()
	cmd := n.alone(t, "view", "--address", "127.0.0.1:0")
	stdout, err := cmd.StdoutPipe()
	testnode.Must(t, err, cmd.Start())
	link := ""
	for lines := bufio.NewScanner(stdout); link == "" && lines.Scan(); {
		link = regexp.MustCompile(`http://\S+`).FindString(lines.Text())
	}
	wait.Eventually(t.Context(), t, "the page names the pod", func() error {
		if body, err := get(t.Context(), link); err != nil || !strings.Contains(body, "shop/thumbs") {
			return errors.Join(err, errors.New("it does not"))
		}
		return nil
	})
	testnode.Must(t, cmd.Process.Signal(os.Interrupt), cmd.Wait())
}

// TestInterrupt: Ctrl-C prints what is known, and says that it is not all.
func TestInterrupt(t *testing.T) {
	t.Parallel()
	need.Long(t)
	n := start(t, "node")
	n.pullModel(t.Context(), t)
	cmd := n.alone(t, "status")
	stdout, err := cmd.StdoutPipe()
	testnode.Must(t, err, cmd.Start())
	lines := bufio.NewReader(stdout)
	first, err := lines.ReadString('\n') // the second look is a second away
	testnode.Must(t, err, cmd.Process.Signal(os.Interrupt))
	rest, _ := lines.ReadString(0) //nolint:errcheck // it reads to the end
	if err := cmd.Wait(); err == nil || !strings.HasPrefix(first, "SHORT") || !strings.Contains(rest, "\nDISK ") || !strings.Contains(rest, "! not everything is measured yet") {
		t.Errorf("%v:\n%s%s", err, first, rest)
	}
}

func get(ctx context.Context, link string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, link, nil)
	if err != nil {
		return "", err
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(answer.Body)
	return string(body), errors.Join(err, answer.Body.Close())
}
