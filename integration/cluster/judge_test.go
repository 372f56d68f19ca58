package cluster_test

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// An outcome is how a play has ended.
type outcome struct {
	writers    []writerOutcome
	bystanders []bystanderOutcome
	// pressure says that the kubelet saw a threshold met.
	pressure bool
	// events are those in the writers' namespace.
	events []corev1.Event
}

type writerOutcome struct {
	name string
	// state is as writerState has it.
	state string
	// starts is how often a container of it has started, and done says that a harmless one has.
	starts int
	done   bool
	// failures is what its Job has counted.
	failures int
	pods     []podOutcome
}

type podOutcome struct {
	name, state, reason, ownerKind string
	uid                            types.UID
	// filled says that it filled the disk, byCleave that cleave ended it, and disrupted that it has
	// the condition DisruptionTarget.
	started, filled, byCleave, disrupted bool
}

type bystanderOutcome struct {
	name string
	// harm is empty for a pod that ran all the time and for a Job that is complete.
	harm     string
	byCleave bool
	// took is the time that a Job with nothing to do needed.
	took time.Duration
}

func (o outcome) String() string {
	var parts []string
	for _, w := range o.writers {
		parts = append(parts, w.String())
	}
	if o.pressure {
		parts = append(parts, "DiskPressure")
	}
	var harmed []string
	var slowest time.Duration
	for _, b := range o.bystanders {
		if slowest = max(slowest, b.took); b.harm != "" {
			harmed = append(harmed, b.name)
		}
	}
	return fmt.Sprintf("%s; bystanders harmed: %s, slowest Job %s", strings.Join(parts, "; "), cmp.Or(strings.Join(harmed, " "), "none"), slowest)
}

func (w writerOutcome) String() string {
	var evictors []string
	unstarted := 0
	for _, p := range w.pods {
		switch {
		case p.filled && p.byCleave:
			evictors = append(evictors, "cleave")
		case p.filled:
			evictors = append(evictors, "kubelet")
		case !p.started:
			unstarted++
		}
	}
	return fmt.Sprintf("%s evicted by %s, %d never started, ends %s", w.name, strings.Join(evictors, " and "), unstarted, cmp.Or(w.state, "waiting"))
}

// judge returns what is wrong with the outcome on a node with cleave.
func judge(c testCase, with, without outcome) (faults []string) {
	for i, b := range with.bystanders {
		if b.byCleave {
			faults = append(faults, fmt.Sprintf("cleave ended bystander %s: %s", b.name, b.harm))
		} else if b.harm != "" && without.bystanders[i].harm == "" {
			faults = append(faults, fmt.Sprintf("bystander %s is harmed only with cleave: %s", b.name, b.harm))
		}
	}
	for _, w := range with.writers {
		faults = slices.Concat(faults, judgeEvictions(c, w), judgeEnd(c, w), judgeEvents(c, w, with.events))
	}
	return faults
}

// judgeEvictions checks which pods of a writer cleave has ended, and how.
func judgeEvictions(c testCase, w writerOutcome) (faults []string) {
	fault := func(format string, args ...any) { faults = append(faults, fmt.Sprintf(format, args...)) }
	if !w.pods[0].byCleave {
		fault("the kubelet evicted %s, not cleave", w.pods[0].name)
	}
	allowed := 0
	for _, p := range w.pods {
		switch {
		case !p.byCleave:
		case p.filled:
			allowed++
			if !p.disrupted {
				fault("evicted pod %s lacks the condition DisruptionTarget", p.name)
			}
			if c.never && (p.state != "Failed" || p.reason != "Evicted") {
				fault("evicted pod %s has restartPolicy Never and is %s for the reason %q, want Failed and Evicted", p.name, p.state, p.reason)
			}
		case p.started:
			fault("cleave ended %s, which wrote nothing", p.name)
		case p.ownerKind != "ReplicaSet" && p.ownerKind != "ReplicationController":
			fault("cleave ended %s before its start, which its %s does not replace for free", p.name, p.ownerKind)
		case allowed == 0:
			fault("cleave ended %s before its start: more than one for an eviction", p.name)
		default:
			allowed--
		}
	}
	return faults
}

// judgeEnd checks that a writer whose later pods are harmless gets over its eviction.
func judgeEnd(c testCase, w writerOutcome) (faults []string) {
	fault := func(format string, args ...any) { faults = append(faults, fmt.Sprintf(format, args...)) }
	if c.kind == "Pod" {
		if w.starts != 1 {
			fault("pod %s started %d times", w.name, w.starts)
		}
		return faults
	}
	want := "Running"
	if c.kind == "Step" {
		want = "Succeeded"
	}
	if c.isJob() {
		want = "Complete"
		counted := 1
		if c.failurePolicy {
			counted = 0
		}
		if len(w.pods) != 2 || w.failures != counted {
			fault("Job %s had %d pods and counts %d failures, want 2 and %d", w.name, len(w.pods), w.failures, counted)
		}
	}
	if w.state != want {
		fault("%s %s ends %s, want %s", c.kind, w.name, cmp.Or(w.state, "waiting"), want)
	} else if c.ends() && !w.done {
		fault("%s %s counts as done, and its work is not", c.kind, w.name)
	}
	return faults
}

// judgeEvents checks that the owner of a pod that cleave has evicted is told why.
func judgeEvents(c testCase, w writerOutcome, events []corev1.Event) (faults []string) {
	told := func(what string, about func(corev1.ObjectReference) bool) {
		i := slices.IndexFunc(events, func(e corev1.Event) bool {
			return about(e.InvolvedObject) && e.Type == corev1.EventTypeWarning && e.Reason == "Evicted" && e.Source.Component == "cleave"
		})
		if i < 0 {
			faults = append(faults, what+" has no Warning event Evicted from cleave")
			return
		}
		for _, part := range []struct{ name, pattern string }{
			{"disk", `nodefs|imagefs|containerfs`},
			{"figures", `(?s)\d[KMG]i.*\d[KMG]i`},
			{"folder", regexp.QuoteMeta(writerFolder)},
		} {
			if !regexp.MustCompile(part.pattern).MatchString(events[i].Message) {
				faults = append(faults, fmt.Sprintf("the event of %s names no %s: %s", what, part.name, events[i].Message))
			}
		}
	}
	evicted := false
	for _, p := range w.pods {
		if p.filled && p.byCleave {
			evicted = true
			told("pod "+p.name, func(o corev1.ObjectReference) bool { return o.UID == p.uid })
		}
	}
	if !evicted || c.kind == "Pod" {
		return faults
	}
	told(c.kind+" "+w.name, func(o corev1.ObjectReference) bool { return o.Kind == c.kind && o.Name == w.name })
	if owner := w.pods[0].ownerKind; owner != c.kind {
		told("the "+owner+" of "+w.name, func(o corev1.ObjectReference) bool { return o.Kind == owner && strings.HasPrefix(o.Name, w.name) })
	}
	return faults
}
