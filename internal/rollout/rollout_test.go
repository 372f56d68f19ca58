package rollout

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/systemd"
)

// fake is a node's services, and the leases. A program whose content begins with "bad" does not
// work.
type fake struct {
	t         *testing.T
	root, dir string
	did       []string
	isOn      bool
	// stopped says that the lease is held after a failure, stuck that an uninstall fails.
	stopped, stuck bool
	// inUse says that pods use the split snapshotter, undone that the kubelet's endpoint was reset.
	inUse, undone bool
	// onlySnapshotter says that a rollback has left nothing else, notUndone that it is unfinished.
	onlySnapshotter, notUndone bool
	refusal                    error
	config                     string
	// cut, if set, is called in the next install or upgrade.
	cut           func()
	whileRenewing func()
	// replaced counts how often older pods were to be replaced.
	replaced int
	// pressure is found before a change, latePressure only by its install.
	pressure, latePressure error
	// noRoom is found before the pod copies the program, noRoomLater once the node has a lease. Neither keeps a rollback waiting.
	noRoom, noRoomLater error
	// lastPodStays says that a drain evicts all pods but one.
	lastPodStays bool
	// onDisks says that containerd's files have moved.
	onDisks bool
}

func newFake(t *testing.T) *fake {
	return &fake{t: t, root: t.TempDir(), dir: t.TempDir(), whileRenewing: func() {}}
}

func (f *fake) read(path string) string {
	text, _ := os.ReadFile(filepath.Join(f.root, path)) //nolint:errcheck // empty if it is missing
	return string(text)
}

func (f *fake) works(ctx context.Context, verb string) error {
	program := f.read(systemd.Executable)
	f.did, f.isOn = append(f.did, verb+" "+program), true
	if cut := f.cut; cut != nil {
		f.cut = nil
		cut()
	}
	if strings.HasPrefix(program, "bad") {
		return errors.New("no pod starts")
	}
	return ctx.Err()
}

func (f *fake) installed() bool                              { return f.isOn }
func (f *fake) partial() bool                                { return f.onlySnapshotter }
func (f *fake) unfinished() bool                             { return f.notUndone }
func (f *fake) moved() bool                                  { return f.onDisks }
func (f *fake) upgrade(ctx context.Context, _ bool) error    { return f.works(ctx, "upgrade") }
func (f *fake) finish(context.Context, bool) (string, error) { return "", nil }

func (f *fake) mayInstall(context.Context, config.Config, []string, int) error { return f.pressure }
func (f *fake) mayUninstall(context.Context) error                             { return f.pressure }

func (f *fake) admit(_ context.Context, _ config.Config, _ []string, how way) error {
	return cmp.Or(f.refusal, block(unless(how != inPlace, f.pressure)))
}

func (f *fake) mayCopy(_ context.Context, _ config.Config, _ int, rollback bool) error {
	return unless(rollback, f.noRoomLater)
}

func unless(condition bool, err error) error {
	if condition {
		return nil
	}
	return err
}

func (f *fake) install(ctx context.Context, flags []string) error {
	if f.latePressure != nil {
		return f.latePressure
	}
	f.onDisks = moves(optionsOf(flags))
	return f.works(ctx, "install")
}

func (f *fake) converge(_ context.Context, flags []string) error {
	if slices.Contains(flags, "--mode=crio") && f.latePressure != nil {
		return f.latePressure
	}
	f.did, f.onDisks = append(f.did, "converge"), f.onDisks || moves(optionsOf(flags))
	return nil
}

func (f *fake) renew(_ context.Context, replace bool) string {
	if f.whileRenewing(); replace {
		f.replaced++
	}
	return ""
}

func (f *fake) recover(context.Context) (bool, error) { return false, nil }

func (f *fake) mend(context.Context, []string, bool) error {
	if f.undone {
		f.did, f.undone = append(f.did, "mend"), false
	}
	return nil
}

func (f *fake) hasEvicted() bool { return slices.Contains(f.did, "evict") }

func (f *fake) drain(_ context.Context, o drainOptions) error {
	if f.lastPodStays && !o.evictedBefore {
		f.did = append(f.did, "evict")
	}
	if f.lastPodStays || f.inUse && !o.replace {
		return errors.New("pods are in the way")
	}
	return nil
}

func (f *fake) uninstall(context.Context, error) error {
	f.onDisks = false
	if f.did, f.isOn = append(f.did, "uninstall"), f.stuck; f.stuck {
		return errors.New("containers use the split snapshotter")
	}
	return nil
}

func (f *fake) Holds(context.Context, string) (bool, error) { return f.stopped, nil }

func (f *fake) Take(context.Context, string, func(error)) error {
	f.did = append(f.did, "take")
	return nil
}

func (f *fake) Finish(_ context.Context, _, failed string, _ func(error)) error {
	f.stopped = failed != ""
	f.did = append(f.did, map[bool]string{true: "free", false: "stop"}[failed == ""])
	return nil
}

func (f *fake) GiveBack(context.Context, string, func(error)) error {
	if !f.stopped {
		f.did = append(f.did, "free")
	}
	return nil
}

// newPod is the container rollout. ctx is that of the unit on the node.
func (f *fake) newPod(ctx context.Context, program string, w Spec) pod {
	f.t.Helper()
	wanted, err := newVersion([]byte(program), []byte("version: 1\n"+f.config), w)
	if err != nil {
		f.t.Fatal(err)
	}
	f.did = nil
	return pod{
		dir: f.dir, node: "n", leases: f, wanted: func() (version, error) { return wanted, nil }, sum: wanted.sum(), uninstall: w.Uninstall,
		report: func(context.Context, gateway.Rollout) {},
		room:   func(_ context.Context, _ []byte, rollback bool) error { return unless(rollback, f.noRoom) },
		change: func(context.Context) error { return change{root: f.root, dir: f.dir, node: f}.run(ctx) },
	}
}

// pod makes one attempt, and returns what it did.
func (f *fake) pod(ctx context.Context, program string, w Spec) (did string, _ error) {
	f.t.Helper()
	err := f.newPod(ctx, program, w).once(f.t.Context()) // the pod outlives a unit that is stopped
	return strings.Join(f.did, ", "), err
}

// stays runs a pod for a while, and returns what it did and its states. It needs a bubble of synctest.
func (f *fake) stays(program string, w Spec, while time.Duration) (did, states string) {
	f.t.Helper()
	ctx, cancel := context.WithTimeout(f.t.Context(), while)
	defer cancel()
	p, all := f.newPod(ctx, program, w), []string{}
	p.report = func(_ context.Context, s gateway.Rollout) { all = append(all, string(s.State)) }
	p.check = func(context.Context) error { return map[bool]error{true: errors.New("undone")}[f.undone || !f.isOn] }
	if err := p.stay(ctx); ctx.Err() == nil {
		f.t.Error(err)
	}
	return strings.Join(f.did, ", "), strings.Join(slices.Compact(all), " ")
}

func TestAPodThatStays(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		for i, step := range []struct {
			prepare     func()
			program     string
			did, states string
		}{
			{func() { f.refusal = unchanged{unfit, errors.New("read-only")} }, "v1", "take, free", "Changing Unfit"},
			{func() { f.refusal = block(errors.New("no disk")) }, "v1", "take, free, take, free, take, free", "Changing Blocked"},
			{func() { f.refusal = nil }, "v1", "take, install v1, free", "Changing Done"},
			{func() {}, "v1", "", "Done"},
			{func() { f.undone = true }, "v1", "take, mend, upgrade v1, free", "Undone Done"},
			{func() { f.isOn = false }, "v1", "take, uninstall, install v1, free", "Undone Done"},
			{func() { f.undone = true }, "v2", "take, mend, upgrade v2, free", "Changing Done"},
			{func() {}, "bad", "take, upgrade bad, upgrade v2, stop", "Changing Failed"},
			{func() { f.stopped = false }, "bad", "", "Failed"},
		} {
			step.prepare()
			if did, states := f.stays(step.program, Spec{}, 100*time.Second); did != step.did || states != step.states {
				t.Fatalf("step %d: did %q in the states %q; want %+v", i, did, states, step)
			}
		}
	})
}

func TestAttemptsThatChargeABudgetAreRare(t *testing.T) {
	t.Parallel()
	for why, want := range map[error][2]int{errors.New("no disk"): {60, 80}, errNotTogether: {10, 20}} {
		synctest.Test(t, func(t *testing.T) {
			f := newFake(t)
			f.refusal = block(why)
			if did, _ := f.stays("v1", Spec{}, 6*time.Hour); strings.Count(did, "take") < want[0] || strings.Count(did, "take") > want[1] {
				t.Errorf("%v: %d attempts in 6 h, want %v", why, strings.Count(did, "take"), want)
			}
		})
	}
}

func TestTheNextBootResumesAChange(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	file, link := change{root: f.root}.resumeFiles()
	armed := func() bool {
		_, noFile := os.Stat(file)
		_, noLink := os.Lstat(link)
		return noFile == nil && noLink == nil
	}
	ctx, shutDown := context.WithCancel(t.Context())
	f.cut = shutDown
	if _, err := f.pod(ctx, "v1", Spec{}); err == nil || !armed() {
		t.Fatalf("after a shutdown in the install: %v, the unit is enabled: %t", err, armed())
	}
	err := change{root: f.root, dir: f.dir, node: f}.run(t.Context())
	if a, _ := readAttempt(f.dir); a.State == running || armed() { //nolint:errcheck // then it has no state
		t.Errorf("after the boot: %v, %+v, the unit is enabled: %t", err, a, armed())
	}
}

func TestAnUninstallWritesNothingOnANodeWithoutCleave(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	_, err := f.pod(t.Context(), "v1", Spec{Uninstall: true})
	if written, _ := os.ReadDir(f.root); err != nil || len(written) > 0 { //nolint:errcheck // it exists
		t.Errorf("%v; it has written %v", err, written)
	}
}

func TestTheUnitsFollowTheMemoryLimit(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	for _, step := range []struct{ program, limit, did string }{
		{"v1", "128Mi", "take, install v1, free"},
		{"v1", "1Gi", "take, converge, upgrade v1, free"},
		{"v2", "1Gi", "take, upgrade v2, free"},
		{"bad", "2Gi", "take, converge, upgrade bad, converge, upgrade v2, stop"},
	} {
		f.config = "memory: {limit: " + step.limit + "}\n"
		if did, err := f.pod(t.Context(), step.program, Spec{}); did != step.did {
			t.Fatalf("did %q, %v; want %+v", did, err, step)
		}
	}
}

func TestOptionsOfReclaimNeedNoReinstall(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	for _, step := range []struct{ option, did string }{
		{"leftovers: true", "take, install v1, free"},
		{"leftovers: false", "take, converge, upgrade v1, free"},
		{"hostFiles: [{pattern: /data/cores/core.*, minAge: 1h}]", "take, converge, upgrade v1, free"},
		{"hostFiles: [{pattern: /data/cores/*.gz, minAge: 2h}]", "take, upgrade v1, free"},
	} {
		f.config = "reclaim: {enabled: true, " + step.option + "}\n"
		if did, err := f.pod(t.Context(), "v1", Spec{}); did != step.did || err != nil {
			t.Fatalf("did %q, %v; want %+v", did, err, step)
		}
	}
}

func TestABlockedNodeEvictsOnce(t *testing.T) {
	t.Parallel()
	f, short := newFake(t), nodeinstall.ErrPressure
	off := func(attempt string) Spec { return Spec{Uninstall: true, ReplacePods: true, Attempt: attempt} }
	for i, step := range []struct {
		wish         Spec
		pressure     error
		lastPodStays bool
		did          string
	}{
		{Spec{}, nil, false, "take, install v1, free"},
		{off("1"), short, true, "take, free"},
		{off("1"), nil, true, "take, evict, free"},
		{off("1"), nil, true, "take, free"},
		{off("1"), short, true, "take, free"},
		{off("1"), nil, true, "take, free"},
		{off("2"), nil, true, "take, evict, free"},
		{off("2"), nil, false, "take, uninstall, free"},
		{Spec{}, nil, false, "take, install v1, free"},
		{off("2"), nil, true, "take, evict, free"},
	} {
		f.pressure, f.lastPodStays = step.pressure, step.lastPodStays
		if did, err := f.pod(t.Context(), "v1", step.wish); did != step.did {
			t.Fatalf("step %d: did %q, %v; want %q", i, did, err, step.did)
		}
	}
}

func TestAMendReplacesNoPods(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		f.stays("v1", Spec{ReplacePods: true}, 100*time.Second)
		f.undone = true
		if did, _ := f.stays("v1", Spec{ReplacePods: true}, 100*time.Second); !strings.Contains(did, "mend") || f.replaced != 1 {
			t.Errorf("did %q, and replaced pods %d times; want a mend, and only the install's replacement", did, f.replaced)
		}
	})
}

// TestAnotherModeLeavesPodsAlone: only a change that takes the split snapshotter away needs them gone.
func TestAnotherModeLeavesPodsAlone(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	f.config, f.inUse = "snapshotter: {imageRoot: /a, containerRoot: /b}\n", true
	mode := func(name string) Spec { return Spec{Flags: []string{"--mode=" + name, "--snapshotter=split"}} }
	for i, step := range []struct {
		program string
		wish    Spec
		did     string
	}{
		{"v1", mode("cri"), "take, install v1, free"},
		{"v1", mode("crio"), "take, converge, upgrade v1, free"},
		{"bad", mode("cri"), "take, upgrade bad, upgrade v1, stop"},
		{"v2", mode("cri"), "take, upgrade v2, converge, upgrade v2, free"},
		{"v2", Spec{Uninstall: true}, "take, free"},
		{"v2", Spec{Uninstall: true, ReplacePods: true}, "take, uninstall, free"},
	} {
		if did, err := f.pod(t.Context(), step.program, step.wish); did != step.did {
			t.Fatalf("step %d: did %q, %v; want %q", i, did, err, step.did)
		}
	}
}

// TestDisks: only other disks, or none, take a move back. One that was made by hand stays.
func TestDisks(t *testing.T) {
	t.Parallel()
	const roots, inPlace, blocked = "snapshotter: {imageRoot: /a, containerRoot: /b}\n", "take, converge, upgrade v1, free", "take, free"
	const anew = "take, uninstall, install v1, free"
	type values struct{ flags, config string }
	for name, tc := range map[string]struct {
		from, to   values
		byHand     bool
		did        string
		movedAfter bool
	}{
		"a move":                     {to: values{"--images=/a", roots}, did: inPlace, movedAfter: true},
		"from roots to a move":       {from: values{splitFlag, roots}, to: values{"--images=/a", roots}, did: inPlace, movedAfter: true},
		"from other roots to a move": {from: values{splitFlag, strings.Replace(roots, "/a", "/c", 1)}, to: values{"--images=/a", roots}, did: anew, movedAfter: true},
		"another mode":               {from: values{"--images=/a", roots}, to: values{"--mode=crio --images=/a", roots}, did: inPlace, movedAfter: true},
		"other disks":                {from: values{"--images=/a --containers=/a", ""}, to: values{"--images=/c --containers=/c", ""}, did: anew, movedAfter: true},
		"the way back":               {from: values{"--images=/a", roots}, did: anew},
		"by hand, another mode":      {byHand: true, to: values{"--mode=crio", ""}, did: inPlace, movedAfter: true},
		"by hand, other filesystems": {byHand: true, to: values{"", "filesystems: {minAvailablePercent: 11}\n"}, did: inPlace, movedAfter: true},
		"by hand, redirect":          {byHand: true, to: values{redirectFlag, ""}, did: blocked, movedAfter: true},
		"not by hand, redirect":      {to: values{redirectFlag, ""}, did: anew},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFake(t)
			f.config = tc.from.config
			if _, err := f.pod(t.Context(), "v1", Spec{Flags: strings.Fields(tc.from.flags)}); err != nil {
				t.Fatal(err)
			}
			f.config, f.onDisks = tc.to.config, f.onDisks || tc.byHand
			if did, err := f.pod(t.Context(), "v1", Spec{Flags: strings.Fields(tc.to.flags)}); did != tc.did || f.onDisks != tc.movedAfter || (err != nil) != (did == blocked) {
				t.Errorf("did %q, and moved is %t: %v", did, f.onDisks, err)
			}
		})
	}
}

// TestAfterARollbackThatLeftTheSnapshotter: a handover would call the node done, with a kubelet that does not use cleave.
func TestAfterARollbackThatLeftTheSnapshotter(t *testing.T) {
	t.Parallel()
	f, flags := newFake(t), []string{splitFlag}
	f.config, f.inUse, f.stuck = "snapshotter: {imageRoot: /a, containerRoot: /b}\n", true, true
	if did, err := f.pod(t.Context(), "bad", Spec{Flags: flags}); did != "take, install bad, uninstall, stop" {
		t.Fatalf("did %q, %v", did, err)
	}
	f.onlySnapshotter, f.stuck, f.stopped = true, false, false
	if did, err := f.pod(t.Context(), "v1", Spec{Flags: flags}); did != "take, free" {
		t.Errorf("while its pods have to stay: did %q, %v", did, err)
	}
	if did, err := f.pod(t.Context(), "v1", Spec{Flags: flags, ReplacePods: true}); did != "take, uninstall, install v1, free" {
		t.Errorf("when they may be replaced: did %q, %v", did, err)
	}
}

func TestAModeChangeThatStoppedHalfwayLeavesPodsAlone(t *testing.T) {
	t.Parallel()
	for _, notUndone := range []bool{false, true} {
		f := newFake(t)
		f.config = "snapshotter: {imageRoot: /a, containerRoot: /b}\n"
		if _, err := f.pod(t.Context(), "v1", Spec{Flags: []string{splitFlag}}); err != nil {
			t.Fatal(err)
		}
		f.inUse, f.onlySnapshotter, f.notUndone = true, true, notUndone
		did, err := f.pod(t.Context(), "v1", Spec{Flags: []string{splitFlag, "--mode=observe"}})
		if blocked := did == "take, free"; blocked != notUndone || !blocked && err != nil {
			t.Errorf("an unfinished install: %t; did %q, %v", notUndone, did, err)
		}
	}
}

// TestAnInterruptedRepair: the node is no longer partial, and a handover would go back to the release that has failed.
func TestAnInterruptedRepair(t *testing.T) {
	t.Parallel()
	f, w := newFake(t), Spec{Flags: []string{splitFlag}}
	f.config, f.stuck = "snapshotter: {imageRoot: /a, containerRoot: /b}\n", true
	if _, err := f.pod(t.Context(), "bad", w); err == nil {
		t.Fatal("the bad release works")
	}
	ctx, cut := context.WithCancel(t.Context())
	f.onlySnapshotter, f.stuck, f.stopped, f.cut = true, false, false, cut
	if did, err := f.pod(ctx, "v1", w); did != "take, uninstall, install v1" {
		t.Fatalf("before the reboot: did %q, %v", did, err)
	}
	f.onlySnapshotter = false
	if did, err := f.pod(t.Context(), "v1", w); did != "upgrade v1, free" || err != nil {
		t.Errorf("after the reboot: did %q, %v", did, err)
	}
	if did, err := f.pod(t.Context(), "v2", w); did != "take, upgrade v2, free" {
		t.Errorf("the next change: did %q, %v", did, err)
	}
}

func TestPodsOneAfterTheOther(t *testing.T) {
	t.Parallel()
	f, redirect := newFake(t), Spec{Flags: []string{"--redirect"}}
	for i, step := range []struct {
		program       string
		wish          Spec
		did, has, err string
	}{
		{"bad0", Spec{}, "take, install bad0, uninstall, stop", "", "runs without cleave"},
		{"bad0", Spec{}, "", "", "does not try the same version again"},
		{"bad0", Spec{Attempt: "2"}, "take, install bad0, uninstall, stop", "", "no pod starts"},
		{"v1", Spec{}, "take, install v1, free", "v1", ""},
		{"v1", Spec{}, "", "v1", ""},
		{"bad2", Spec{}, "take, upgrade bad2, upgrade v1, stop", "v1", "back to the version before"},
		{"v3", Spec{}, "take, upgrade v3, free", "v3", ""},
		{"bad4", redirect, "take, uninstall, install bad4, uninstall, install v3, stop", "v3", "back to the version before"},
		{"v5", redirect, "take, uninstall, install v5, free", "v5", ""},
		{"v5", Spec{Uninstall: true}, "take, uninstall, free", "", ""},
		{"v6", Spec{Uninstall: true}, "take, free", "", ""},
	} {
		did, err := f.pod(t.Context(), step.program, step.wish)
		if has := f.read(systemd.Executable); did != step.did || has != step.has || (err == nil) != (step.err == "") || err != nil && !strings.Contains(err.Error(), step.err) {
			t.Fatalf("step %d: did %q, has %q, %v; want %+v", i, did, has, err, step)
		}
	}
	for _, pattern := range []string{"*/*/cleave*", "*/cleave", "usr/lib/systemd/system/*"} {
		if left, err := filepath.Glob(filepath.Join(f.root, pattern)); len(left) > 0 || err != nil {
			t.Errorf("left: %q, %v", left, err)
		}
	}
}

func TestARebootDuringAChangeIsAFailure(t *testing.T) {
	t.Parallel()
	for before, want := range map[string]string{"": "uninstall, stop", "v1": "upgrade v1, stop"} {
		f := newFake(t)
		if before != "" {
			if _, err := f.pod(t.Context(), before, Spec{}); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cut := context.WithCancel(t.Context())
		f.cut = cut
		if did, err := f.pod(ctx, "v2", Spec{}); !errors.Is(err, context.Canceled) || strings.Contains(did, "free") {
			t.Fatalf("before the reboot: did %q, %v", did, err)
		}
		if did, err := f.pod(t.Context(), "v2", Spec{}); did != want || err == nil || f.read(systemd.Executable) != before {
			t.Errorf("from %q: did %q, %v; want %q", before, did, err, want)
		}
	}
}

// TestARebootAfterTheChangeIsNoFailure: replacing pods comes after the node was seen to work, and may take minutes.
func TestARebootAfterTheChangeIsNoFailure(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	ctx, cut := context.WithCancel(t.Context())
	f.whileRenewing = cut
	if did, err := f.pod(ctx, "v1", Spec{}); did != "take, install v1" || err == nil {
		t.Fatalf("before the reboot: did %q, %v", did, err)
	}
	if did, err := f.pod(t.Context(), "v1", Spec{}); did != "free" || err != nil {
		t.Errorf("did %q, %v", did, err)
	}
}

func TestAnotherCleaveIsLeftAlone(t *testing.T) {
	t.Parallel()
	for _, path := range []string{systemd.Executable, config.DefaultPath, ""} {
		f := newFake(t)
		if f.isOn = path == ""; path != "" {
			if err := writeFile(filepath.Join(f.root, path), []byte("theirs"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, w := range []Spec{{}, {Uninstall: true}} {
			// Files without an install are no success: the node has no cleave.
			if did, err := f.pod(t.Context(), "v1", w); did != "take, free" || (err == nil) != (path == "" || w.Uninstall) || path != "" && f.read(path) != "theirs" {
				t.Errorf("with %q and %+v: did %q, %v", path, w, did, err)
			}
		}
	}
}

func TestAFailedPodStartsWhenItsLeaseIsFreed(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	if _, err := f.pod(t.Context(), "bad", Spec{}); err == nil {
		t.Fatal("no failure")
	}
	f.stopped = false
	if did, err := f.pod(t.Context(), "bad", Spec{}); did != "" || err != nil {
		t.Errorf("did %q, %v", did, err)
	}
}

func TestANodeThatCouldNotGoBackStaysOurs(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	f.stuck = true
	if _, err := f.pod(t.Context(), "bad", Spec{}); err == nil || !strings.Contains(err.Error(), "Going back failed") {
		t.Fatal(err)
	}
	if did, err := f.pod(t.Context(), "v1", Spec{}); did != "take, upgrade v1, free" || err != nil {
		t.Errorf("did %q, %v", did, err)
	}
}

// A running snapshotter keeps its old roots, so a handover would pass all checks, and the node
// would fail at its next boot.
func TestOtherRootsAreNoHandover(t *testing.T) {
	t.Parallel()
	f := newFake(t)
	f.config = "snapshotter: {imageRoot: /a, containerRoot: /b}\n"
	if _, err := f.pod(t.Context(), "v1", Spec{}); err != nil {
		t.Fatal(err)
	}
	f.config, f.stuck = "snapshotter: {imageRoot: /a, containerRoot: /other}\n", true
	if did, err := f.pod(t.Context(), "v1", Spec{}); did != "take, uninstall, stop" || strings.Contains(f.read(config.DefaultPath), "other") {
		t.Errorf("did %q, %v", did, err)
	}
}

// `cleave install --redirect` writes the sockets into the configuration. With the chart's own, an
// upgraded cleave would call itself.
func TestAnUpgradeKeepsRedirectedSockets(t *testing.T) {
	t.Parallel()
	f, w := newFake(t), Spec{Flags: []string{"--redirect"}}
	f.cut = func() {
		if err := writeFile(filepath.Join(f.root, config.DefaultPath), []byte("version: 1\nruntime: {endpoint: /run/behind.sock}\n"), 0o600); err != nil {
			t.Error(err)
		}
	}
	for _, program := range []string{"v1", "v2", "bad3"} {
		_, err := f.pod(t.Context(), program, w)
		if !slices.Contains([]string{"v1", "v2"}, f.read(systemd.Executable)) || !strings.Contains(f.read(config.DefaultPath), "/run/behind.sock") {
			t.Errorf("after %s (%v):\n%s", program, err, f.read(config.DefaultPath))
		}
	}
}

// TestPressureBlocksWhatRestartsTheKubelet: the node keeps its program, frees its lease, and tries the same version again.
func TestPressureBlocksWhatRestartsTheKubelet(t *testing.T) {
	t.Parallel()
	f, short, crio := newFake(t), nodeinstall.ErrPressure, Spec{Flags: []string{"--mode=crio"}}
	for i, step := range []struct {
		pressure, late error
		program        string
		wish           Spec
		did, has       string
		waits          bool
	}{
		{short, nil, "v1", Spec{}, "take, free", "", true},
		{nil, short, "v1", Spec{}, "take, uninstall, free", "", true},
		{nil, nil, "v1", Spec{}, "take, install v1, free", "v1", false},
		{short, nil, "v2", Spec{}, "take, upgrade v2, free", "v2", false},
		{short, nil, "v3", crio, "take, free", "v2", true},
		{nil, short, "v3", crio, "take, upgrade v3, converge, upgrade v3, free", "v3", true},
		{nil, nil, "v3", crio, "take, converge, upgrade v3, free", "v3", false},
		{short, nil, "v3", Spec{Uninstall: true}, "take, free", "v3", true},
		{nil, nil, "v3", Spec{Uninstall: true}, "take, uninstall, free", "", false},
	} {
		f.pressure, f.latePressure = step.pressure, step.late
		did, err := f.pod(t.Context(), step.program, step.wish)
		if has := f.read(systemd.Executable); did != step.did || has != step.has || (err != nil) != step.waits || step.waits && !strings.Contains(err.Error(), short.Error()) {
			t.Fatalf("step %d: did %q, has %q, %v; want %+v", i, did, has, err, step)
		}
	}
}
