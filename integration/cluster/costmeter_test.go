package cluster_test

import (
	"fmt"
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

// The programs that are measured. cleave is `cleave serve` and the snapshotter.
const kubeletProgram, containerdProgram, cleaveProgram = "kubelet", "containerd", "cleave"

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
		namespace, _ := os.Readlink(dir + "/ns/pid") //nolint:errcheck // likewise
		if pid, err := strconv.Atoi(filepath.Base(dir)); err == nil && namespace == own && strings.TrimSpace(string(name)) == program {
			out = append(out, pid)
		}
	}
	if len(out) == 0 && (program != cleaveProgram || n.mode != "") {
		t.Fatalf("%s runs no %s", n.name, program)
	}
	return out
}

// reportCosts measures the nodes in the same windows. A node's ratio is to the first one, if that has no cleave: of all windows
// together, and the lowest and highest of one window.
func reportCosts(t *testing.T, phase string, nodes []*costNode, window time.Duration) {
	t.Helper()
	<-time.After(settle)
	type meter struct {
		node, program string
		pids          []int
		readings      []float64
	}
	var meters []meter
	for _, n := range nodes {
		for _, program := range []string{kubeletProgram, containerdProgram, cleaveProgram} {
			meters = append(meters, meter{node: n.name, program: program, pids: n.pids(t, program)})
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
	took := time.Since(began).Seconds()
	spent := func(node string, from, to int) (sum float64) {
		for _, m := range meters {
			if m.node == node {
				sum += m.readings[to] - m.readings[from]
			}
		}
		return sum
	}
	for _, m := range meters {
		if len(m.pids) > 0 {
			report(phase+"."+m.node+"."+m.program+".core_percent", 100*(m.readings[costWindows]-m.readings[0])/took, "%")
		}
	}
	if nodes[0].mode != "" {
		return
	}
	for _, n := range nodes[1:] {
		var ratios []float64
		for w := range costWindows {
			ratios = append(ratios, spent(n.name, w, w+1)/spent(nodes[0].name, w, w+1))
		}
		report(phase+"."+n.name+".ratio", spent(n.name, 0, costWindows)/spent(nodes[0].name, 0, costWindows), "ratio")
		report(phase+"."+n.name+".ratio_low", slices.Min(ratios), "ratio")
		report(phase+"."+n.name+".ratio_high", slices.Max(ratios), "ratio")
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
		pids[n.name] = n.pids(t, cleaveProgram)
	}
	for _, n := range nodes {
		before[n.name] = wakeUps(t, pids[n.name])
	}
	<-time.After(window)
	for _, n := range nodes {
		report("empty."+n.name+".wakeups", (wakeUps(t, pids[n.name])-before[n.name])/window.Seconds(), "a second")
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
