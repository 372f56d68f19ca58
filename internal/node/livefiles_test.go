package node

import (
	"os/exec"
	"testing"
	"time"
)

func TestGrowthByNewFiles(t *testing.T) {
	t.Parallel()
	const size, write = 64 << 10, `write() { for f; do head -c 65536 /dev/zero >$f; done; }; `
	ample := amount{1 << 30, 1000} // others write too
	for name, tc := range map[string]struct {
		script         string
		diskGrew, want amount
	}{
		"they pile up":        {"write a b c d", ample, amount{4 * size, 4}},
		"half as many go":     {"write a b c d; rm 1 2", ample, amount{2 * size, 2}},
		"they replace others": {"write a b; rm 1 2", ample, amount{}},
		"a folder is renamed": {"mv old new; ln 1 link", ample, amount{}},
		"a folder is linked":  {"cp -al old new", amount{4096, 1}, amount{4096, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			run := func(script string) {
				if out, err := exec.CommandContext(t.Context(), "sh", "-ec", `cd "$0"; `+write+script, dir).CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
			}
			run("mkdir old; write 1 2 old/1 old/2")
			<-time.After(50 * time.Millisecond)
			var used amount
			folders := liveFolders{used: func(string) amount { return used }}
			folders.note(dir)
			run(tc.script)
			used = tc.diskGrew
			if got, rate := folders.growth(t.Context(), nil); got != tc.want || rate.Bytes > float64(got.bytes) || (rate.Bytes > 0) != (got.bytes > 0) {
				t.Errorf("got %+v at %+v, want %+v in a second or more", got, rate, tc.want)
			}
		})
	}
}
