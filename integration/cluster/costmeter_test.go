package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/runtime"
)

// The programs that are measured. cleave is all its services together.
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
		matches := strings.TrimSpace(string(name)) == program
		if pid, err := strconv.Atoi(filepath.Base(dir)); err == nil && namespace == own && matches && isService(dir, systemd) {
			out = append(out, pid)
		}
	}
	if len(out) == 0 {
		t.Fatalf("%s runs no %s", n.name, program)
	}
	return out
}

// isService says whether systemd has started a process. A child that is about to run another program has its parent's name.
func isService(dir string, systemd int) bool {
	status, err := os.ReadFile(dir + "/status")
	return err == nil && strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", systemd))
}

// programs are those that a node runs.
func (n *costNode) programs() []string {
	if n.kind == "direct" {
		return []string{kubeletProgram, containerdProgram}
	}
	return []string{kubeletProgram, containerdProgram, cleaveProgram}
}

// costs are those of the programs of some nodes.
type costs []meter

type meter struct {
	kind, program string
	pids          []int
	// percents is its share of a core in each window.
	percents []float64
}

func (m meter) spent(t *testing.T) (sum time.Duration) {
	t.Helper()
	for _, pid := range m.pids {
		spent, err := runtime.ProcessorTime(pid)
		must(t, err)
		sum += spent
	}
	return sum
}

// measureCosts measures the nodes in the same windows, after a pause.
func measureCosts(t *testing.T, nodes []*costNode, window time.Duration) (c costs) {
	t.Helper()
	began := time.Now().Add(settle)
	for _, n := range nodes {
		for _, program := range n.programs() {
			c = append(c, meter{kind: n.kind, program: program, pids: n.pids(t, program)})
		}
	}
	last := make([]time.Duration, len(c))
	for w := range costWindows + 1 {
		<-time.After(time.Until(began.Add(time.Duration(w) * window)))
		for i, m := range c {
			now := m.spent(t)
			if w > 0 {
				c[i].percents = append(m.percents, 100*(now-last[i]).Seconds()/window.Seconds())
			}
			last[i] = now
		}
	}
	if t.Failed() {
		t.FailNow() // the load has ended early
	}
	return c
}

// percent is the mean share of a core that programs of a kind of node had in some windows.
func (c costs) percent(kind string, from, to int, programs ...string) (sum float64) {
	for _, m := range c {
		if m.kind == kind && slices.Contains(programs, m.program) {
			for _, percent := range m.percents[from:to] {
				sum += percent / float64(to-from)
			}
		}
	}
	return sum
}

// report prints each program's share of a core. For a node with cleave it also prints the ratio of all to the node without.
func (c costs) report(load string) {
	all := []string{kubeletProgram, containerdProgram, cleaveProgram}
	for _, m := range c {
		name := load + "." + m.kind + "."
		report(name+m.program+".core_percent", c.percent(m.kind, 0, costWindows, m.program), "%")
		if m.program != cleaveProgram {
			continue
		}
		ratio := func(from, to int) float64 {
			return c.percent(m.kind, from, to, all...) / c.percent("direct", from, to, all...)
		}
		var each []float64
		for w := range costWindows {
			each = append(each, ratio(w, w+1))
		}
		report(name+"ratio", ratio(0, costWindows), "ratio")
		report(name+"ratio_low", slices.Min(each), "ratio")
		report(name+"ratio_high", slices.Max(each), "ratio")
	}
}
