package ondisk

import (
	"encoding/binary"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// Reserve allocates the blocks into which a database grows next, so that no other writer can take them: bbolt extends
// its file with a hole. Neither the content nor the length changes, so the database may be open. It does nothing on
// btrfs, which needs new blocks for every write.
func Reserve(path string) error {
	const leastBytes, mostBytes = 256 << 10, 4 << 20
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // nothing was written
	var on unix.Statfs_t
	if err := unix.Fstatfs(int(file.Fd()), &on); err != nil || uint32(on.Type) == unix.BTRFS_SUPER_MAGIC {
		return os.NewSyscallError("fstatfs", err)
	}
	// The first page has the size and number of pages, as of one of the last two transactions (bbolt,
	// internal/common/meta.go).
	var meta [64]byte
	if _, err := file.ReadAt(meta[:], 0); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	used := int64(binary.NativeEndian.Uint32(meta[24:])) * int64(binary.NativeEndian.Uint64(meta[56:]))
	return os.NewSyscallError("fallocate", unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, used, min(max(used, leastBytes), mostBytes)))
}
