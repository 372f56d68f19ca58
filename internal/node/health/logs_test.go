package health

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/config/kubelet"
)

func TestLastFatal(t *testing.T) {
	t.Parallel()
	const (
		fatal  = "20.1 containerd[7]: containerd: failed to load config\n"
		booted = `20.2 containerd[8]: time="t" level=info msg="containerd successfully booted in 1s"` + "\n"
	)
	if got := lastFatal(fatal + booted); got != "containerd: failed to load config" {
		t.Errorf("after a failure: %q", got)
	}
	if got := lastFatal(booted + fatal); got != "" {
		t.Errorf("after a failure that is over: %q", got)
	}
}

func TestNewestAbout(t *testing.T) {
	t.Parallel()
	const own, other = "EXT4-fs error (device loop1): bad block", "EXT4-fs error (device loop12): bad inode"
	if got := newestAbout("loop1", []string{other, own}); got != own {
		t.Errorf("%q, want %q", got, own)
	}
	if got := newestAbout("loop1", []string{"EXT4-fs (loop1): mounted filesystem with ordered data mode", own}); got != "" {
		t.Errorf("an error from before the mount: %q", got)
	}
}

func TestStartErrors(t *testing.T) {
	t.Parallel()
	line := func(at int, pod, message string) string {
		return fmt.Sprintf(`%d.0 kubelet[7]: E0105 12:00:00.000000 7 pod_workers.go:1] "Error syncing pod, skipping" err=%q pod="shop/%s" podUID="u-%[3]s"`+"\n", at, message, pod)
	}
	journal := line(1000, "web", `failed to "StartContainer" for "c" with CrashLoopBackOff: "back-off"`) +
		line(990, "web", "newer") + line(900, "web", "older") +
		`890.0 kubelet[7]: E0105 12:00:00.000000 7 nestedpendingoperations.go:1] Operation for "v" failed. Error: MountVolume.SetUp failed for volume "v" pod "db" (UID: "u-db") : why` + "\n" +
		line(100, "gone", "long ago")
	want := map[string]startError{
		"u-web": {"shop/web", "newer", time.Unix(900, 0), time.Unix(990, 0)},
		"u-db":  {"db", `MountVolume.SetUp failed for volume "v" pod "db" (UID: "u-db") : why`, time.Unix(890, 0), time.Unix(890, 0)},
	}
	if diff := cmp.Diff(want, startErrors(journal, time.Unix(1000, 0)), cmp.AllowUnexported(startError{})); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// TestAnUnreadLogIsNoEmptyLog has scripts in place of journalctl, which can't be made slow otherwise.
func TestAnUnreadLogIsNoEmptyLog(t *testing.T) {
	const line = "echo '1.0 kubelet[7]: text'"
	for _, tc := range []struct {
		name, script     string
		hasLog, timedOut bool
	}{
		{name: "it has lines", script: line, hasLog: true},
		{name: "it has none", script: "true"},
		{name: "it hangs", script: "exec /bin/sleep 60", timedOut: true},
		{name: "it hangs after a line", script: "echo '9999999999.0 kubelet[7]: text'; exec /bin/sleep 60", timedOut: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			folder := t.TempDir()
			if err := os.WriteFile(filepath.Join(folder, "journalctl"), []byte("#!/bin/sh\n"+tc.script+"\n"), 0o700); err != nil {
				t.Fatal(err)
			}
			t.Setenv("PATH", folder)
			k := &check{Checker: &Checker{}, kubelet: &kubelet.Settings{PID: 7}}
			k.readKubeletLog(t.Context())
			if got := k.suspects; got.hasLog != tc.hasLog || got.timedOut != tc.timedOut {
				t.Errorf("hasLog is %t and timedOut %t, want %t and %t", got.hasLog, got.timedOut, tc.hasLog, tc.timedOut)
			}
		})
	}
}

func FuzzStartErrors(f *testing.F) {
	f.Add(`9.0 kubelet[7]: E0105 1 a.go:1] "Error syncing pod, skipping" err="with ErrImagePull: \"why\"" pod="a/b" podUID="u"` + "\n")
	f.Fuzz(func(t *testing.T, journal string) {
		for uid := range startErrors(journal, time.Unix(10, 0)) {
			if uid == "" || !strings.Contains(journal, uid) {
				t.Errorf("the UID %q is not in the journal", uid)
			}
		}
	})
}

func TestLinesSince(t *testing.T) {
	t.Parallel()
	const thisBoot = "30.5 kubelet[7]: an error\n  with two lines\n"
	if got := linesSince(strings.NewReader(thisBoot+"10.5 kubelet[7]: of the boot before\n"), time.Unix(20, 0), nil); got != thisBoot {
		t.Errorf("%q, want %q", got, thisBoot)
	}
}

func TestAPIServerError(t *testing.T) {
	t.Parallel()
	const line = `.0 kubelet[7]: E0105 1 controller.go:1] "Failed to ensure lease exists, will retry" err="Get \"https://a\": refused" interval="7s"` + "\n"
	for journal, want := range map[string]string{
		"95" + line + "65" + line: `Get "https://a": refused`,
		"95" + line + "88" + line: "", // it has just begun
		"70" + line + "60" + line: "", // it is over
	} {
		if got := apiServerError(journal, time.Unix(100, 0)); got != want {
			t.Errorf("%q, want %q for\n%s", got, want, journal)
		}
	}
}
