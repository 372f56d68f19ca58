// Package quota reads usage figures that filesystems maintain themselves, which makes directory
// walks unnecessary: project quota of ext4 and xfs, and a bulk reading of all inodes of xfs. With
// project quota it also gives trees project IDs and sets hard limits on them. It imports nothing
// else of this module.
//
// The kernel is asked at run time what a filesystem supports ([FS.Supports]). Asking and reading
// never change anything. For a missing feature the error matches [ErrNotSupported] and says why,
// and what is needed.
//
// # Project quota
//
// Every inode of ext4 and xfs can have a project ID. A directory with the inherit flag gives its ID
// to new entries (FS_XFLAG_PROJINHERIT, ioctl_xfs_fsgetxattr(2)), including overlayfs's copies, and
// the kernel sums up blocks and inodes per ID. Reading a sum is one call, whatever the number of
// files. ID 0 is everything that has no project.
//
// A writer over its hard limit gets EDQUOT from ext4 and ENOSPC from xfs. ext4 does not limit a
// process with CAP_SYS_RESOURCE (fs/quota/dquot.c, ignore_hardlimit): root on the node, or a
// privileged container in a volume. Writes through an overlay are done without that capability
// (fs/overlayfs/super.c, since Linux 4.10), so that a layer's limit also holds for privileged
// containers. The exception are writes through mapped files, which reach ext4 with the process's
// own rights. xfs limits every process. statfs(2) in a tree with a limit answers with the limit's
// figures.
package quota

import (
	"errors"
	"fmt"
	"strings"
)

// Errors that callers can distinguish with errors.Is.
var (
	// ErrNotSupported says that kernel, filesystem or mount lacks a feature. The error is a
	// [NotSupportedError].
	ErrNotSupported = errors.New("not supported here")
	// ErrProjectZero says that a call was for project 0, which is the rest of the filesystem: a
	// limit on it would stop every writer.
	ErrProjectZero = errors.New("project 0 is the rest of the filesystem")
)

// A Feature is something that a filesystem may support.
type Feature string

// The features.
const (
	// ProjectUsage: the kernel counts per project.
	ProjectUsage Feature = "project quota"
	// ProjectLimits: the kernel enforces projects' limits.
	ProjectLimits Feature = "project limits"
	// Bulkstat: one pass over all inodes of an xfs, half a microsecond each, for all projects at
	// once.
	Bulkstat Feature = "xfs bulkstat"
)

// NotSupportedError says what is missing, and what would provide it. It matches [ErrNotSupported].
type NotSupportedError struct {
	Feature Feature
	// Path is the folder that was asked about, Filesystem its type.
	Path, Filesystem string
	// Reason is the kernel's answer or a known limitation, Needs what would help: a version, an
	// option, a command.
	Reason, Needs string
}

func (e *NotSupportedError) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s on %s (%s): %s", e.Feature, e.Path, e.Filesystem, e.Reason)
	if e.Needs != "" {
		fmt.Fprintf(&b, "; needs %s", e.Needs)
	}
	return b.String()
}

// Is makes errors.Is(err, ErrNotSupported) true.
func (e *NotSupportedError) Is(target error) bool { return target == ErrNotSupported }

// Usage is what a project uses.
type Usage struct {
	// Bytes are allocated blocks, including those reserved for delayed writes. Deleted files count
	// until they are closed, and on xfs a moment longer.
	Bytes uint64 `json:"bytes"`
	// Inodes counts files, folders and everything else with a name.
	Inodes uint64 `json:"inodes"`
}

// Limit is a hard limit. Zero means none.
type Limit struct {
	// Bytes is kept by the kernel in units of 1 KiB (struct if_dqblk, quotactl(2)) or of its
	// blocks, rounded up.
	Bytes  uint64 `json:"bytes"`
	Inodes uint64 `json:"inodes"`
}

// Project is a project's account.
type Project struct {
	ID    uint32 `json:"id"`
	Usage Usage  `json:"usage"`
	Limit Limit  `json:"limit"`
}

// empty says that the account has neither usage nor limits: the ID is unused.
func (p Project) empty() bool { return p.Usage == Usage{} && p.Limit == Limit{} }

// A Ledger is a filesystem's account of its projects. quotatest.Ledger is the suite that every
// implementation passes.
type Ledger interface {
	// Project reads one account. One that the filesystem does not have is empty. It fails with
	// ErrNotSupported where nothing is counted.
	Project(id uint32) (Project, error)
	// NextProject reads the first non-empty account from an ID on; found is false if there is none.
	NextProject(from uint32) (p Project, found bool, err error)
	// SetLimit sets both limits of a project, or removes them. A limit below the usage is accepted
	// and stops further writing. It fails with ErrProjectZero, and with ErrNotSupported where
	// limits are not enforced.
	SetLimit(id uint32, l Limit) error
}
