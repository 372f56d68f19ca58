package shell

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// A folder's name must come out of a shell as it went in, and never run.
func TestQuote(t *testing.T) {
	t.Parallel()
	for _, word := range []string{
		"", "/var/log", "my db;touch RAN", "$(touch RAN)", "`touch RAN`", "it's", "a\\", "*", "~root", "a=b", "!!", "#x", "größe",
		"line\ntouch RAN", "\xff';touch RAN;'", "\x1b[2J", "\u202etxt", "\t1",
	} {
		quoted := Quote(word)
		if termtext.Text(quoted) != quoted || strings.ContainsAny(quoted, "\n\t") {
			t.Errorf("%q is quoted as %q, which can't be printed as it is", word, quoted)
		}
		for _, shell := range []string{"bash", "sh"} {
			cmd := exec.CommandContext(t.Context(), shell, "-c", "printf '[%s]' "+quoted)
			cmd.Dir = t.TempDir()
			out, err := cmd.Output()
			if known := shell == "bash" || !strings.HasPrefix(quoted, "$'"); err != nil || known && string(out) != "["+word+"]" {
				t.Errorf("%s reads %s as %q, want %q: %v", shell, quoted, out, word, err)
			}
			if made, err := os.ReadDir(cmd.Dir); err != nil || len(made) > 0 {
				t.Errorf("%s has run a part of %s: %v", shell, quoted, err)
			}
		}
	}
	if got := Quote("/var/lib/kubelet/a-1_b.c"); strings.Contains(got, "'") {
		t.Errorf("a plain path is quoted: %s", got)
	}
}
