package shadow

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/released"
)

// TestReleased: files of earlier releases can be read, and they can read today's.
func TestReleased(t *testing.T) {
	t.Parallel()
	released.Stored(t, FileName, kept{})
	released.File(t, FileName, func(t *testing.T, path string) {
		s, err := Open(filepath.Dir(path), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		if e := s.kept.Events; s.note != "" || len(e) != 1 || e[0].By != Cleave || e[0].Pod != "default/three" || e[0].Bytes == nil {
			t.Errorf("%+v: %s", e, s.note)
		}
		if err := s.Close(time.Now()); err != nil {
			t.Error(err)
		}
	})
}
