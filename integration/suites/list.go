package main

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
)

// list prints the table for people.
func (r runner) list() {
	out := tabwriter.NewWriter(r.out, 0, 0, 2, ' ', 0)
	heading := ""
	for _, w := range r.table {
		group := "SUITE"
		switch {
		case isBenchmark(w):
			group = "BENCHMARK"
		case len(w.parts) > 0 || r.isPart(w):
			group = "TEST, TEST-LONG AND THEIR PARTS"
		}
		if group != heading {
			if heading != "" {
				fmt.Fprintln(out)
			}
			heading = group
			fmt.Fprintf(out, "%s\tTAKES\tNEEDS\tWHAT\n", heading)
		}
		var notes []string
		for _, v := range w.vars {
			notes = append(notes, v.name+"=")
		}
		for _, alias := range w.aliases {
			notes = append(notes, "also `make "+alias+"`")
		}
		about := w.about
		if len(notes) > 0 {
			about += " (" + strings.Join(notes, ", ") + ")"
		}
		fmt.Fprintf(out, "%s\t%s\t%s\t%s\n", w.name, w.takes, needs(w), about)
	}
	fmt.Fprint(out, `
Times are for two cores. A first run takes longer: it builds the peers, which are kept in ~/.cache/cleave.
"make NAME" runs one; "make -n NAME" explains its variables and prints its commands.
`)
	out.Flush() //nolint:errcheck // lines for a terminal
}

func needs(w row) string {
	var all []string
	if w.root {
		all = append(all, "root")
	}
	all = append(all, map[string]string{"guest": "qemu", "nspawn": "systemd-nspawn", "browser": "Chromium", "gdu": "gdu"}[w.distro], w.needs)
	if all = slices.DeleteFunc(all, func(s string) bool { return s == "" }); len(all) == 0 {
		return "-"
	}
	return strings.Join(all, ", ")
}

// resembles reports whether a user who typed one name may have meant the other.
func resembles(typed, name string) bool {
	bare := strings.TrimPrefix(strings.TrimPrefix(typed, "test-"), "bench-")
	return len(bare) > 2 && strings.Contains(name, "-"+bare) || editDistance(typed, name) <= 2
}

// editDistance counts the bytes that have to be added, removed or replaced to make b of a.
func editDistance(a, b string) int {
	previous := make([]int, len(b)+1)
	for k := range previous {
		previous[k] = k
	}
	for i := range len(a) {
		current := []int{i + 1}
		for k := range len(b) {
			replace := previous[k]
			if a[i] != b[k] {
				replace++
			}
			current = append(current, min(replace, previous[k+1]+1, current[k]+1))
		}
		previous = current
	}
	return previous[len(b)]
}
