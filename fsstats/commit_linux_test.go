package fsstats

import (
	"os"
	"path/filepath"
	"testing"
)

func TestCommitFreesDeletedSpaceOnBtrfs(t *testing.T) {
	t.Parallel()
	const size = 32 << 20
	dir := mountLoop(t, 512<<20, "mkfs.btrfs", "-q")
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, make([]byte, size), 0o600); err != nil {
		t.Fatal(err)
	}
	command(t, "sync", "-f", dir)
	before := filesystemOf(t, dir)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second time there is no transaction
		if err := before.Commit(t.Context()); err != nil {
			t.Fatal(err)
		}
		if now := filesystemOf(t, dir).AvailableBytes; now < before.AvailableBytes+size {
			t.Errorf("%d bytes are available, and %d before the deletion", now, before.AvailableBytes)
		}
	}
}
