package lab

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/need"
)

// How cleave is replaced on a node. Commands between "stop" and "start" run while there is no
// cleave.
const (
	handOver = `cleave handover --control "$CLEAVE_CONTROL"`
	// A process that ends holds its locks and sockets until its last thread is gone, which is later than its link to the program.
	stop = `pid=$(cleave status --control "$CLEAVE_CONTROL" -o json | sed -n 's/^  "pid": \([0-9]*\),$/\1/p')
kill -%s "$pid"
is_zombie() { grep -qs '^State:.Z' "/proc/$pid/status" && grep -qs '^Threads:.1$' "/proc/$pid/status"; }
until [ ! -e "/proc/$pid" ] || is_zombie; do sleep 0.05; done`
	// The mark identifies the lab's processes for lab/cleanup.
	start = `CLEAVE_LAB_RUN="$CLEAVE_LAB" setsid cleave serve --config "$CLEAVE_CONFIG" >>"$CLEAVE_LAB/cleave/log" 2>&1 </dev/null &
started=$!
until cleave status --control "$CLEAVE_CONTROL" >/dev/null 2>&1; do
	kill -0 "$started" || { tail "$CLEAVE_LAB/cleave/log"; exit 1; }
	sleep 0.1
done`
)

// kept plays a scenario and leaves its node running.
func kept(t *testing.T, scenario string) *lab {
	t.Helper()
	l := newLab(t)
	if out, code := l.run(t, "run", "--keep", scenario); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, out)
	}
	return l
}

// sh runs a script in the lab's shell.
func (l *lab) sh(t *testing.T, script string) {
	t.Helper()
	if out, code := l.run(t, "shell", "--", "sh", "-ec", script); code != 0 {
		t.Fatalf("%s\nexit code %d:\n%s", script, code, out)
	}
}

// status returns the status of the lab's cleave.
func (l *lab) status(ctx context.Context) (s view.Status, _ error) {
	out, err := l.command(ctx, "shell", "--", "sh", "-c", `cleave status --control "$CLEAVE_CONTROL" -o json`).Output()
	if err != nil {
		return s, err
	}
	return s, json.Unmarshal(out, &s)
}

// until waits until said returns true for the status of the lab's cleave.
func (l *lab) until(t *testing.T, what string, said func(view.Status) bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	var last view.Status
	for {
		s, err := l.status(ctx)
		if err == nil && s.Reclaim != nil {
			if last = s; said(s) {
				return
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			log, _ := exec.Command("sh", "-c", "tail -n 30 "+l.tmp+"/cleave-lab/*/cleave/log").Output() //nolint:errcheck // only for the message
			t.Fatalf("%s: not within %s; it last had %s and said %+v; then %v\n%s", what, patience, names(last), last.Reclaim, err, log)
		}
	}
}

// awaitHistory waits until cleave has a sample of all usage, the deleted open file included. Growth counts from there.
func (l *lab) awaitHistory(t *testing.T) {
	t.Helper()
	l.until(t, "all usage is measured", func(s view.Status) bool {
		var classes []node.ClassUsage
		for _, f := range s.Filesystems {
			classes = append(classes, f.Classes...)
		}
		return slices.ContainsFunc(classes, func(c node.ClassUsage) bool { return c.Class == node.ClassOpen }) &&
			!slices.ContainsFunc(classes, func(c node.ClassUsage) bool { return c.Unmeasured > 0 })
	})
	measured := time.Now()
	l.until(t, "it has decided since", func(s view.Status) bool {
		return s.Reclaim.Problem == "" && s.Reclaim.LookedAt != nil && s.Reclaim.LookedAt.After(measured)
	})
}

// names are the names of a status's pods.
func names(s view.Status) (out []string) {
	for _, p := range s.Pods {
		out = append(out, p.Name)
	}
	slices.Sort(out)
	return out
}

// A process of the host fills the disk of the containers. No pod is evicted for it, however cleave
// is restarted.
func TestNoInnocentPodIsEvictedAfterRestarts(t *testing.T) {
	t.Parallel()
	l := kept(t, filepath.Join(folder, "host-process.yaml"))
	pid := 0
	for i, another := range []string{
		handOver, handOver, fmt.Sprintf(stop, "TERM") + "\n" + start, fmt.Sprintf(stop, "KILL") + "\n" + start, handOver,
	} {
		l.sh(t, another)
		l.until(t, fmt.Sprintf("restart %d: it has decided, and knows all that it needs", i+1), func(s view.Status) bool {
			if s.Reclaim.Counts.Evicted > 0 || s.PID == pid {
				t.Fatalf("restart %d: process %d after %d evicted %d pods; left are %s", i+1, s.PID, pid, s.Reclaim.Counts.Evicted, names(s))
			}
			decided := s.Reclaim.Problem == "" && s.Reclaim.Held == "" && s.Reclaim.Counts.Passes >= 4
			if decided {
				pid = s.PID
				if len(s.Pods) != 15 {
					t.Errorf("restart %d: there are %s", i+1, names(s))
				}
			}
			return decided
		})
	}
}

// While cleave is away, a deleted file that its container holds open fills the disk. That
// container's pod is evicted, and no other.
func TestCulpritIsEvictedAfterARestart(t *testing.T) {
	t.Parallel()
	l := kept(t, "testdata/leaks.yaml")
	file := l.deletedFile(t)
	l.awaitHistory(t)
	l.sh(t, fmt.Sprintf(stop, "TERM"))
	testnode.Allocate(t, file, 350<<20)
	l.sh(t, start)
	l.until(t, "the one that leaks is gone", func(s view.Status) bool {
		if s.Reclaim.Counts.Evicted > 1 {
			t.Fatalf("%d pods were evicted; left are %s", s.Reclaim.Counts.Evicted, names(s))
		}
		return s.Reclaim.Counts.Evicted == 1 && s.Reclaim.Outcome == engine.Calm && len(s.Pods) == 3
	})
	if s, err := l.status(t.Context()); err != nil || !slices.Equal(names(s), []string{"honest-1", "honest-2", "honest-3"}) {
		t.Errorf("left are %s, %v", names(s), err)
	}
	l.replay(t)
}

// While cleave is away, the disk becomes short by less than the size of an unused image. The image
// is deleted, and no pod is evicted.
func TestImageIsDeletedAfterARestart(t *testing.T) {
	t.Parallel()
	l := kept(t, "testdata/spare.yaml")
	volumes, err := filepath.Glob(l.tmp + "/cleave-lab/*/*/*/kubelet/pods/*/volumes/kubernetes.io~empty-dir/data")
	if err != nil || len(volumes) != 1 {
		t.Fatalf("the pod's volume: %q, %v", volumes, err)
	}
	l.sh(t, fmt.Sprintf(stop, "TERM"))
	testnode.Allocate(t, filepath.Join(volumes[0], "f"), 300<<20)
	l.sh(t, start)
	began := time.Now()
	l.until(t, "the image is gone", func(s view.Status) bool {
		if s.Reclaim.Counts.Evicted > 0 {
			t.Fatalf("%d pods were evicted: %+v", s.Reclaim.Counts.Evicted, s.Reclaim)
		}
		return s.Reclaim.Counts.Deleted > 0 && s.Reclaim.Outcome == engine.Calm
	})
	if took := time.Since(began); took > time.Minute {
		t.Errorf("it took %s: which images calls have named was not passed on", took)
	}
}

// A pause stops evictions at once, survives restarts, and can also begin while cleave is not
// running.
func TestAPauseOutlivesRestarts(t *testing.T) {
	t.Parallel()
	l := kept(t, "testdata/leaks.yaml")
	file := l.deletedFile(t)
	l.awaitHistory(t)
	l.sh(t, fmt.Sprintf(stop, "TERM")+"\ncleave pause --config \"$CLEAVE_CONFIG\"")
	testnode.Allocate(t, file, 350<<20)
	l.sh(t, start)
	for i, another := range []string{handOver, fmt.Sprintf(stop, "KILL") + "\n" + start, ""} {
		l.until(t, "it has decided five times", func(s view.Status) bool {
			if s.Reclaim.Counts.Evicted > 0 || s.Reclaim.Paused == "" {
				t.Fatalf("restart %d: %+v", i, s.Reclaim)
			}
			return s.Reclaim.Held == "" && s.Reclaim.Counts.Outcomes[engine.Pressure] >= 5
		})
		if another != "" {
			l.sh(t, another)
		}
	}
	l.sh(t, `cleave resume --control "$CLEAVE_CONTROL"`)
	l.until(t, "the one that leaks is gone", func(s view.Status) bool {
		return s.Reclaim.Paused == "" && s.Reclaim.Counts.Evicted == 1 && s.Reclaim.Outcome == engine.Calm
	})
}

// If no state can be saved, calls are still passed on, nothing is deleted, and the status says what
// to do. Deletions begin when there is space.
func TestAStateFolderThatCantBeWrittenTo(t *testing.T) {
	t.Parallel()
	need.Long(t)
	l := kept(t, "testdata/spare.yaml")
	for _, tc := range []struct{ name, as, mends string }{
		{"read-only", "ro,size=16m", "rw,size=64m"},
		{"full", "size=64k", "size=64m"},
	} {
		l.sh(t, fmt.Sprintf(stop, "TERM")+"\nmount -t tmpfs -o "+tc.as+" tmpfs \"$CLEAVE_LAB/cleave/state\"\n"+start)
		l.until(t, tc.name+": it says what to do", func(s view.Status) bool {
			return s.Runtime.Error == "" && strings.Contains(s.Reclaim.Problem, "free space there") && s.Reclaim.LookedAt == nil
		})
		l.sh(t, `ctr --address "${CONTAINER_RUNTIME_ENDPOINT#unix://}" version`+"\n"+handOver)
		l.sh(t, "mount -o remount,"+tc.mends+" tmpfs \"$CLEAVE_LAB/cleave/state\"")
		l.until(t, tc.name+": it looks after the disks", func(s view.Status) bool {
			return s.Reclaim.Problem == "" && s.Reclaim.Outcome == engine.Calm
		})
		l.sh(t, fmt.Sprintf(stop, "TERM")+"\numount \"$CLEAVE_LAB/cleave/state\"\n"+start)
	}
}

// deletedFile is the file that a container of the lab has deleted and holds open, as a path in
// /proc.
func (l *lab) deletedFile(t *testing.T) string {
	t.Helper()
	open, err := filepath.Glob("/proc/[0-9]*/fd/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, fd := range open {
		name, err := os.Readlink(fd)
		if err != nil || !strings.HasSuffix(name, " (deleted)") || !strings.Contains(name, "leaking") {
			continue
		}
		// Other labs have such files, too.
		if mounts, err := os.ReadFile(filepath.Join(filepath.Dir(filepath.Dir(fd)), "mountinfo")); err == nil && strings.Contains(string(mounts), l.tmp) {
			return fd
		}
	}
	t.Fatal("no container has a deleted file open")
	return ""
}
