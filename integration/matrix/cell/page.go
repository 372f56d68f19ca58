package cell

import (
	"fmt"
	"strings"

	"github.com/cleave-cri/cleave/config"
)

// CutPage separates the matrix's part of docs/compatibility.md from the sections after it, which
// others write.
func CutPage(page string) (matrix, others string) {
	if at := strings.Index(page, "\n## "); at >= 0 {
		return page[:at], page[at:]
	}
	return page, ""
}

// Page is the matrix's part of docs/compatibility.md: the cells with the outcome of each.
func Page(cells []Key, all []Outcome) string {
	var b strings.Builder
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("# Compatibility")
	line("")
	line("`make matrix` writes this section. Each row is a node with a real API server and kubelet, with images on one disk and writable layers")
	line("on another; [containerd 1.7](runtimes.md) has one disk. A node passes if a pod runs and writes, and after a restart of the kubelet its")
	line("summary has the right disks and the pod's writable layer within 1 %% of `du`, and `cleave status` names no problem.")
	line("")
	outcomes := map[Key]Outcome{}
	for _, o := range all {
		outcomes[o.Key] = o
	}
	line("| kubelet | containerd | its configuration | mode | |")
	line("| --- | --- | --- | --- | --- |")
	var failures []Outcome
	for _, key := range cells {
		verdict := "not run"
		if o, ran := outcomes[key]; ran && o.Passed {
			verdict = "passed"
		} else if ran {
			failures = append(failures, o)
			verdict = fmt.Sprintf("**failed** (%d)", len(failures))
		}
		line("| %s | %s | version %d | `%s` | %s |", key.Kubelet, key.Containerd, key.Config, key.Mode, verdict)
	}
	for i, o := range failures {
		if i == 0 {
			line("")
		}
		line("%d. kubelet %s, containerd %s, main file of version %d, mode `%s`: %s", i+1, o.Kubelet, o.Containerd, o.Config, o.Mode, plain(o.Reason))
	}
	line("")
	line("Run with API server %s, on %s.", list(all, func(o Outcome) string { return o.APIServer }), list(all, func(o Outcome) string { return o.Machine }))
	line("")
	proved := "none"
	if p := Proved(cells, all); len(p) > 0 {
		for i, minor := range p {
			p[i] = testedAs(minor, cells)
		}
		proved = strings.Join(p, ", ")
	}
	line("Kubelets that passed in mode `%s` and failed with no containerd: %s. Other versions from v1.32 on get the split too,", config.ModeCRIO, proved)
	line("and are [judged by their summary](crio.md#other-kubelets).")
	return b.String()
}

// testedAs names a minor version of the kubelet, by its pre-release if the cells have that.
func testedAs(minor string, cells []Key) string {
	for _, key := range cells {
		if minorOf(key.Kubelet) == minor && strings.Contains(key.Kubelet, "-") {
			return key.Kubelet
		}
	}
	return minor
}

func list(all []Outcome, of func(Outcome) string) string {
	if len(all) == 0 {
		return "nothing"
	}
	return strings.Join(values(all, of), "; ")
}

// plain removes markup from a text, and keeps it on one line.
func plain(text string) string {
	text = strings.Join(strings.Fields(text), " ")
	return "`" + strings.ReplaceAll(text, "`", "'") + "`"
}
