package cluster_test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
)

const (
	// brokenLanesEnv switches TestBroken on; its value is how many ways run at a time.
	brokenLanesEnv = "CLEAVE_BROKEN_LANES"

	// judgeLimit is how long a judge has on a broken node.
	judgeLimit = 30 * time.Second
	// fleetLimit is how long after a break the node condition and the plugin's list may still be wrong.
	fleetLimit = 90 * time.Second
	// recoveryLimit is how long a repaired node may take to run a judge, and to say that all is well.
	recoveryLimit = 2 * time.Minute

	allClear = "No disk is short"
)

// symptomLine matches a first line which says that pods can't start or write.
var symptomLine = regexp.MustCompile(`^(STOP|STUCK|BROKEN|SHORT)\b|can't start|does not fit|used up`)

// A way is one way to break a node.
type way struct {
	// name is that of the subtest, and the beginning of its nodes' names.
	name string
	// disks are the node's further disks, by mountpoint.
	disks map[string]disk.Spec
	// prepare, unless nil, runs before the node joins the cluster.
	prepare action
	// breaks runs on a healthy node, which has one running pod.
	breaks action
	// cause is a pattern for the verdict, in which a dot matches a newline too.
	cause string
	// condition is what CleaveStorageBroken must become or stay; empty if either is right.
	condition corev1.ConditionStatus
	// harmless says that the judge runs and writes all the same. Then only cause, condition and check are asserted.
	harmless bool
	// check, unless nil, asserts more about the broken node's answer.
	check func(*brokenNode, nodeAnswer)
	// undo, unless nil, repairs the node if FIX has no command for it.
	undo action
	// needsOwner says that only its owner can remove the cause, such as a large file. Then undo runs after FIX's
	// commands too, and the commands of the verdicts that follow are run as well.
	needsOwner bool
	// recovered, unless nil, returns what is still wrong with a repaired node on which pods start.
	recovered func(*brokenNode) error
}

// An action does something to a node.
type action func(*brokenNode)

// allWays joins the tables of ways.
func allWays() []way { return slices.Concat(knownWays(), reportedWays()) }

// A remedyResult says whether the printed commands have repaired a node.
type remedyResult string

const (
	remedyNone  remedyResult = "none"
	remedyWorks remedyResult = "yes"
	remedyFails remedyResult = "no"
)

// A wayResult is what cleave got right about a broken node.
type wayResult struct {
	symptom, cause bool
	remedy         remedyResult
}

// worse returns the worse of two results in each field.
func (r wayResult) worse(other wayResult) wayResult {
	r.symptom = r.symptom && other.symptom
	r.cause = r.cause && other.cause
	if r.remedy == remedyNone || other.remedy == remedyFails {
		r.remedy = other.remedy
	}
	return r
}

func (r wayResult) String() string {
	word := map[bool]string{true: "yes", false: "no"}
	return fmt.Sprintf("symptom=%s cause=%s remedy=%s", word[r.symptom], word[r.cause], r.remedy)
}

// TestBroken breaks nodes, and starts a new pod as the judge. Whenever the judge can't start or write, cleave has to say so.
// Each way has a subtest, and in it one for a node with nothing installed and one for a node with the daemon.
func TestBroken(t *testing.T) {
	if os.Getenv(brokenLanesEnv) == "" {
		t.Skip("boots a cluster: make test-broken runs it")
	}
	need.FUSE(t)
	need.Tools(t, "mkfs.xfs", "xfs_io", "e2fsck", "chattr", "fsfreeze", "ldd")
	b := newBrokenBed(t)
	ways := allWays()
	subtests := make(chan func(), len(ways)+1)
	for _, w := range ways {
		subtests <- func() { t.Run(w.name, func(t *testing.T) { b.play(t, w) }) }
	}
	// It comes last, because it slows the others.
	subtests <- func() { t.Run(heavyIO, b.playHeavyIO) }
	close(subtests)
	sideBySide(make([]struct{}, number(t, brokenLanesEnv)), func(int, struct{}) {
		for run := range subtests {
			run()
		}
	})
}

// onBothSides runs a subtest for a node with nothing installed and one for a node with the daemon, at the same time.
func (b brokenBed) onBothSides(t *testing.T, w way, do action) {
	sideBySide([]string{withoutDaemon, withDaemon}, func(_ int, side string) {
		t.Run(side, func(t *testing.T) { do(b.healthyNode(t, w, side)) })
	})
}

// play breaks two nodes in one way, and logs the worse of their results. A node that was not broken has none.
func (b brokenBed) play(t *testing.T, w way) {
	results := make(chan wayResult, 2)
	b.onBothSides(t, w, func(n *brokenNode) {
		n.breakIn(w)
		r := wayResult{remedy: remedyNone}
		defer func() { results <- r }() // also after a fatal error
		n.assess(w, &r)
	})
	close(results)
	total, played := <-results
	for r := range results {
		total = total.worse(r)
	}
	if played {
		t.Logf("WAY %s: %s", w.name, total)
	}
}

// breakIn breaks the node, and has a judge prove the effect.
func (n *brokenNode) breakIn(w way) {
	w.breaks(n)
	n.brokenAt = time.Now()
	n.startJudge()
	if w.harmless {
		n.await("the judge writes on a node that is not harmed", n.judgeWrote)
		return
	}
	if n.within(judgeLimit, func() bool { return n.judgeWrote() == nil }) {
		n.t.Fatal("the judge has started and written: this way breaks nothing")
	}
	n.t.Logf("the judge has failed: %v", n.judgeWrote())
}

// assess checks all that cleave says about a broken node, repairs the node, and fills in r.
func (n *brokenNode) assess(w way, r *wayResult) {
	answer := n.ask()
	n.t.Logf("cleave:\n%s", answer.text)
	verdict := strings.ReplaceAll(answer.verdict(), n.Name, "NODE") // the node's name tells the cause
	r.cause = regexp.MustCompile("(?s)" + w.cause).MatchString(verdict)
	if !r.cause {
		n.t.Errorf("the verdict does not name the cause, %s", w.cause)
	}
	r.symptom = w.harmless || n.namesSymptom(answer)
	if w.check != nil {
		w.check(n, answer)
	}
	if n.hasDaemon {
		n.checkCondition(w.condition)
	}
	if w.harmless {
		return
	}
	if n.judgeWrote() == nil {
		n.t.Fatal("the judge has written after all: this way does not last")
	}
	n.repair(w, answer, r)
}

// namesSymptom reports whether the first line, the JSON, doctor and the plugin all say that something is wrong.
func (n *brokenNode) namesSymptom(answer nodeAnswer) bool {
	var faults []string
	if first := answer.firstLine(); strings.HasPrefix(first, allClear) || !symptomLine.MatchString(first) {
		faults = append(faults, "the first line does not say that pods can't start or write: "+first)
	}
	if len(answer.findings) == 0 {
		faults = append(faults, "the JSON has no finding")
	}
	if said, failed := n.doctor(); failed {
		n.t.Logf("doctor:\n%s", strings.Join(regexp.MustCompile(`(?m)^fail .*`).FindAllString(said, -1), "\n"))
	} else {
		faults = append(faults, "doctor does not fail:\n"+said)
	}
	var states []string
	listedAsBad := n.within(time.Until(n.brokenAt.Add(fleetLimit)), func() bool {
		states = n.listedStates()
		return slices.ContainsFunc(states, func(state string) bool { return state != "ok" })
	})
	n.t.Logf("kubectl cleave: STATE %q", states)
	if !listedAsBad {
		faults = append(faults, fmt.Sprintf("kubectl cleave has the STATE %q", states))
	}
	for _, fault := range faults {
		n.t.Error(fault)
	}
	return len(faults) == 0
}

// checkCondition checks that the node condition has become true in time, or has stayed false for as long.
func (n *brokenNode) checkCondition(want corev1.ConditionStatus) {
	if want == "" {
		return
	}
	deadline := n.brokenAt.Add(fleetLimit)
	n.within(time.Until(deadline), func() bool { return n.firstTrue.Load() != nil })
	seen := n.firstTrue.Load()
	if seen == nil {
		if now := n.condition().Status; want == corev1.ConditionTrue || now != corev1.ConditionFalse {
			n.t.Errorf("%s is %q %s after the break, want %s", storageBroken, now, fleetLimit, want)
		}
		return
	}
	report := fmt.Sprintf("%s became true %s after the break: %s", storageBroken, seen.at.Sub(n.brokenAt).Round(time.Second), seen.message)
	switch {
	case want == corev1.ConditionFalse:
		n.t.Error(report + "; want it to stay false")
	case seen.at.After(deadline):
		n.t.Errorf("%s; want it within %s", report, fleetLimit)
	default:
		n.t.Log(report)
	}
}

// repair runs the printed commands, or else undoes the break, and checks that the node recovers. It sets r.remedy.
func (n *brokenNode) repair(w way, answer nodeAnswer, r *wayResult) {
	commands, unprinted := n.newCommands(answer)
	if len(unprinted) > 0 {
		n.t.Errorf("the JSON has the commands %q, which are not printed", unprinted)
	}
	if len(commands) == 0 && w.undo == nil {
		return
	}
	n.deleteJudge()
	n.follow(commands, r)
	if len(commands) == 0 || w.needsOwner {
		w.undo(n)
	}
	n.startJudge()
	var fault error
	recovered := n.within(recoveryLimit, func() bool {
		if w.needsOwner {
			// Text and JSON are of two moments, between which a recovering node changes.
			// A command that is needed and never printed keeps the node broken.
			printed, _ := n.newCommands(n.ask())
			n.follow(printed, r)
		}
		fault = n.stillWrong(w)
		return fault == nil
	})
	if !recovered {
		n.t.Fatalf("%s after the repair: %v\ncleave:\n%s", recoveryLimit, fault, n.ask().text)
	}
	if r.remedy != remedyNone && !n.commandFailed {
		r.remedy = remedyWorks
	}
}

// minute matches the time in the name of a directory, by which two answers may differ.
var minute = regexp.MustCompile(`\d{8}-\d{4}`)

// newCommands returns the commands for the node in the gravest finding, without those that have been run:
// those that the text has too, and those that only the JSON has.
func (n *brokenNode) newCommands(answer nodeAnswer) (printed, unprinted []string) {
	if len(answer.findings) == 0 {
		return nil, nil
	}
	changesNothingHere := regexp.MustCompile(`^(kubectl|dmesg|journalctl (-[^-]|--unit)|systemctl status)`)
	for _, step := range answer.findings[0].Steps {
		if step.Command == "" || changesNothingHere.MatchString(step.Command) || slices.Contains(n.followed, step.Command) {
			continue
		}
		if strings.Contains(minute.ReplaceAllString(answer.text, ""), minute.ReplaceAllString(step.Command, "")) {
			printed = append(printed, step.Command)
		} else {
			unprinted = append(unprinted, step.Command)
		}
	}
	return printed, unprinted
}

// follow runs commands as they were printed. The remedy then counts as failed until the node has recovered.
// A machine can't unmount the disks that it has from the host, so a reset stands in for a reboot or a filesystem check,
// and for the commands after it.
func (n *brokenNode) follow(commands []string, r *wayResult) {
	needsReset := regexp.MustCompile(`\b(reboot|fsck|e2fsck|xfs_repair)\b`)
	n.followed = append(n.followed, commands...)
	for _, command := range commands {
		r.remedy = remedyFails
		if needsReset.MatchString(command) {
			n.t.Logf("FIX, as a reset: %s", command)
			if before, found := strings.CutSuffix(command, " && systemctl reboot"); found {
				n.sh(before + " && sync")
			}
			n.reset()
			return
		}
		n.t.Logf("FIX: %s", command)
		if err := n.try(command); err != nil {
			n.commandFailed = true
			n.t.Errorf("a printed command has failed: %v", err)
		}
	}
}

// stillWrong returns why a repaired node is not healthy yet, or nil.
func (n *brokenNode) stillWrong(w way) error {
	if n.judgeRefused() { // the kubelet has not noticed the repair yet
		n.deleteJudge()
		n.startJudge()
	}
	if err := n.judgeWrote(); err != nil {
		return fmt.Errorf("a new judge fails: %w", err)
	}
	if w.recovered != nil {
		if err := w.recovered(n); err != nil {
			return err
		}
	}
	if text, _ := n.runCleave(); !strings.HasPrefix(text, allClear) {
		return fmt.Errorf("a new judge runs, but the verdict is not %q", allClear)
	}
	if c := n.condition(); n.hasDaemon && c.Status != corev1.ConditionFalse {
		return fmt.Errorf("%s is %q: %s", storageBroken, c.Status, c.Message)
	}
	return nil
}
