package split

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats/orphan"
	"github.com/cleave-cri/cleave/fsstats/quota"
	"github.com/cleave-cri/cleave/snapshot/split/fault"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// projectIDs are assigned to writable layers. They are far from those that people
// usually choose and from the kubelet's, which go up from 1048577 (Kubernetes,
// pkg/volume/util/fsquota).
var projectIDs = quota.Range{First: 0x43000000, Last: 0x43ffffff}

// projectLimit bounds the assignment of a project ID to a new layer: a pod's start waits for it.
const projectLimit = 2 * time.Second

// escapedBytes is by how much a walk's result may exceed the kernel's count, because
// files are created and deleted meanwhile.
const escapedBytes = 4 << 20

const (
	// strangeBytes is by how much the kernel's count may exceed a walk's result
	// plus the deleted files that are open.
	strangeBytes = 64 << 20
	// provenBytes is by how much the kernel's count may grow, besides doubling,
	// before it is compared with a walk at once and not on its turn.
	provenBytes = 256 << 20
)

// HowQuota marks a figure that the kernel has counted.
const HowQuota = "quota"

// projects assigns project IDs to writable layers, by which the kernel counts and
// limits them. The IDs are stored on the folders and in the kernel's accounts only.
type projects struct {
	log *zap.Logger
	// ledger replaces the filesystem's own in tests; nil means the filesystem's.
	ledger func(*quota.FS) quota.Ledger

	mu sync.Mutex
	// missing is why the filesystem supports no limits, problem why the last
	// layer got no ID or an ID was not cleaned up.
	missing, problem string // guarded by mu
	failures         int64  // guarded by mu
	// due: there may be limits left of removed layers.
	due bool // guarded by mu
	// distrusted are the IDs of snapshots whose project does not have exactly
	// their files; proven is the count of each other snapshot that a walk last
	// confirmed.
	distrusted map[string]bool  // guarded by mu
	proven     map[string]int64 // guarded by mu
	// openBytes is the size of a layer's deleted files that processes have open; false if unknown.
	openBytes func(ctx context.Context, layer string) (bytes int64, ok bool)
}

func newProjects(o Options) *projects {
	if !o.ProjectQuota {
		return nil
	}
	return &projects{log: o.Log, ledger: o.ledger, due: true, distrusted: map[string]bool{}, proven: map[string]int64{}, openBytes: openBytes}
}

// ProjectStatus is about project quota.
type ProjectStatus struct {
	// Missing is why the container root's filesystem can't limit layers; Problem
	// why the last attempt to assign or clean up an ID failed, and Failures the
	// number of failures since the start.
	Missing  string `json:"missing,omitempty"`
	Problem  string `json:"problem,omitempty"`
	Failures int64  `json:"failures,omitempty"`
}

// status is nil without the option.
func (p *projects) status() *ProjectStatus {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return &ProjectStatus{Missing: p.missing, Problem: p.problem, Failures: p.failures}
}

// on opens the snapshots folder of a root, in which each tree is an entry. Not the
// root itself: the fence has a lock on that.
func (p *projects) on(root *rootdir.Root, do func(*quota.Assigner) error) error {
	return p.within(root, projectIDs, do)
}

// within is on for a part of our IDs.
func (p *projects) within(root *rootdir.Root, ids quota.Range, do func(*quota.Assigner) error) (err error) {
	dir, err := root.Open(snapshotsDir)
	if err != nil {
		return err
	}
	filesystem, err := quota.Of(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, filesystem.Close()) }()
	o := quota.AssignerOptions{Range: ids}
	if p.ledger != nil {
		o.Ledger = p.ledger(filesystem)
	} else if err := filesystem.Supports(quota.ProjectLimits); err != nil {
		return err
	}
	a, err := quota.NewAssigner(filesystem, o)
	if err != nil {
		return err
	}
	return do(a)
}

// assign gives a new folder in the snapshots folder its project ID and limit, and returns
// false if it has none or only a part of it has. That is reported and does not
// prevent the snapshot: the pod then has no limit, as without the option.
func (p *projects) assign(ctx context.Context, root *rootdir.Root, name string, maxBytes uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, projectLimit)
	defer cancel()
	err := p.on(root, func(a *quota.Assigner) error {
		_, err := a.Assign(ctx, name)
		if err == nil && maxBytes > 0 {
			_, err = a.SetLimit(name, quota.Limit{Bytes: maxBytes})
		}
		return err
	})
	p.note(err)
	return err == nil
}

// note stores an error, nil for none, and logs it if it is new.
func (p *projects) note(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		p.missing, p.problem = "", ""
	case errors.Is(err, quota.ErrNotSupported):
		if p.missing != err.Error() {
			p.log.Warn("writable layers have no limits", zap.Error(err))
		}
		p.missing = err.Error()
	default:
		p.failures++
		if p.problem != err.Error() {
			p.log.Warn("a writable layer has no project ID, or one was not taken back", zap.Error(err))
		}
		p.problem = err.Error()
	}
}

// distrust records that a snapshot has files that its project does not count, or
// that its project counts other files. A process outside of any user namespace can
// change its files' project (ioctl_xfs_fsgetxattr(2)), even through an overlay. Such
// a layer is walked from now on.
func (p *projects) distrust(id, why string, bytes int64) {
	p.mu.Lock()
	known := p.distrusted[id]
	p.distrusted[id] = true
	p.mu.Unlock()
	if !known {
		p.log.Warn("a layer is measured by walks, because its project is not just its files", zap.String("id", id), zap.String("why", why), zap.Int64("bytes", bytes))
	}
}

// grown says that a count has grown so much since a walk last confirmed it that another walk is
// worthwhile.
func (p *projects) grown(id string, bytes int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return bytes > 2*p.proven[id]+provenBytes
}

// judge compares the kernel's count with a walk's result for a layer's folder, and
// says whether the count is right.
func (p *projects) judge(ctx context.Context, id, folder string, walked, least, most int64) bool {
	switch more := least - walked; {
	case walked > most+escapedBytes:
		p.distrust(id, "the container has given files another project, so its limit does not count them", walked-most)
		return false
	case more > strangeBytes:
		// Deleted files that are open count, too, and a walk does not see them.
		if open, ok := p.openBytes(ctx, folder); ok && more > open+strangeBytes {
			p.distrust(id, "another container has given its files this one's project, so they count for its limit", more-open)
			return false
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.proven[id] = most
	return true
}

// openBytes finds the processes of the container whose writable layer is in a
// folder, and returns the size of the deleted files that they have open.
func openBytes(ctx context.Context, folder string) (int64, bool) {
	layer, err := os.Stat(folder)
	if err != nil {
		return 0, false
	}
	pids, err := orphan.OnOverlay(ctx, func(upper string) bool {
		at, err := os.Stat(filepath.Dir(upper))
		return err == nil && os.SameFile(layer, at)
	})
	if err != nil {
		return 0, false
	}
	// Without a function that locates an overlay's files they are reported as
	// unplaced, and only that sum is needed.
	report, err := orphan.Find(ctx, []orphan.Holder{{ID: folder, PIDs: pids}}, orphan.Options{})
	return report.Unplaced.Bytes, err == nil && !report.Partial
}

// usage returns the kernel's count for a snapshot's folder; false if there is none,
// or if it does not cover all files.
func (p *projects) usage(root *rootdir.Root, id string) (f figure, ok bool) {
	p.mu.Lock()
	distrusted := p.distrusted[id]
	p.mu.Unlock()
	if distrusted {
		return figure{}, false
	}
	f.started, f.how = time.Now(), HowQuota
	err := p.on(root, func(a *quota.Assigner) error {
		account, err := a.Project(id)
		if account.Usage.Bytes > math.MaxInt64 || account.Usage.Inodes > math.MaxInt64 {
			return fmt.Errorf("the kernel counts %+v, which can't be", account.Usage)
		}
		f.Bytes, f.Inodes = int64(account.Usage.Bytes), int64(account.Usage.Inodes)
		return err
	})
	f.At = time.Now()
	// The folder itself has an inode: an account without one does not belong to it.
	return f, err == nil && f.Inodes > 0
}

// removed records that a layer was removed, so that its limit has to be removed once its files are.
func (p *projects) removed(id string) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.due = true
	delete(p.distrusted, id)
	delete(p.proven, id)
}

// tidy removes the limits of removed layers' IDs, so that these can be reused, and
// checks whether the filesystem supports limits. empty says that the trash was empty
// when it was called.
func (p *projects) tidy(ctx context.Context, root *rootdir.Root, empty bool) {
	p.mu.Lock()
	due, missing := p.due, p.missing != ""
	p.mu.Unlock()
	if !due && !missing {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, projectLimit)
	defer cancel()
	var cleared []uint32
	err := p.on(root, func(a *quota.Assigner) (err error) {
		cleared, err = a.Tidy(ctx)
		return err
	})
	p.note(err)
	if len(cleared) > 0 {
		p.log.Debug("project IDs of layers that are gone are free again", zap.Uint32s("projects", cleared))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// xfs counts deleted files for a moment longer; so there is another run if something was
	// cleared.
	p.due = err != nil || !empty || len(cleared) > 0
}

// tidyProjects does the pending work on project IDs.
func (s *Snapshotter) tidyProjects(ctx context.Context) {
	if s.projects == nil {
		return
	}
	root, err := s.gate.Root(fence.Container)
	if err != nil {
		return // the fence's reasons say why
	}
	s.projects.tidy(ctx, root, s.bins[fence.Container].Stats().Entries == 0)
}

// LayerLimit is the kernel's account of a writable layer.
type LayerLimit struct {
	// Namespace and Name are containerd's namespace and name of the snapshot.
	Namespace string `json:"namespace,omitempty"`
	Name      string `json:"name"`
	// Project is the layer's project ID.
	Project uint32 `json:"project"`
	// LimitBytes is how much the layer may take, including its work folder, 0 for
	// no limit; UsedBytes how much it takes.
	LimitBytes uint64 `json:"limitBytes"`
	UsedBytes  uint64 `json:"usedBytes"`
	UsedInodes uint64 `json:"usedInodes"`
	// MaxBytes is the limit in the layer's label containerd.io/snapshot/max-size, 0 for none.
	MaxBytes uint64 `json:"maxBytes,omitempty"`
}

// maxSize is the limit that a snapshot's labels ask for; 0 if there is none, or no valid one.
func maxSize(labels map[string]string) uint64 {
	bytes, err := strconv.ParseUint(labels[snapshots.LabelSnapshotMaxSize], 10, 62)
	if err != nil {
		return 0
	}
	return bytes
}

// Tighter is the lower of two limits, where 0 means none.
func Tighter(a, b uint64) uint64 { return cmp.Or(min(a, b), a, b) }

func layerLimit(info snapshots.Info, p quota.Project) LayerLimit {
	namespace, name := splitKey(info.Name)
	return LayerLimit{
		Namespace: namespace, Name: name, Project: p.ID, MaxBytes: maxSize(info.Labels),
		LimitBytes: p.Limit.Bytes, UsedBytes: p.Usage.Bytes, UsedInodes: p.Usage.Inodes,
	}
}

// SetLimit limits the size of a writable layer, in bytes, or removes the limit with
// 0, and returns the resulting account: the kernel rounds up to whole KiB. A limit
// below the present usage deletes nothing; it stops further writes. It stays until
// the snapshot is removed, over restarts and reboots. A lower limit in its label stays.
//
// namespace and name are containerd's; the name of a container's snapshot is the
// container's ID. The error is errdefs.ErrNotFound if there is no such writable
// layer, and errdefs.ErrFailedPrecondition if it can't be limited.
func (s *Snapshotter) SetLimit(ctx context.Context, namespace, name string, bytes uint64) (_ LayerLimit, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("limit the writable layer %q of namespace %q: %w", shortKey(name), shortKey(namespace), err)
		}
	}()
	if s.projects == nil {
		return LayerLimit{}, classed(errdefs.ErrFailedPrecondition, "limits are not turned on: set snapshotter.projectQuota and restart the snapshotter")
	}
	if err := s.gate.Quick(); err != nil {
		return LayerLimit{}, err
	}
	id, info, err := s.writableID(ctx, namespace, name)
	if err != nil {
		return LayerLimit{}, err
	}
	root, err := s.gate.Root(fence.Container)
	if err != nil {
		return LayerLimit{}, err
	}
	var account quota.Project
	err = s.projects.on(root, func(a *quota.Assigner) (err error) {
		account, err = a.SetLimit(id, quota.Limit{Bytes: Tighter(bytes, maxSize(info.Labels))})
		return err
	})
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return LayerLimit{}, classed(errdefs.ErrNotFound, "it was removed meanwhile")
	case errors.Is(err, quota.ErrNoProject):
		return LayerLimit{}, classed(errdefs.ErrFailedPrecondition, "it has no project ID, because it was made before project quota was there: replace the container (%w)", err)
	case errors.Is(err, quota.ErrNotSupported), errors.Is(err, quota.ErrForeignProject):
		return LayerLimit{}, classed(errdefs.ErrFailedPrecondition, "%w", err)
	case err != nil:
		return LayerLimit{}, err
	}
	return layerLimit(info, account), nil
}

// writableID finds the newest writable layer of a name. Older ones with that name
// belong to removed containers and are not cleaned up yet.
func (s *Snapshotter) writableID(ctx context.Context, namespace, name string) (newest string, found snapshots.Info, err error) {
	highest := uint64(0)
	err = s.db.eachSnapshot(ctx, func(id string, info snapshots.Info, rec record) error {
		if of, own := splitKey(info.Name); of != namespace || own != name || !isWritable(info, rec) {
			return nil
		}
		n, err := strconv.ParseUint(id, 10, 64)
		if err == nil && n > highest {
			newest, found, highest = id, info, n
		}
		return err
	})
	if err == nil && newest == "" {
		err = classed(errdefs.ErrNotFound, "there is none")
	}
	return newest, found, err
}

func isWritable(info snapshots.Info, rec record) bool {
	return info.Kind == snapshots.KindActive && rec.Root == fence.Container
}

// noAccount says that a layer was removed, or has no project ID of ours.
func noAccount(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, quota.ErrNoProject) || errors.Is(err, quota.ErrForeignProject)
}

// Limits returns the accounts of all writable layers that have one, ordered by name.
func (s *Snapshotter) Limits(ctx context.Context) ([]LayerLimit, error) {
	out := []LayerLimit{}
	if s.projects == nil {
		return out, nil
	}
	if err := s.gate.Quick(); err != nil {
		return nil, fmt.Errorf("read the limits of writable layers: %w", err)
	}
	infos := map[string]snapshots.Info{}
	err := s.db.eachSnapshot(ctx, func(id string, info snapshots.Info, rec record) error {
		if isWritable(info, rec) {
			infos[id] = info
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the limits of writable layers: %w", err)
	}
	root, err := s.gate.Root(fence.Container)
	if err != nil {
		return nil, fmt.Errorf("read the limits of writable layers: %w", err)
	}
	err = s.projects.on(root, func(a *quota.Assigner) error {
		for id, info := range infos {
			account, err := a.Project(id)
			if noAccount(err) {
				continue
			}
			if err != nil {
				return err
			}
			out = append(out, layerLimit(info, account))
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the limits of writable layers: %w", err)
	}
	slices.SortFunc(out, func(a, b LayerLimit) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name), cmp.Compare(a.Project, b.Project))
	})
	return out, nil
}

// makeWritable is makeTemporary, with a project ID if that is enabled. A folder of
// which only a part got its ID is not used: no file could be renamed between its
// folders (EXDEV).
func (s *Snapshotter) makeWritable(ctx context.Context, root *rootdir.Root, maxBytes uint64) (string, error) {
	path, err := s.makeTemporary(root, snapshots.KindActive)
	if err != nil || s.projects == nil {
		return path, err
	}
	if s.projects.assign(ctx, root, filepath.Base(path), maxBytes) {
		s.opts.faults(fault.CreateMarked)
		return path, nil
	}
	s.dropTemporary(root, path)
	return s.makeTemporary(root, snapshots.KindActive)
}
