package status

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/need"
)

// TestFix follows the advice for each kind of full disk, on one node with a bystander.
func TestFix(t *testing.T) {
	t.Parallel()
	n := start(t, "node")
	top := n.Disks["node"].Path()
	prunedNode{n, t}.schedule("web", "fallocate -l 30M /cache"+stay, corev1.PodRunning)

	// The lab's API server has no discovery for kubectl, so the test sends the deletion itself.
	t.Run("a pod", func(t *testing.T) {
		n.schedule(t, "thumbs", "0", "fallocate -l 150M /cache; fallocate -l 150M /data/cache"+stay)
		n.measures(t, 330<<20)
		line := n.advises(t, `^kubectl delete pod thumbs -n shop    # frees 300\.\dMi: .* emptyDirs are lost; nothing recreates the pod$`)
		n.keepsPromise(t, line, top, func() { testnode.Must(t, n.api.Delete(t.Context(), "shop", "thumbs", 1)) })
	})

	testnode.Must(t, exec.CommandContext(t.Context(), "fallocate", "-l", "280M", filepath.Join(top, "backup")).Run())
	t.Run("old images", func(t *testing.T) {
		prunedNode{n, t}.pull("v1", "v2", "v3")
		n.runsFix(t, n.advises(t, `^cleave prune --yes --config \S+    # frees 40\.\dMi: 3 unused images$`), top)
	})
	t.Run("finished pods beside an image", func(t *testing.T) {
		prunedNode{n, t}.pull("v4")
		for i := range 3 {
			prunedNode{n, t}.schedule(fmt.Sprint("report-", i), "fallocate -l 20M /output", corev1.PodSucceeded)
		}
		n.measures(t, 114<<20)
		n.runsFix(t, n.advises(t, `^cleave prune --yes --include finished-pods --config \S+    # frees 84\.\dMi: 1 unused image, 3 finished pods; their logs`), top)
	})
	t.Run("nothing is left", func(t *testing.T) {
		out, err := testnode.Output(t.Context(), n.Cleave, "status")
		testnode.Must(t, err)
		for _, verdict := range []string{out, n.saysAlone(t, "status", works)} {
			if !strings.HasPrefix(fixLine(t, verdict, ""), "cleave du ") {
				t.Errorf("want no deletion:\n%s", verdict)
			}
		}
	})
	t.Run("the journal", func(t *testing.T) {
		enter := floodJournal(t, filepath.Join(top, "log"))
		archived, err := filepath.Glob(filepath.Join(top, "log/journal/*/*@*"))
		testnode.Must(t, err)
		for _, name := range archived { // as a log shipper does
			file, err := os.Open(name)
			testnode.Must(t, err)
			t.Cleanup(func() { testnode.Must(t, file.Close()) })
		}
		out, err := exec.CommandContext(t.Context(), enter[0], slices.Concat(enter[1:], n.alone(t, "status").Args)...).Output()
		testnode.Must(t, err)
		n.runsFix(t, fixLine(t, string(out), `^journalctl --vacuum-size=\d+M    # frees .*SystemMaxUse`), top, enter...)
	})
}

// measures waits until the daemon knows of that much in pods and images.
func (n *fullNode) measures(t *testing.T, bytes uint64) {
	t.Helper()
	_, err := n.until(t, time.Minute, func(s view.Status) error {
		var sum uint64
		for _, c := range s.Filesystems[0].Classes {
			if !strings.Contains(c.Class, "host") {
				sum += c.Bytes
			}
		}
		if sum < bytes || len(s.Short) == 0 {
			return fmt.Errorf("it has measured %d of %d bytes, and %d shortages", sum, bytes, len(s.Short))
		}
		return nil
	})
	testnode.Must(t, err)
}

// advises returns a line of FIX, and checks that it is there with a daemon and without: in the text, as JSON, and on the page.
func (n *fullNode) advises(t *testing.T, pattern string) string {
	t.Helper()
	alone, daemon := filepath.Join(t.TempDir(), "alone.html"), filepath.Join(t.TempDir(), "daemon.html")
	verdict := n.saysAlone(t, "status --html "+alone, works, `\nFIX    .*\n(       .*\n){0,2} +# lasting: .*\n\nDISK `)
	t.Log(verdict)
	line := fixLine(t, verdict, pattern)

	var s view.Status
	out, err := testnode.Output(t.Context(), n.Cleave, "status", "-o", "json", "--html", daemon)
	testnode.Must(t, err, json.Unmarshal([]byte(out), &s))
	withDaemon := fixLine(t, strings.Join(s.Verdict(time.Now()), "\n")+"\n", pattern)

	for page, line := range map[string]string{alone: line, daemon: withDaemon} {
		command, _, _ := strings.Cut(line, "#")
		if html, err := os.ReadFile(page); err != nil || !strings.Contains(string(html), command+"# frees") {
			t.Errorf("%s lacks %s: %v", page, line, err)
		}
	}
	return line
}

// floodJournal runs a journald whose /var/log is a folder, and fills it. It returns the command that enters its mounts.
func floodJournal(t *testing.T, folder string) (enter []string) {
	t.Helper()
	need.Tools(t, "/lib/systemd/systemd-journald", "journalctl", "systemd-cat", "unshare", "nsenter")
	const script = `mkdir -p "$0/journal"
mount --bind "$0" /var/log
mount -t tmpfs tmpfs /run
mkdir -p /run/systemd/journald.conf.d
tr -d - </proc/sys/kernel/random/uuid >/run/machine-id
mount --bind /run/machine-id /etc/machine-id
printf '%s\n' [Journal] Storage=persistent ReadKMsg=no Audit= Compress=no RateLimitBurst=0 ForwardToSyslog=no \
	SystemMaxUse=200M SystemKeepFree=1M SystemMaxFileSize=2M >/run/systemd/journald.conf.d/zz.conf
setpriv --pdeathsig KILL /lib/systemd/systemd-journald >/dev/null &
timeout 30 sh -c 'until journalctl --flush 2>/dev/null; do sleep 0.1; done'
head -c 60M /dev/urandom | base64 -w 40000 | systemd-cat
journalctl --sync
echo flooded
read -r _ || kill $!
wait`
	cmd := exec.Command("unshare", "--mount", "--net", "--propagation", "private", "sh", "-ec", script, folder)
	cmd.Env, cmd.Stderr = []string{"PATH=" + os.Getenv("PATH"), "SYSTEMD_LOG_TARGET=null"}, os.Stderr
	input, err := cmd.StdinPipe()
	testnode.Must(t, err)
	output, err := cmd.StdoutPipe()
	testnode.Must(t, err, cmd.Start())
	t.Cleanup(func() { testnode.Must(t, input.Close(), cmd.Wait()) })
	_, err = fmt.Fscanf(output, "flooded\n")
	testnode.Must(t, err)
	return []string{"nsenter", "--mount", "--target", fmt.Sprint(cmd.Process.Pid)}
}
