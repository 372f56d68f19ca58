package cluster_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// longestWait is cleave's budget for one shortage, and the time that a busy kubelet needs for its figures.
const longestWait = 15*time.Second + 2*time.Second

type faults []string

func (f *faults) addIf(wrong bool, format string, args ...any) {
	if wrong {
		*f = append(*f, fmt.Sprintf(format, args...))
	}
}

// judgeNoWorse holds cleave to the plain node: where that meets no threshold cleave does nothing, and elsewhere
// only a cause may end worse.
func judgeNoWorse(c trial, with, without result) []string {
	var all faults
	short := without.leastRoomBytes < 0
	all.addIf(short != c.short, "the case is not what it says: the plain node had %d MiB of room at least", without.leastRoomBytes>>20)
	for i, f := range with.fates {
		plain := without.fates[i]
		all.addIf(plain.harm != "" && (!short || plain.harm != "evicted"), "the case does not work on the plain node: %s", plain)
		switch {
		case short && f.cause:
		case f.byCleave || f.held:
			all.addIf(true, "%s, and it has caused no shortage", f)
		case short && c.leftToKubelet && f.harm == "evicted":
		default:
			all.addIf(f.harm != "" && plain.harm == "", "%s only with cleave", f)
		}
	}
	all.addIf(!short && with.pressure, "DiskPressure only with cleave")
	all.addIf(!short && with.waited(), "the kubelet waited without a shortage")
	all.addIf(c.stops && with.count(stoppedCause) == 0, "cleave has not ended the cause")
	return append(all, judgeKubelet(with)...)
}

// judgeWithoutWait is judgeNoWorse for a kubelet that can't be made to wait. If it has seen the shortage, it may have ended
// the cause first. Where cleave has ended and held no pod, both nodes are plain ones, and their kubelets differ by chance:
// one may have its next pass before the cause's space is free.
func judgeWithoutWait(c trial, with, without result) []string {
	c.stops = c.stops && (!with.pressure || with.count(func(f fate) bool { return f.cause && f.harm != "" }) == 0)
	c.leftToKubelet = with.count(func(f fate) bool { return f.byCleave || f.held }) == 0
	return judgeNoWorse(c, with, without)
}

func judgeKubelet(with result) (all faults) {
	all.addIf(with.longestPass > longestWait, "a pass of the kubelet took %s", with.longestPass)
	all.addIf(with.kubeletFailed, "the kubelet has failed")
	return all
}

// judgeUnseen needs no plain node: the kubelet has waited, and has never seen the shortage.
func judgeUnseen(_ trial, with, _ result) []string {
	all := judgeKubelet(with)
	all.addIf(with.waits == 0, "the pass met no wait")
	all.addIf(with.pressure, "the node had DiskPressure")
	all.addIf(with.count(stoppedCause) == 0, "cleave has not ended the cause")
	for _, f := range with.fates {
		all.addIf(harmedBystander(f), "bystander %s", f)
	}
	return all
}

// judgeDisturbed is judgeNoWorse for something that has to happen during a wait.
func judgeDisturbed(c trial, with, without result) []string {
	all := faults(judgeNoWorse(c, with, without))
	all.addIf(!with.waiting, "the pass met no wait")
	// The two kubelets are not in step.
	all.addIf(with.memoryTook > without.memoryTook+passPeriod, "the kubelet acted for memory more than a pass later than without cleave")
	return all
}

func TestTrialJudges(t *testing.T) {
	t.Parallel()
	const writer, web = 0, 1
	evict := func(r *result, i int, byCleave bool) { r.fates[i].harm, r.fates[i].byCleave = "evicted", byCleave }
	fits, short := trial{judge: judgeNoWorse}, trial{short: true, stops: true, judge: judgeNoWorse}
	unseen, disturbed := trial{short: true, judge: judgeUnseen}, trial{short: true, judge: judgeDisturbed}
	noProxy := trial{short: true, stops: true, judge: judgeWithoutWait}
	byKubelet := func(r *result) { evict(r, writer, false); r.pressure = true }
	for _, tc := range []struct {
		name   string
		c      trial
		change func(with, without *result)
		want   string
	}{
		{"evicted although it fits", fits, func(a, _ *result) { evict(a, writer, true) }, "writer evicted by cleave, and it has caused no shortage"},
		{"held although it fits", fits, func(a, _ *result) { a.fates[web].held = true }, "web (held), and it has caused no shortage"},
		{"a wait although it fits", fits, func(a, _ *result) { a.waits = 1 }, "the kubelet waited without a shortage"},
		{"a broken script", fits, func(a, b *result) { a.fates[web].harm, b.fates[web].harm = "ended", "ended" }, "the case does not work on the plain node: web ended"},
		{"it does not fit", fits, func(_, b *result) { b.leastRoomBytes = -1 << 20 }, "the case is not what it says: the plain node had -1 MiB of room at least"},
		{"the kubelet evicts on both", short, func(a, b *result) { evict(a, web, false); evict(b, web, false) }, ""},
		{"the kubelet evicts on one", short, func(a, _ *result) { evict(a, web, false) }, "web evicted only with cleave"},
		{"the kubelet is no excuse", short, func(a, b *result) { evict(a, web, true); evict(b, web, false) }, "web evicted by cleave, and it has caused no shortage"},
		{"left to the kubelet", short, func(a, _ *result) { evict(a, writer, false) }, "cleave has not ended the cause"},
		{"no proxy, and only the kubelet evicts", noProxy, func(a, _ *result) { byKubelet(a); evict(a, web, false) }, ""},
		{"no proxy, and it evicts after cleave", noProxy, func(a, _ *result) { evict(a, web, false) }, "web evicted only with cleave"},
		{"no proxy, and other harm", noProxy, func(a, _ *result) { byKubelet(a); a.fates[web].harm = "ended" }, "web ended only with cleave"},
		{"no wait is counted", unseen, func(a, _ *result) { a.waits = 0 }, "the pass met no wait"},
		{"pressure after a wait", unseen, func(a, _ *result) { a.pressure = true }, "the node had DiskPressure"},
		{"a bystander after a wait", unseen, func(a, _ *result) { evict(a, web, false) }, "bystander web evicted"},
		{"a long wait", unseen, func(a, _ *result) { a.longestPass = 20 * time.Second }, "a pass of the kubelet took 20s"},
		{"no wait to disturb", disturbed, func(a, _ *result) { a.waiting = false }, "the pass met no wait"},
		{"the kubelet can't start", disturbed, func(a, _ *result) { a.kubeletFailed = true }, "the kubelet has failed"},
		{"late for memory", disturbed, func(a, _ *result) { a.memoryTook = 11 * time.Second }, "the kubelet acted for memory more than a pass later than without cleave"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var with, without result
			for _, r := range []*result{&with, &without} {
				r.fates = []fate{{workload: workload{name: "writer", cause: true}}, {workload: workload{name: "web"}}}
			}
			if tc.c.short {
				evict(&with, writer, true)
				with.waits, with.waiting, without.leastRoomBytes = 1, true, -1
			}
			tc.change(&with, &without)
			var want []string
			if tc.want != "" {
				want = []string{tc.want}
			}
			if diff := cmp.Diff(want, tc.c.judge(tc.c, with, without)); diff != "" {
				t.Errorf("faults (-want +got):\n%s", diff)
			}
		})
	}
}
