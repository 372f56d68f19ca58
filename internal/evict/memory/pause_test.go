package memory

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// A pause survives damage to either half of its file; if both are damaged, it is reported as
// unknown.
func TestAPauseOutlastsDamage(t *testing.T) {
	t.Parallel()
	now := time.Now().UTC().Round(0)
	for _, damaged := range [][]int64{nil, {0}, {pauseBytes}, {0, pauseBytes}} {
		dir := t.TempDir()
		if p, note, err := ReadPause(dir); p != (Pause{}) || note != "" || err != nil {
			t.Errorf("at first: %+v, %q, %v", p, note, err)
		}
		want := Pause{Since: &now, Node: "a label"}
		if err := WritePause(dir, want); err != nil {
			t.Fatal(err)
		}
		f, err := os.OpenFile(filepath.Join(dir, PauseFile), os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range damaged {
			if _, err := f.WriteAt([]byte("noise"), at+40); err != nil {
				t.Fatal(err)
			}
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
		got, note, err := ReadPause(dir)
		if len(damaged) == 2 {
			if note == "" || err != nil {
				t.Errorf("both damaged: %+v, %q, %v", got, note, err)
			}
			if err := WritePause(dir, Pause{}); err != nil {
				t.Error(err)
			}
			if got, note, err = ReadPause(dir); got != (Pause{}) || note != "" || err != nil {
				t.Errorf("written anew: %+v, %q, %v", got, note, err)
			}
			continue
		}
		if diff := cmp.Diff(want, got); diff != "" || note != "" || err != nil {
			t.Errorf("damaged at %v: %q, %v, %s", damaged, note, err, diff)
		}
	}
}
