package cluster_test

import (
	"bufio"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"
)

const (
	// passPeriod is how long the kubelet sleeps after an eviction pass.
	passPeriod = 10 * time.Second
	// These are in the kubelet's log.
	passBegins   = "Eviction manager: synchronize housekeeping"
	passIsCalm   = "Eviction manager: no resources are starved"
	passFails    = "Eviction manager: failed to get summary stats"
	passActs     = "Eviction manager: attempting to reclaim"
	anyPressure  = "Eviction manager: node conditions"
	diskPressure = `"DiskPressure"`
)

// A kubeletLog is the journal of a kubelet's unit, as it is written.
type kubeletLog struct {
	mu    sync.Mutex
	lines []logLine // guarded by mu
}

type logLine struct {
	at   time.Time
	text string
}

// follow reads from the last pass on, until ctx ends.
func (l *kubeletLog) follow(ctx context.Context, n *trialNode) error {
	cmd := n.Command(ctx, "journalctl", "--unit=kubelet", "--follow", "--no-tail", "--since=-11s", "--output=short-unix")
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		var seconds float64
		if _, err := fmt.Sscan(lines.Text(), &seconds); err == nil {
			l.mu.Lock()
			l.lines = append(l.lines, logLine{time.UnixMicro(int64(seconds * 1e6)), lines.Text()})
			l.mu.Unlock()
		}
	}
	if err := cmd.Wait(); ctx.Err() == nil {
		return fmt.Errorf("follow the journal of %s: it has ended: %w", n.Name, err)
	}
	return nil
}

// first is the time of the first line after a time that has one of the texts; zero for none.
func (l *kubeletLog) first(after time.Time, texts ...string) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range l.lines {
		for _, text := range texts {
			if line.at.After(after) && strings.Contains(line.text, text) {
				return line.at
			}
		}
	}
	return time.Time{}
}

func (l *kubeletLog) has(after time.Time, texts ...string) bool {
	return !l.first(after, texts...).IsZero()
}

// calmSince says whether a pass has begun after a time and found no threshold met.
func (l *kubeletLog) calmSince(after time.Time) bool {
	began := l.first(after, passBegins)
	return !began.IsZero() && l.has(began, passIsCalm)
}

// longestPass is the most that a pass after a time has needed to get its figures, or to give up.
func (l *kubeletLog) longestPass(after time.Time) (longest time.Duration) {
	for began := l.first(after, passBegins); !began.IsZero(); began = l.first(began, passBegins) {
		longest = max(longest, l.first(began, passIsCalm, passFails, passActs, "Stopping kubelet").Sub(began))
	}
	return longest
}
