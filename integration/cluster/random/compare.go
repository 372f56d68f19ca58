package random

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Tolerance is by how much a time may be longer: one period of the kubelet's eviction passes, and 5 s for a pod to
// start. Counts have none.
const Tolerance = 15 * time.Second

// A Finding is a workload that has ended worse than on the plain node.
type Finding struct{ Workload, How string }

func (f Finding) String() string { return f.Workload + " (" + f.How + ")" }

// Compare returns the workloads that are worse off than on the plain node by any one measure. A gain by one measure
// does not make up for a loss by another. Those that the promise does not cover are returned apart:
//
//   - all, if cleave has done nothing: the difference is chance;
//   - one that is [Workload.Exempt];
//   - a cause that the plain node has spared only by evicting others.
func Compare(got, plain Result) (worse, exempt []Finding) {
	for i, f := range got.Fates {
		how := strings.Join(losses(f, plain.Fates[i]), ", ")
		if how == "" {
			continue
		}
		sparedAtOthersCost := !f.Bystander() && othersLostMore(plain, got, i)
		if got.Idle || f.Exempt() || sparedAtOthersCost {
			exempt = append(exempt, Finding{f.Name, how})
		} else {
			worse = append(worse, Finding{f.Name, how})
		}
	}
	return worse, exempt
}

// othersLostMore reports whether a workload other than number except has lost more pods in a than in b.
func othersLostMore(a, b Result, except int) bool {
	for i, f := range a.Fates {
		if i != except && f.Ended > b.Fates[i].Ended {
			return true
		}
	}
	return false
}

// Bystanders counts the pods that bystanders have lost in some plays, and on the plain node in the same plays.
func Bystanders(pairs []Pair) (got, plain int) {
	lost := func(f Fate) int { return f.Ended * int(oneIf(f.Bystander())) }
	for _, p := range pairs {
		got += sum(p.Got.Fates, lost)
		plain += sum(p.Plain.Fates, lost)
	}
	return got, plain
}

func losses(got, plain Fate) (all []string) {
	if got.Ended > plain.Ended {
		all = append(all, fmt.Sprintf("pods ended %d > %d", got.Ended, plain.Ended))
	}
	if got.Lost > plain.Lost {
		all = append(all, fmt.Sprintf("attempts lost %d > %d", got.Lost, plain.Lost))
	}
	if got.Failed && !plain.Failed {
		all = append(all, "failed")
	}
	if got.NotReady > plain.NotReady+Tolerance && (got.Settled || !got.MayWait) {
		all = append(all, fmt.Sprintf("not ready %.0f > %.0f s", got.NotReady.Seconds(), plain.NotReady.Seconds()))
	}
	if got.Took > plain.Took+Tolerance {
		all = append(all, fmt.Sprintf("incomplete %.0f > %.0f s", got.Took.Seconds(), plain.Took.Seconds()))
	}
	return all
}

// MarkNoise says in each finding if the workload is no worse off than on a second plain node. It drops none.
func MarkNoise(findings []Finding, got, second Result) (marked []Finding) {
	worse, _ := Compare(got, second)
	ofBoth := Again(worse, findings)
	for _, f := range findings {
		if !slices.Contains(ofBoth, f) {
			f.How += "; no worse than noise"
		}
		marked = append(marked, f)
	}
	return marked
}

// Again returns those of the second findings whose workload is also among the first.
func Again(first, second []Finding) []Finding {
	return slices.DeleteFunc(slices.Clone(second), func(f Finding) bool {
		return !slices.ContainsFunc(first, func(earlier Finding) bool { return earlier.Workload == f.Workload })
	})
}
