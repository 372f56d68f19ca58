package logged

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/kube"
)

func TestJournal(t *testing.T) {
	t.Parallel()
	failed := func(reason, cause string) string {
		return fmt.Sprintf(`failed to "StartContainer" for "app" with %s: %q`, reason, cause)
	}
	text := func(err string) string {
		return fmt.Sprintf(`E0102 15:04:05.000000 7 pod_workers.go:1] "Error syncing pod, skipping" err=%q pod="shop/web" podUID="u1"`+"\n", err)
	}
	full := failed("ErrImagePull", `pull "a": write /b: no space left on device`)
	pods := []*kube.Pod{{UID: "u1", Failures: []enospc.Failure{{Stage: enospc.Pull}}}}
	for journal, want := range map[string]int{
		text(failed("ImagePullBackOff", `Back-off pulling image "a"`)) + text(full):                                  1,
		fmt.Sprintf(`{"ts":1.5,"caller":"a.go:1","msg":"Error syncing pod, skipping","podUID":"u1","err":%q}`, full): 1,
		text(failed("ErrImagePull", "not found")) + text(full):                                                       0,
		strings.Replace(text(full), "u1", "u2", 1):                                                                   0,
		fmt.Sprintf(`I0102 15:04:05.000000 7 prober.go:1] "Probe failed" output=%q`, text(full)):                     0,
		"\t" + text(full): 0, // a further line of a probe's output
	} {
		c := Causes{}
		if c.scan(strings.NewReader(journal)); len(c.Failures(pods, time.Now())) != want {
			t.Errorf("%s: got %v, want %d failures", journal, c, want)
		}
	}
}

func TestTailReadsOnlyPlainFilesInItsFolder(t *testing.T) {
	t.Parallel()
	logs, other := t.TempDir(), t.TempDir()
	for _, err := range []error{os.WriteFile(other+"/0.log", []byte("end"), 0o600), os.Symlink(other+"/0.log", logs+"/link"), syscall.Mkfifo(logs+"/fifo", 0o600)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := [...]string{tail(other, "0.log"), tail(logs, "link"), tail(logs, "fifo")}; got != [...]string{"end", "", ""} {
		t.Errorf("got %q", got)
	}
}
