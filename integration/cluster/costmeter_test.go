package cluster_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/runtime"
)

// The programs that are measured. cleave is serve and the snapshotter together.
const kubeletProgram, containerdProgram, cleaveProgram, serveProgram = "kubelet", "containerd", "cleave", "serve"

func report(name string, value float64, unit string) {
	fmt.Printf("BENCH %s %.4g %s\n", name, value, unit)
}

// pids are the host's IDs of a node's processes of a program.
func (n *costNode) pids(t *testing.T, program string) (out []int) {
	t.Helper()
	systemd, err := n.PID()
	must(t, err)
	own, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/pid", systemd))
	must(t, err)
	all, err := filepath.Glob("/proc/[0-9]*")
	must(t, err)
	for _, dir := range all {
		name, _ := os.ReadFile(dir + "/comm")        //nolint:errcheck // it has ended
		command, _ := os.ReadFile(dir + "/cmdline")  //nolint:errcheck // likewise
		namespace, _ := os.Readlink(dir + "/ns/pid") //nolint:errcheck // likewise
		matches := strings.TrimSpace(string(name)) == program || strings.Contains(string(command), "/cleave\x00"+program+"\x00")
		if pid, err := strconv.Atoi(filepath.Base(dir)); err == nil && namespace == own && matches {
			out = append(out, pid)
		}
	}
	if len(out) == 0 {
		t.Fatalf("%s runs no %s", n.name, program)
	}
	return out
}

// programs are those that a node runs.
func (n *costNode) programs() []string {
	all := []string{kubeletProgram, containerdProgram, cleaveProgram, serveProgram}
	switch n.kind {
	case "direct":
		return all[:2]
	case "least":
		return all[:3]
	}
	return all
}

// costs are readings of processor time, in seconds, before the first window and after each.
type costs struct {
	nodes  []*costNode
	meters []meter
	took   time.Duration
}

type meter struct {
	kind, program string
	pids          []int
	readings      []float64
}

// measureCosts measures the nodes in the same windows.
func measureCosts(t *testing.T, nodes []*costNode, window time.Duration) costs {
	t.Helper()
	<-time.After(settle)
	var meters []meter
	for _, n := range nodes {
		for _, program := range n.programs() {
			meters = append(meters, meter{kind: n.kind, program: program, pids: n.pids(t, program)})
		}
	}
	began := time.Now()
	for w := range costWindows + 1 {
		<-time.After(time.Until(began.Add(time.Duration(w) * window)))
		for i, m := range meters {
			var sum time.Duration
			for _, pid := range m.pids {
				spent, err := runtime.ProcessorTime(pid)
				must(t, err)
				sum += spent
			}
			meters[i].readings = append(m.readings, sum.Seconds())
		}
	}
	return costs{nodes, meters, time.Since(began)}
}

// ratio is what a kind of node has spent between two readings, relative to the node without cleave.
func (c costs) ratio(kind string, from, to int) float64 {
	spent := map[string]float64{}
	for _, m := range c.meters {
		if m.program != serveProgram {
			spent[m.kind] += m.readings[to] - m.readings[from]
		}
	}
	return spent[kind] / spent["direct"]
}

// report prints each program's share of a core. If the first node has no cleave, it also prints the others' ratios: of all
// windows together, and the lowest and highest of one window.
func (c costs) report(load string) {
	for _, m := range c.meters {
		report(load+"."+m.kind+"."+m.program+".core_percent", 100*(m.readings[costWindows]-m.readings[0])/c.took.Seconds(), "%")
	}
	if c.nodes[0].kind != "direct" {
		return
	}
	for _, n := range c.nodes[1:] {
		var ratios []float64
		for w := range costWindows {
			ratios = append(ratios, c.ratio(n.kind, w, w+1))
		}
		report(load+"."+n.kind+".ratio", c.ratio(n.kind, 0, costWindows), "ratio")
		report(load+"."+n.kind+".ratio_low", slices.Min(ratios), "ratio")
		report(load+"."+n.kind+".ratio_high", slices.Max(ratios), "ratio")
	}
}

var switches = regexp.MustCompile(`(?m)^voluntary_ctxt_switches:\s+(\d+)`)

// wakeUps is how often the threads of processes have slept, and so were woken.
func wakeUps(t *testing.T, pids []int) (sum float64) {
	t.Helper()
	for _, pid := range pids {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
		must(t, err)
		for _, file := range threads {
			status, err := os.ReadFile(file)
			must(t, err)
			count, err := strconv.ParseFloat(string(switches.FindSubmatch(status)[1]), 64)
			must(t, err)
			sum += count
		}
	}
	return sum
}

// reportWakeUps counts how often cleave's threads wake while the kubelet is frozen, and so makes no calls.
func reportWakeUps(t *testing.T, nodes []*costNode, window time.Duration) {
	t.Helper()
	pids, before := map[string][]int{}, map[string]float64{}
	for _, n := range nodes {
		kubelet := n.pids(t, kubeletProgram)[0]
		must(t, syscall.Kill(kubelet, syscall.SIGSTOP))
		defer func() { must(t, syscall.Kill(kubelet, syscall.SIGCONT)) }()
		for _, program := range n.programs()[2:] {
			pids["empty."+n.kind+"."+program+".wakeups"] = n.pids(t, program)
		}
	}
	for name := range pids {
		before[name] = wakeUps(t, pids[name])
	}
	<-time.After(window)
	for _, name := range slices.Sorted(maps.Keys(pids)) {
		report(name, (wakeUps(t, pids[name])-before[name])/window.Seconds(), "a second")
	}
}

// refusedConnections counts those that the node has tried, by its kernel.
func (n *costNode) refusedConnections(t *testing.T) float64 {
	t.Helper()
	text, err := n.Shell(t.Context(), `awk '$1 == "Tcp:" && $8 != "AttemptFails" { print $8 }' /proc/net/snmp`)
	must(t, err)
	count, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	must(t, err)
	return count
}
