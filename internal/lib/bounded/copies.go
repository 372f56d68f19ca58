package bounded

import (
	"cmp"
	"sync/atomic"
)

var copyBytes atomic.Int64

// CopyBytes is the size of the largest file that this process copies into memory: 256 MiB, unless [LimitCopies] was called.
func CopyBytes() int64 { return cmp.Or(copyBytes.Load(), 256<<20) }

// LimitCopies sets it, for a process with a memory limit. 0 is the default.
func LimitCopies(bytes int64) { copyBytes.Store(bytes) }
