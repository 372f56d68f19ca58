package status

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/node"
)

// TestHostFiles: a service rotates its log until the disk is nearly short. It is named while there is room.
// Then its oldest files are deleted, and no more than needed.
func TestHostFiles(t *testing.T) {
	t.Parallel()
	const rotated, fileBytes = 10, 8 << 20
	n := startLaidOut(t, layout{disks: oneDisk.disks, configure: func(c *config.Config, paths map[area]string) {
		c.Reclaim.Enabled, c.Kube.Events = true, true
		for _, pattern := range []string{"/log/app.log.*", "/readonly/*.gz"} {
			c.Reclaim.HostFiles = append(c.Reclaim.HostFiles, config.HostFiles{Pattern: paths[hostData] + pattern, MinAge: time.Hour})
		}
	}})
	n.start(t, "bystander", node.BusyboxImage, "exec sleep 1000") // its image is in use
	logs, readonly := filepath.Join(n.paths[hostData], "log"), filepath.Join(n.paths[hostData], "readonly")
	testnode.Must(t, os.Mkdir(logs, 0o755), os.Mkdir(readonly, 0o755))
	n.mount(t, readonly, readonly, "", syscall.MS_BIND, "")
	testnode.Must(t, syscall.Mount("", readonly, "", syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_RDONLY, ""))
	n.leave(t, hostData, rotated*fileBytes+20<<20)
	n.prints(t, `host files: nothing can be deleted\n.*\n! \S+/readonly/\*\.gz is skipped: .*read-only`, "plan")
	_, err := n.until(t, patience, func(view.Status) error {
		if out, _ := testnode.Output(t.Context(), n.Cleave, "doctor"); !regexp.MustCompile(`warn +host files .*\n.*cleave install --yes.*` + readonly).MatchString(out) { //nolint:errcheck // other checks may fail
			return fmt.Errorf("cleave doctor:\n%s", out)
		}
		return nil
	})
	testnode.Must(t, err)

	// It keeps the oldest file open.
	n.service(t, "app.service", fmt.Sprintf(`cd %s; rotate() { dd if=/dev/zero of=app.log bs=1M count=8 2>/dev/null; touch -d "$((99-$1)) hours ago" app.log; mv app.log app.log.$1; sleep 0.5; }
		echo old >notes; touch -d "1 year ago" notes
		rotate 10; exec 3<app.log.10; for i in $(seq 11 19); do rotate $i; done
		until [ -e go ]; do sleep 0.2; done; for i in 20 21 22 23; do rotate $i; done; touch done; exec sleep 1000`, logs))
	exist := func() (names []string) {
		entries, err := os.ReadDir(logs)
		testnode.Must(t, err)
		for _, e := range entries {
			names = append(names, e.Name())
		}
		return names
	}
	if os.Getenv(longEnv) != "" { // a busy machine may miss a writer of five seconds
		awaitHostWriter(t, n, logs)
	}
	n.prints(t, `\n  \S+/app\.log\.11  an old file of the host  8\.0Mi\n(.*\n){8}host files: 9 to delete`, "plan")
	if names := exist(); len(names) != rotated+1 {
		t.Fatalf("before any shortage, there are only %q", names)
	}

	testnode.Must(t, os.WriteFile(filepath.Join(logs, "go"), nil, 0o600))
	_, err = n.until(t, patience, func(view.Status) error {
		if f := n.filesystem(t, hostData); !slices.Contains(exist(), "done") || f.AvailableBytes < f.CapacityBytes/10*4 {
			return fmt.Errorf("%d of %d bytes are available, with %q", f.AvailableBytes, f.CapacityBytes, exist())
		}
		return nil
	})
	testnode.Must(t, err)
	// 32 MiB were written into 20 MiB of room, and reclaim frees a margin of 6 MiB more, which it may do
	// ahead of the last write.
	names := exist()
	gone := rotated + 4 + 3 - len(names)
	want := []string{"app.log.10"}
	for i := 11 + gone; i <= 23; i++ {
		want = append(want, fmt.Sprint("app.log.", i))
	}
	if gone < 2 || gone > 4 || !slices.Equal(names, append(want, "done", "go", "notes")) {
		t.Errorf("%d files were deleted, and these are left: %q", gone, names)
	}
	n.prints(t, `host files: \d of \d deleted, .* \(`+logs+`/app\.log\.11\b`, "timeline", "--output", "json")
	n.prints(t, `app\.log\.11 \(an old file of the host`, "explain", filepath.Join(n.Cleave.Config().StateDir, "flight.rec"))
}

// awaitHostWriter waits until a metric and an event name app.service and its folder, while there is room.
func awaitHostWriter(t *testing.T, n *laidOut, logs string) {
	t.Helper()
	began := time.Now()
	_, err := n.until(t, patience, func(s view.Status) error {
		if len(s.Short) > 0 {
			t.Fatalf("the disk is short already: %+v", s.Short)
		}
		metrics, err := n.Cleave.Metrics(t.Context())
		if err != nil || !regexp.MustCompile(`cleave_filesystem_host_writer_bytes\{.*path="`+logs+`.*writer="app.service"`).MatchString(metrics) {
			return errors.Join(err, errors.New("no metric names the writer"))
		}
		events, err := n.api.Events(t.Context(), "default")
		if !slices.ContainsFunc(events, func(e corev1.Event) bool {
			return e.Reason == "DiskFilledByHost" && regexp.MustCompile(`^app\.service is filling .*largest: `+logs).MatchString(e.Message)
		}) {
			return errors.Join(err, fmt.Errorf("no event names the writer: %+v", events))
		}
		return nil
	})
	testnode.Must(t, err)
	t.Logf("the writer is named after %s", time.Since(began).Round(time.Second))
}
