package node

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/internal/node/owners"
)

// TestLogFilesFollowEachUpdate: the index walks the folders of a writer only every few seconds, and updates them in between.
func TestLogFilesFollowEachUpdate(t *testing.T) {
	t.Parallel()
	files := &kubeletFiles{measure: index.Walk, figures: map[index.Key]index.Figure{}}
	what := index.Subject{Key: index.Key{Kind: owners.Pod, ID: "u", Part: owners.ContainerLogs("main")}, Path: t.TempDir(), RememberFolders: 10}
	f, err := files.Measure(t.Context(), what)
	if err != nil || f.Memory == nil {
		t.Fatalf("the measurement has the memory %v and the error %v, want a memory", f.Memory, err)
	}
	if err := os.WriteFile(filepath.Join(what.Path, "0.log"), []byte("a line\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := f.Memory.Again(t.Context(), walk.Options{}, nil); err != nil {
		t.Fatal(err)
	}
	if got, _ := files.of(what.Key); got.Inodes != 1 || !got.Finished.After(f.Finished) {
		t.Errorf("after an update the figure is %+v, want one file and a later time than %s", got, f.Finished)
	}
}
