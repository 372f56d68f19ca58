package fsstats

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// BTRFS_IOC_START_SYNC and BTRFS_IOC_WAIT_SYNC of linux/btrfs.h. Without an argument they mean the
// current transaction.
const (
	btrfsStartSync = 0x80089418
	btrfsWaitSync  = 0x40089416
)

// commitTimeout bounds the wait for a commit, which goes on in the kernel.
const commitTimeout = 5 * time.Second

// FreesAtCommit says that the space of deleted files becomes available with the filesystem's next
// commit, by default within 30 s.
func (f Filesystem) FreesAtCommit() bool { return f.Type == "btrfs" }

// Commit makes the space of deleted files available now where it comes with a commit, and does
// nothing elsewhere. Unlike syncfs(2) it does not write out the data of other programs.
func (f Filesystem) Commit(ctx context.Context) error {
	if !f.FreesAtCommit() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- commitBtrfs(f.Mountpoint) }() // ends when the filesystem answers
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("commit the filesystem at %s: %w", f.Mountpoint, err)
	}
	return nil
}

func commitBtrfs(dir string) error {
	fd, err := unix.Open(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd) //nolint:errcheck // only read
	if err := unix.IoctlSetInt(fd, btrfsStartSync, 0); err != nil {
		return err
	}
	return unix.IoctlSetInt(fd, btrfsWaitSync, 0)
}
