package random

import (
	"fmt"
	"strings"
)

// A Pair is the first play of a scenario on some node and on the plain one.
type Pair struct {
	Got, Plain Result
	// Repeated says that it was worse and was played once more. Again are the workloads that were worse both times.
	Repeated bool
	Again    []Finding
}

// A Column has the pairs of one kind of node.
type Column struct {
	Title string
	Pairs []Pair
}

// Table adds up each column. In brackets is the plain node's figure for the same scenarios.
func Table(columns []Column) string {
	var text strings.Builder
	row := func(title string, cell func(Column) string) {
		fmt.Fprintf(&text, "%-28s", title)
		for _, c := range columns {
			fmt.Fprintf(&text, "%16s", cell(c))
		}
		text.WriteByte('\n')
	}
	count := func(title string, of func(Pair) int) {
		row(title, func(c Column) string { return fmt.Sprint(sum(c.Pairs, of)) })
	}
	ofNodes := func(title string, of func(Result) float64) {
		row(title, func(c Column) string {
			return fmt.Sprintf("%.0f (%.0f)", sum(c.Pairs, func(p Pair) float64 { return of(p.Got) }), sum(c.Pairs, func(p Pair) float64 { return of(p.Plain) }))
		})
	}
	ofFates := func(title string, of func(Fate) float64) {
		ofNodes(title, func(r Result) float64 { return sum(r.Fates, of) })
	}
	row("(in brackets: plain)", func(c Column) string { return c.Title })
	count("scenarios", func(Pair) int { return 1 })
	count("  with a workload worse", func(p Pair) int { worse, _ := Compare(p.Got, p.Plain); return min(len(worse), 1) })
	count("  in which cleave was idle", func(p Pair) int { return int(oneIf(p.Got.Idle)) })
	count("  repeated", func(p Pair) int { return int(oneIf(p.Repeated)) })
	count("workloads", func(p Pair) int { return len(p.Got.Fates) })
	count("  better by some measure", func(p Pair) int { better, more := Compare(p.Plain, p.Got); return len(better) + len(more) })
	count("  worse by some measure", func(p Pair) int { worse, _ := Compare(p.Got, p.Plain); return len(worse) })
	count("  worse again", func(p Pair) int { return len(p.Again) })
	count("  worse, but not covered", func(p Pair) int { _, exempt := Compare(p.Got, p.Plain); return len(exempt) })
	ofFates("pods ended", func(f Fate) float64 { return float64(f.Ended) })
	ofFates("  of bystanders", func(f Fate) float64 { return float64(f.Ended) * oneIf(f.Bystander()) })
	ofFates("attempts lost", func(f Fate) float64 { return float64(f.Lost) })
	ofFates("Jobs failed", func(f Fate) float64 { return oneIf(f.Failed) })
	ofFates("seconds not ready", func(f Fate) float64 { return f.NotReady.Seconds() })
	ofFates("seconds to completion", func(f Fate) float64 { return f.Took.Seconds() })
	ofNodes("scenarios with DiskPressure", func(r Result) float64 { return oneIf(r.Pressure > 0) })
	ofNodes("seconds of DiskPressure", func(r Result) float64 { return r.Pressure.Seconds() })
	ofNodes("seconds with any taint", func(r Result) float64 { return r.Tainted.Seconds() })
	return text.String()
}

func sum[T any, N int | float64](items []T, of func(T) N) (total N) {
	for _, item := range items {
		total += of(item)
	}
	return total
}

func oneIf(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}
