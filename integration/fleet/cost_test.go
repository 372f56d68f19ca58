package fleet

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// TestBenchChart measures what the chart runs on an idle node beside `cleave serve`.
func TestBenchChart(t *testing.T) {
	setting := os.Getenv("CLEAVE_BENCH_CHART")
	if setting == "" {
		t.Skip("a benchmark: `make bench-chart` runs it")
	}
	window, err := time.ParseDuration(setting)
	check(t, err)
	c := startCluster(t, nil)
	r, n := c.release(t, "1.0.0"), c.boot(t, kubeadm.NodeOptions{Name: "idle"})
	r.add(t, n)
	r.helm(t, "install", "1.0.0", `reclaim=true,nodeSelector.kubernetes\.io/hostname=idle`)
	r.rolledOut(t)
	<-time.After(time.Minute) // the install has left garbage to collect

	commands := []string{"rollout", "gateway", "view"}
	before := map[string]cost{}
	for _, command := range commands {
		before[command] = n.costOf(t, command)
	}
	<-time.After(window)
	for _, command := range commands {
		was, is := before[command], n.costOf(t, command)
		if is.process != was.process {
			t.Fatalf("cleave %s was restarted during the measurement", command)
		}
		fmt.Printf("BENCH chart.%s.core_percent %.4g %%\n", command, 100*(is.spent-was.spent).Seconds()/is.at.Sub(was.at).Seconds())
		fmt.Printf("BENCH chart.%s.rss_anon %.4g MiB\n", command, float64(is.anonymousKiB)/1024)
	}
}

// cost is what a process has used until a moment.
type cost struct {
	process      string // its folder in the node's /proc
	at           time.Time
	spent        time.Duration
	anonymousKiB int
}

// costOf reads the cost of the node's only process that runs a command of cleave.
func (n *node) costOf(t *testing.T, command string) cost {
	t.Helper()
	found := strings.Fields(n.sh(t, `grep -lsaP '^[^\x00]*cleave\x00`+command+`\x00' /proc/[0-9]*/cmdline || true`))
	if len(found) != 1 {
		t.Fatalf("%s runs cleave %s as %q, want one process", n.Name, command, found)
	}
	c := cost{process: strings.TrimSuffix(found[0], "/cmdline")}
	// The first field of schedstat is the time that a thread has run, in nanoseconds.
	threads := n.sh(t, "cut -d ' ' -f 1 "+c.process+"/task/*/schedstat")
	c.at = time.Now()
	for thread := range strings.FieldsSeq(threads) {
		spent, err := strconv.ParseInt(thread, 10, 64)
		check(t, err)
		c.spent += time.Duration(spent)
	}
	_, err := fmt.Sscanf(n.sh(t, "grep RssAnon "+c.process+"/status"), "RssAnon: %d kB", &c.anonymousKiB)
	check(t, err)
	return c
}
