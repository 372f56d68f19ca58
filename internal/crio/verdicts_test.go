package crio

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/released"
)

// shown is one look at a summary, some time after the last.
type shown struct {
	after   time.Duration
	figures Figures
	err     error
	// disks, if known, are the node's at that time.
	disks Disks
}

var (
	later    = Kubelet{PID: 7, StartTicks: 100, Version: "v1.99.0"}
	twoDisks = Figures{ImagesBytes: 100 << 30, ContainersBytes: 50 << 30}
	oneTwice = Figures{ImagesBytes: 100 << 30, ContainersBytes: 100 << 30, Alike: true}
)

// boot starts a Reporter that knows only the state folder, and a kubelet that shows these summaries.
func boot(t *testing.T, stateDir string, who Kubelet, summaries ...shown) *Reporter {
	t.Helper()
	now, mounted, running := split, all, []Kubelet{who}
	k := reporterOf(t, filepath.Join(t.TempDir(), "reported.json"), &now, &mounted, &running)
	k.verdicts = verdictsIn(stateDir)
	k.sources.Capacity = func(device string) (uint64, bool) {
		return map[string]uint64{diskA.Device: 100 << 30, diskB.Device: 50 << 30}[device], true
	}
	askInfo(t, k, who.PID)
	at := time.Now()
	for _, s := range summaries {
		if now = split; s.disks.Known {
			now = s.disks
		}
		k.sources.Summary = func(context.Context, int32) (Figures, error) { return s.figures, s.err }
		at = at.Add(s.after)
		k.look(t.Context(), at)
	}
	return k
}

func TestAKubeletIsJudgedByItsSummary(t *testing.T) {
	t.Parallel()
	wrong, busy := shown{figures: oneTwice}, errors.New("it answers 500")
	stillWrong := shown{after: summaryGrace, figures: oneTwice}
	moved := Disks{Known: true, Images: diskC, Containers: diskB, NodeDevice: diskB.Device}
	for _, tc := range []struct {
		name      string
		summaries []shown
		condemned bool
	}{
		{"it stays wrong", []shown{wrong, stillWrong}, true},
		{"it stays wrong, and fails in between", []shown{wrong, {after: WatchPeriod, err: busy}, stillWrong}, true},
		{"it is not wrong for long enough", []shown{wrong, {after: summaryGrace - time.Second, figures: oneTwice}}, false},
		{"it is right", []shown{{figures: twoDisks}, {after: summaryPeriod, figures: twoDisks}}, false},
		{"it was right once", []shown{{figures: twoDisks}, {after: summaryPeriod, figures: oneTwice}, stillWrong}, false},
		{"it becomes right after all", []shown{wrong, stillWrong, {after: WatchPeriod, figures: twoDisks}}, false},
		{"it may not be read", []shown{{err: ErrNotAllowed}, {after: summaryPeriod, err: ErrNotAllowed}}, false},
		{"it fails", []shown{{err: busy}, {after: summaryPeriod, err: busy}}, false},
		{"it fails, and is wrong once", []shown{{err: busy}, stillWrong}, false},
		{"it is wrong once, and fails", []shown{wrong, {after: summaryGrace, err: busy}}, false},
		{"a disk has moved", []shown{wrong, {after: summaryGrace, figures: oneTwice, disks: moved}}, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			s := boot(t, dir, later, tc.summaries...).Status()
			if said := strings.Contains(strings.Join(s.Problems, "; "), "from its next start on"); said != tc.condemned || !s.Answer.Split {
				t.Errorf("the running kubelet has %+v, with the problems %q", s.Answer, s.Problems)
			}
			next := boot(t, dir, later, shown{figures: Figures{ImagesBytes: 50 << 30}})
			if s := next.Status(); s.Answer.Split == tc.condemned || next.ImagesUnwatched() != tc.condemned {
				t.Errorf("its next start has %+v", s.Answer)
			}
			if got := strings.Join(next.Status().Problems, "; "); tc.condemned && (!strings.Contains(got, "containerFs has") || !strings.Contains(got, dir)) {
				t.Errorf("the problems %q lack the reason or the remedy", got)
			}
			if again := boot(t, dir, later).Status().Answer; again.Split == tc.condemned {
				t.Errorf("the start after that has %+v", again)
			}
			if wrong, _ := Verdict(t.Context(), dir, kubelet.Settings{Version: kubelet.Version{Text: later.Version}}); (wrong != "") != tc.condemned {
				t.Errorf("the doctor is told %q", wrong)
			}
			if other := boot(t, dir, proved).Status().Answer; !other.Split {
				t.Errorf("another version has %+v", other)
			}
		})
	}
}

func TestAVerdictOnAnUnknownVersionIsOnItsProgram(t *testing.T) {
	t.Parallel()
	dir, this, other := t.TempDir(), Kubelet{PID: int32(os.Getpid())}, Kubelet{PID: int32(os.Getppid())}
	boot(t, dir, this, shown{figures: oneTwice}, shown{after: summaryGrace, figures: oneTwice})
	if same, another := boot(t, dir, this).Status().Answer, boot(t, dir, other).Status().Answer; same.Split || !another.Split {
		t.Errorf("the same program has %+v, and another one %+v", same, another)
	}
}

func TestVerdictsThatCannotBeReadAreReplaced(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{"cut off": `{"version": 1, "kub`, "newer": `{"version": 2, "kubelets": {"v1.99.0": "wrong"}}`} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, VerdictsFile), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		first := boot(t, dir, later, shown{figures: oneTwice}, shown{after: summaryGrace, figures: oneTwice}).Status().Answer
		if second := boot(t, dir, later).Status().Answer; !first.Split || second.Split {
			t.Errorf("%s: first %+v, then %+v", name, first, second)
		}
	}
}

func TestAVerdictThatIsNotSavedIsNotPromised(t *testing.T) {
	t.Parallel()
	k := boot(t, filepath.Join(t.TempDir(), "absent"), later, shown{figures: oneTwice}, shown{after: summaryGrace, figures: oneTwice})
	if p := k.Status().Problems; len(p) != 1 || strings.Contains(p[0], "next start") {
		t.Errorf("problems %q", p)
	}
}

// TestReleasedVerdicts: a verdict of a release still holds, and releases can read today's.
func TestReleasedVerdicts(t *testing.T) {
	t.Parallel()
	released.Stored(t, VerdictsFile, verdictsRecord{})
	released.File(t, VerdictsFile, func(t *testing.T, path string) {
		wrong, err := verdicts(path).against(t.Context(), later)
		if err != nil || wrong == "" {
			t.Errorf("the verdict against kubelet %s is %q, %v", later.Version, wrong, err)
		}
	})
}
