package cluster_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	schedulingv1 "k8s.io/api/scheduling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/cluster/random"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
)

const (
	// seedEnv switches TestRandom on.
	seedEnv = "CLEAVE_CLUSTER_SEED"
	// noProxyEnv is how many of the random scenarios are also played on noProxySide.
	noProxyEnv = "CLEAVE_CLUSTER_NOPROXY"
	// repeatEnv says whose worse results are repeated: cleave, all or none.
	repeatEnv = "CLEAVE_CLUSTER_REPEAT"
	// evidenceEnv is a pattern for the scenarios that always leave evidence.
	evidenceEnv = "CLEAVE_CLUSTER_EVIDENCE"
	// lanesPerSpare share a spare node.
	lanesPerSpare = 3
	// enoughScenarios is the least number of random ones whose sum of bystanders is judged.
	enoughScenarios = 40
)

// A match is a scenario and the sides that are compared with the plain one.
type match struct {
	random.Scenario

	// group is "fixed" or "random".
	group string
	sides []side
}

// A referee judges matches, and keeps their results.
type referee struct {
	artifacts string
	out       io.Writer
	// broken counts the rounds that could not be played.
	broken atomic.Int32

	mu    sync.Mutex
	pairs map[string]map[side][]random.Pair // guarded by mu; by group
}

// TestRandom fails if a workload ends worse with cleave than on a plain node, and again when its scenario is repeated.
func TestRandom(t *testing.T) {
	if os.Getenv(seedEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-random runs it")
	}
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	all := chooseMatches(t)
	lines, err := os.Create(filepath.Join(t.ArtifactDir(), "results.txt"))
	must(t, err)
	defer func() { must(t, lines.Close()) }()
	r := &referee{
		artifacts: t.ArtifactDir(), out: io.MultiWriter(t.Output(), lines),
		pairs: map[string]map[side][]random.Pair{"fixed": {}, "random": {}},
	}
	r.say("%d scenarios, seed %s; results and evidence go to %s", len(all), os.Getenv(seedEnv), r.artifacts)
	queue := make(chan match, len(all))
	for _, m := range all {
		queue <- m
	}
	close(queue)
	sideBySide(newLanes(t, all), func(_ int, l *lane) {
		retire := func(of side) {
			if err := l.last[of].dropNode(t.Context()); err != nil {
				r.say("remove a node: %v", err)
			}
			delete(l.last, of)
		}
		for m := range queue {
			if !slices.Contains(m.sides, noProxySide) {
				retire(noProxySide)
			}
			t.Run(m.Name, func(t *testing.T) { r.judge(t, l, m) })
		}
		for of := range l.last {
			retire(of)
		}
	})
	r.printTables()
	pairs := r.pairs["random"][cleaveSide]
	if got, plain := random.Bystanders(pairs); len(pairs) >= enoughScenarios && 2*got > plain {
		t.Errorf("bystanders have lost %d pods with cleave and %d on the plain node, want at most half", got, plain)
	}
}

func chooseMatches(t *testing.T) (all []match) {
	noProxy, err := strconv.Atoi(os.Getenv(noProxyEnv))
	must(t, err)
	for _, s := range random.Fixed() {
		all = append(all, match{s, "fixed", []side{noiseSide, cleaveSide}})
	}
	for i := range number(t, countEnv) {
		m := match{random.Generate(number(t, seedEnv), i+1), "random", []side{noiseSide, cleaveSide}}
		if i < noProxy {
			m.sides = append(m.sides, noProxySide)
		}
		all = append(all, m)
	}
	// Each lane changes its nodes only once.
	slices.SortStableFunc(all, func(a, b match) int { return oneIf(a.SecondDisk) - oneIf(b.SecondDisk) })
	cases := os.Getenv(casesEnv)
	all = slices.DeleteFunc(all, func(m match) bool { return !matches(t, cases, m.Name) && !matches(t, cases, m.group) })
	if len(all) == 0 {
		t.Fatalf("no scenario matches %q", cases)
	}
	return all
}

// newLanes boots a cluster with all that the matches share.
func newLanes(t *testing.T, all []match) (lanes []*lane) {
	s, ctx := &stage{warmUp: time.Duration(number(t, warmUpEnv)) * time.Second}, t.Context()
	s.build(t)
	if err := raisePriority(); err != nil {
		t.Log("pulls may be slow:", err)
	}
	s.testbed = &testbed{lab: need.Lab(t)}
	// On the host's disk, which others write to, every cleave would watch that disk as one of hostPaths.
	s.marks = filepath.Join(s.lab.Dir(), "marks")
	must(t, errors.Join(os.Mkdir(s.marks, 0o755), syscall.Mount("marks", s.marks, "tmpfs", 0, "")))
	s.boot(t, "1.34", kubeadm.Options{QPS: 200})
	for name, value := range map[string]int32{random.Low: -10, random.High: 1_000_000} {
		must(t, create(ctx, s.Client.SchedulingV1().PriorityClasses(), &schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: name}, Value: value}))
	}
	must(t, s.ControlPlane.Weigh(controlPlaneWeight))
	turns := make(gate, 1)
	for i := range min(number(t, nodesEnv), len(all)) {
		lanes = append(lanes, &lane{stage: s, gate: turns, spare: fmt.Sprint("spare", i/lanesPerSpare+1), first: map[side]*trialNode{}, last: map[side]*randomPlay{}})
	}
	// All else is done while cleave warms up.
	unjoined := joinAhead(ctx, lanes, cleaveSide)
	warm := time.After(s.warmUp)
	var steps errgroup.Group
	for some := range slices.Chunk(lanes, lanesPerSpare) {
		steps.Go(func() error { return s.joinSpare(ctx, some[0].spare) })
	}
	if slices.ContainsFunc(all, func(m match) bool { return slices.Contains(m.sides, noProxySide) }) {
		steps.Go(func() error { return s.pushCleave(ctx) })
	}
	steps.Go(func() error { return s.pushOwnImages(ctx, all) })
	if err := errors.Join(unjoined, joinAhead(ctx, lanes, plainSide), joinAhead(ctx, lanes, noiseSide)); err != nil {
		t.Log("some nodes have to join later:", err)
	}
	must(t, steps.Wait())
	<-warm
	return lanes
}

// judge plays a match, and repeats it on the plain nodes and on the sides that did worse.
func (r *referee) judge(t *testing.T, l *lane, m match) {
	results, first := r.round(t, l, m, m.Name)
	again := map[side][]random.Finding{}
	defer r.record(m, results, again)
	if len(first) == 0 || len(first) == 1 && first[noiseSide] != nil && os.Getenv(repeatEnv) != "all" {
		return
	}
	m.sides = slices.DeleteFunc(slices.Clone(m.sides), func(of side) bool { return of != noiseSide && first[of] == nil })
	if os.Getenv(repeatEnv) == "none" {
		for _, of := range m.sides[1:] {
			t.Errorf("%s is worse: %v", of, first[of])
		}
		return
	}
	_, second := r.round(t, l, m, m.Name+"-repeat")
	for _, of := range m.sides {
		twice := random.Again(first[of], second[of])
		if first[of] != nil {
			again[of] = nil
		}
		if len(twice) == 0 {
			continue
		}
		r.say("%s | %s WORSE AGAIN: %v", m.Name, of, twice)
		if of != noiseSide {
			t.Errorf("%s is worse twice: %v, then %v", of, random.Again(twice, first[of]), twice)
		}
		again[of] = slices.DeleteFunc(twice, func(f random.Finding) bool { return f.Workload == notAsWanted })
	}
}

// notAsWanted stands for the workload in a finding of [random.Scenario.Wanted].
const notAsWanted = "not as wanted"

// round plays a match once, prints its line, and returns the findings of the sides that have any.
func (r *referee) round(t *testing.T, l *lane, m match, name string) (map[side]random.Result, map[side][]random.Finding) {
	sides := append([]side{plainSide}, m.sides...)
	save := func(folder string) {
		if err := l.writeEvidence(t.Context(), filepath.Join(r.artifacts, folder), m.Scenario, sides); err != nil {
			r.say("save evidence: %v", err)
		}
	}
	results, err := l.play(t.Context(), m.Scenario, sides)
	for try := 1; err != nil; try++ {
		r.broken.Add(1)
		r.say("%s | HARNESS FAILURE: %v", name, err)
		if save(name + "-broken"); try == 2 {
			t.Fatal("no verdict: the scenario could not be played in two tries")
		}
		results, err = l.play(t.Context(), m.Scenario, sides)
	}
	line, findings := fmt.Sprintf("%s | %s: %s", name, plainSide, results[plainSide]), map[side][]random.Finding{}
	keep := matches(t, os.Getenv(evidenceEnv), m.Name)
	for _, of := range m.sides {
		line += fmt.Sprintf(" | %s: %s", of, results[of])
		worse, exempt := random.Compare(results[of], results[plainSide])
		if of != noiseSide {
			worse = random.MarkNoise(worse, results[of], results[noiseSide])
		}
		if of == cleaveSide && m.Wanted != nil {
			if faults := m.Wanted(results[of]); len(faults) > 0 {
				worse = append(worse, random.Finding{Workload: notAsWanted, How: strings.Join(faults, "; ")})
			}
		}
		if len(worse) > 0 {
			findings[of], line, keep = worse, line+fmt.Sprint(", WORSE ", worse), true
		}
		if len(exempt) > 0 {
			line, keep = line+fmt.Sprint(", exempt ", exempt), true
		}
	}
	load, _, err := hostLoad()
	must(t, err)
	if r.say("%s | load %.0f", line, load); keep {
		save(name)
	}
	return results, findings
}

// say prints a line with the time.
func (r *referee) say(format string, args ...any) {
	fmt.Fprintln(r.out, time.Now().UTC().Format(time.TimeOnly), fmt.Sprintf(format, args...))
}

func (r *referee) record(m match, results map[side]random.Result, again map[side][]random.Finding) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, of := range m.sides {
		twice, repeated := again[of]
		r.pairs[m.group][of] = append(r.pairs[m.group][of], random.Pair{Got: results[of], Plain: results[plainSide], Repeated: repeated, Again: twice})
	}
}

// printTables is called when all matches have ended.
func (r *referee) printTables() {
	for _, group := range []string{"fixed", "random"} {
		var columns []random.Column
		for _, of := range []side{cleaveSide, noProxySide, noiseSide} {
			if pairs := r.pairs[group][of]; len(pairs) > 0 {
				columns = append(columns, random.Column{Title: string(of), Pairs: pairs})
			}
		}
		if len(columns) > 0 {
			r.say("the first plays of the %s scenarios\n%s", group, random.Table(columns))
		}
	}
	r.say("harness failures: %d", r.broken.Load())
}
