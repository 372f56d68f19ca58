package lab

import (
	"bytes"
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/need"
)

// typed is a command line of the documentation to run on a node of the lab.
type typed struct {
	line string
	// says is part of its output.
	says string
	// code is its exit code.
	code int
}

// onNode are the commands that are run on one node, in this order. Its configuration and cleave's
// state are in their usual places there.
func onNode() []typed {
	const records = "/var/lib/cleave/flight.rec"
	return []typed{
		{"cleave status", "MOUNTED ON", 0},
		{"cleave status --all", "Layout: split", 0},
		{"cleave status --html report.html", "MOUNTED ON", 0},
		{"cleave status -o json", `"layout": "split"`, 0},
		{"cleave status --since 6h", "GREW", 0},
		{"cleave doctor", "the container runtime answers on", 0},
		{"cleave config", "mode: cri", 0},
		{"cleave top", "nodefs.available <", 0},
		{"cleave top -o json", `"layout": "split"`, 0},
		{"cleave images", "registry.lab/unused:1", 0},
		{"cleave orphans", "", 0},
		{"cleave prune --dry-run", "1 unused image", 0},
		{"cleave plan", "If imagefs.available were short", 0},
		{"cleave gc --dry-run", "Nothing was deleted", 0},
		{"cleave requests", "small-1", 0},
		{"cleave allocatable", "ephemeral-storage", 0},
		{"cleave timeline", "greedy", 0},
		{"cleave timeline --since 6h --html report.html", "", 0},
		{"cleave timeline --logs", "reclaim.keepLogs keeps those of pods", 1},
		{"cleave du web-7d4b9 --namespace shop", "writable layer", 0},
		{"cleave du shop/web-7d4b9", "writable layer", 0},
		{"cleave du web-7d4b9/main", "writable layer", 0},
		{"cleave du POD", "writable layer", 0},
		{"cleave du /var/lib", "/var/lib takes", 0},
		{"cleave du . --inodes", " inodes", 0},
		{"cleave du PATH", "flight.rec", 0},
		{"cleave du POD[/CONTAINER] [--namespace NS] [--top 10] [--inodes] [--limit 30s] [--entries-per-second 50000] [-o text|json|yaml]", "small-1", 0},
		{"cleave explain [POD]", "small-1", 0},
		{"cleave explain POD", "small-1", 0},
		{"cleave explain shop/web-7d4b9", "small-1", 0},
		{"cleave explain " + records, "default/greedy is evicted", 0},
		{"cleave explain " + records + " --pod web-7d4b9", "small-1", 0},
		{"cleave explain FILE [--pod NAME]", "small-1", 0},
		{"cleave explain RANK-9", "RANK-9: ", 0},
		{"cleave explain --rules", "GAP-25", 0},
		{"cleave replay FILE", " 0 otherwise", 0},
		{"cleave dump", ".tar.gz", 0},
		{"cleave dump -", "\x1f\x8b", 0}, // the first bytes of a gzip file (RFC 1952)
		{"cleave dump --journal 24h /mnt/report.tar.gz", "/mnt/report.tar.gz", 0},
		{"cleave snapshotter status", "fence:       open", 0},
		{"cleave snapshotter check", "another process holds the lock", 1},
		{"cleave snapshotter unpin", "another process holds the lock", 1},
		{"cleave snapshotter confirm", "none is waiting to be confirmed", 1},
		{"cleave pause", "Nothing is deleted, no pod is evicted: paused by `cleave pause`", 0},
		{"cleave resume", "Reclaim and evictions go on", 0},
		{"cleave gc", "dead containers: ", 0},
		{"cleave handover", "is serving", 0},
		{"cleave simulate deleted-open --compare", "as expected (cleave)", 0},
		{"cleave simulate inodes --profile kubelet --record /tmp/inodes.jsonl", "as expected (kubelet)", 0},
		{"cleave simulate host-process", "as expected (cleave)", 0},
		{"cleave lab run", "host-process", 0},
		{"cleave explain /tmp/inodes.jsonl --pod cache", "the kubelet subtracts its request", 0},
		{"cleave install", "acts on this machine, not on the lab", 1},
		{"cleave uninstall", "acts on this machine, not on the lab", 1},
		{"cleave bypass", "acts on this machine, not on the lab", 1},
	}
}

// stand replaces placeholders of the documentation by values for this node.
var stand = strings.NewReplacer("[/CONTAINER]", "/app", "[--namespace NS]", "--namespace default", "[-o text|json|yaml]", "-o yaml",
	"[--pod NAME]", "--pod small-1", "[", "", "]", "",
	"shop/web-7d4b9", "default/small-1", "web-7d4b9/main", "small-1/app", "web-7d4b9", "small-1", "--namespace shop", "--namespace default",
	"POD", "small-1", "PATH", "/var/lib/cleave", "FILE", "/var/lib/cleave/flight.rec")

// usual puts the lab's configuration and cleave's state in their usual places, for the commands
// that it runs, in a mount namespace of its own.
const usual = `mount --make-rprivate /
mount -t tmpfs tmpfs /run
for dir in etc var/lib; do
	mkdir -p /run/over/$dir/upper /run/over/$dir/work
	mount -t overlay overlay -o lowerdir=/$dir,upperdir=/run/over/$dir/upper,workdir=/run/over/$dir/work /$dir
done
mkdir -p /etc/cleave /var/lib/cleave
cp "$CLEAVE_CONFIG" /etc/cleave/config.yaml
mount --bind "$CLEAVE_LAB/cleave/state" /var/lib/cleave
mount -t tmpfs tmpfs /mnt
unset CLEAVE_CONFIG
exec sh -c "$1"`

// The manual's commands for a running node work on one where a pod was evicted. That each command
// line of the manual parses is tested in cmd/cleave.
func TestDocumentedCommands(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	need.Tools(t, "unshare")
	if out, code := l.run(t, "run", "--keep", "--against-sim", filepath.Join(folder, "greedy-split.yaml")); code != 0 || !strings.Contains(out, "as expected, and as in the simulator") {
		t.Fatalf("exit code %d:\n%s", code, out)
	}
	scratch := t.TempDir()
	for _, c := range onNode() {
		line := strings.ReplaceAll(stand.Replace(c.line), "/tmp/", scratch+"/")
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		cmd := l.command(ctx, "shell", "--", "unshare", "--mount", "sh", "-ec", usual, "sh", line)
		cmd.Dir = scratch
		var out bytes.Buffer
		cmd.Stdout, cmd.Stderr = &out, &out
		err := cmd.Run()
		cancel()
		if code := cmd.ProcessState.ExitCode(); code != c.code || !strings.Contains(out.String(), c.says) {
			t.Errorf("%s (%s): exit code %d, want %d, and %q in\n%.2000s\n%v", c.line, line, code, c.code, c.says, out.String(), err)
		}
	}
	// As in docs/metrics.md.
	curl, err := exec.LookPath("curl")
	if err != nil {
		t.Fatal(err)
	}
	metrics, code := l.run(t, "shell", "--", "sh", "-c", curl+` -s --unix-socket "$CLEAVE_CONTROL" http://cleave/metrics`)
	if lines := strings.Split(metrics, "\n"); code != 0 || !slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line, "cleave_build_info{") }) {
		t.Errorf("exit code %d:\n%.2000s", code, metrics)
	}
}
