package split

import (
	"context"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

const (
	// usageWait is how long an answer waits for a new figure if there is an old
	// one. A small layer takes a millisecond.
	usageWait = 500 * time.Millisecond
	// mayBeBehind is the maximum age of a returned figure while the index is behind
	// with its work.
	mayBeBehind = 5 * time.Minute
	// followGap is how often the index gets a new list at most: a pull creates and commits many snapshots a second.
	followGap = time.Second
	// surgeBytes and surgeInodes are the change of a filesystem for which its new snapshots are measured again.
	surgeBytes, surgeInodes = 1 << 20, 1000
)

// Kinds of snapshots that can change, for the index.
const (
	kindWritable   index.Kind = "writable"
	kindExtraction index.Kind = "extraction"
	kindView       index.Kind = "view"
)

// wholeFolder is the only part of a snapshot in the index.
const wholeFolder = "folder"

// holder has the figures of the snapshots that can change, from the usage index.
// Those of layers are measured once and are in the database.
type holder struct {
	index *index.Index
	// list returns the present snapshots.
	list func(context.Context) ([]holding, error)
	log  *zap.Logger
	// maxAge is how old a figure may get while its filesystem changes.
	maxAge time.Duration
	// wake says that the list may have changed.
	wake chan struct{}

	mu sync.Mutex
	// listed is the last list.
	listed []holding // guarded by mu
	// keys are the keys in the index by ID, subjects the subjects by these keys.
	keys     map[string]index.Key  // guarded by mu
	subjects map[index.Key]subject // guarded by mu
	// surges counts how often a filesystem has changed by a surge, and surged has each one's usage at its last.
	surges uint64                   // guarded by mu
	surged map[index.FS]index.Space // guarded by mu
	// changed is closed, and replaced, when the index has measured something.
	changed chan struct{} // guarded by mu
}

// holding is a snapshot that can change.
type holding struct {
	key     string
	subject subject
	path    string
	kind    index.Kind
	// created distinguishes it from an earlier one with the same ID (CTD-61).
	created time.Time
}

// held are the functions that a holder uses.
type held struct {
	list    func(context.Context) ([]holding, error)
	space   func(path string) (index.Space, error)
	short   func(index.FS) bool
	measure func(ctx context.Context, what subject, opt walk.Options) (figure, error)
	// stateFile is where figures are saved over a restart; empty: nowhere.
	stateFile string
	maxAge    time.Duration
}

// newHolder returns a holder without snapshots.
func newHolder(of held, log *zap.Logger) (*holder, error) {
	h := &holder{
		list: of.list, log: log, maxAge: of.maxAge, wake: make(chan struct{}, 1),
		keys: map[string]index.Key{}, subjects: map[index.Key]subject{}, surged: map[index.FS]index.Space{}, changed: make(chan struct{}),
	}
	var err error
	h.index, err = index.New(index.Options{
		Space: func(path string) (index.Space, error) {
			space, err := of.space(path)
			if err == nil {
				h.noteSpace(space)
			}
			return space, err
		},
		Written: h.written, Short: of.short, ReadsPerSecond: index.UsualReads, RestingReadsPerSecond: index.UsualRestingReads,
		Measure: func(ctx context.Context, what index.Subject) (index.Figure, error) {
			subject, ok := h.subject(what.Key)
			if !ok {
				return index.Figure{}, fmt.Errorf("snapshot %s is gone: %w", what.Key.ID, fs.ErrNotExist)
			}
			var f figure
			var err error
			cost := index.CostOf(func() { f, err = of.measure(ctx, subject, what.WalkOptions()) })
			return index.Figure{Bytes: f.Bytes, Inodes: f.Inodes, Started: f.started, Finished: f.At, How: f.how, Cost: cost}, err
		},
		StateFile: of.stateFile,
	})
	h.poke()
	return h, err
}

// poke says that the list of snapshots may have changed.
func (h *holder) poke() {
	select {
	case h.wake <- struct{}{}:
	default: // one is enough
	}
}

// run runs the index until ctx ends.
func (h *holder) run(ctx context.Context) {
	var parts sync.WaitGroup
	parts.Go(func() {
		if err := h.index.Run(ctx); err != nil {
			h.log.Warn("the usage index has not ended well", zap.Error(err))
		}
	})
	parts.Go(func() { h.tellChanges(ctx) })
	defer parts.Wait()
	retry := time.NewTicker(checkPeriod)
	defer retry.Stop()
	failing := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-h.wake:
		case <-retry.C:
			if failing == "" {
				continue
			}
		}
		problem := ""
		if err := h.follow(ctx); err != nil && ctx.Err() == nil {
			problem = err.Error()
		}
		if problem != "" && problem != failing {
			h.log.Warn("new snapshots have no figures yet", zap.String("problem", problem))
		}
		failing = problem
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Until(time.Now().Truncate(followGap).Add(followGap))): // with the index's timer
		}
	}
}

func (h *holder) tellChanges(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-h.index.Changed():
		}
		h.mu.Lock()
		close(h.changed)
		h.changed = make(chan struct{})
		h.mu.Unlock()
	}
}

// follow passes the present snapshots to the index.
func (h *holder) follow(ctx context.Context) error {
	list, err := h.list(ctx)
	if err != nil {
		return err
	}
	owners := make([]index.Owner, 0, len(list))
	keys, subjects := make(map[string]index.Key, len(list)), make(map[index.Key]subject, len(list))
	h.mu.Lock()
	for _, l := range list {
		key := index.Key{Kind: l.kind, ID: fmt.Sprintf("%s.%d", l.subject.id, l.created.UnixNano()), Part: wholeFolder}
		keys[l.subject.id], subjects[key] = key, l.subject
		rank := 0
		if l.kind == kindWritable {
			rank = 1
		}
		owners = append(owners, index.Owner{Kind: l.kind, ID: key.ID, Rank: rank, Parts: []index.Part{{Name: wholeFolder, Path: l.path}}})
	}
	h.listed, h.keys, h.subjects = list, keys, subjects
	h.mu.Unlock()
	return h.index.SetOwners(owners)
}

// holdings are the snapshots that the index knows. The caller must not change them.
func (h *holder) holdings() []holding {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.listed
}

func (h *holder) subject(key index.Key) (subject, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	what, ok := h.subjects[key]
	return what, ok
}

func (h *holder) noteSpace(now index.Space) {
	h.mu.Lock()
	defer h.mu.Unlock()
	was := h.surged[now.FS]
	apart := func(a, b int64) int64 { return max(a-b, b-a) }
	if was.At.IsZero() || apart(was.UsedBytes, now.UsedBytes) >= surgeBytes ||
		was.UsedInodes != nil && now.UsedInodes != nil && apart(*was.UsedInodes, *now.UsedInodes) >= surgeInodes {
		h.surged[now.FS] = now
		h.surges++
	}
}

// written is the index's hint. The snapshotter can't see which container writes, so on a filesystem that changes it has all
// snapshots measured together, once in each maxAge. New containers write much: they are measured after each surge, too.
func (h *holder) written(_ index.Kind, owner string) (counter uint64, ok bool) {
	if h.maxAge > 0 {
		// A little early: `cleave serve` fetches the figures when the clock shows a multiple of its period.
		counter = uint64(time.Now().Add(h.maxAge / 5).Truncate(h.maxAge).UnixNano())
	}
	_, created, _ := strings.Cut(owner, ".")
	if nanos, err := strconv.ParseInt(created, 10, 64); err == nil && time.Since(time.Unix(0, nanos)).Abs() < newFor {
		h.mu.Lock()
		defer h.mu.Unlock()
		counter += h.surges
	}
	return counter, true
}

// part is the index's entry for a snapshot; next is closed at the next change.
func (h *holder) part(what subject) (p index.PartView, next <-chan struct{}, ok bool) {
	h.mu.Lock()
	key, known := h.keys[what.id]
	next = h.changed
	h.mu.Unlock()
	if !known {
		return index.PartView{}, next, false
	}
	owner, ok := h.index.View().Owner(key.Kind, key.ID)
	if !ok {
		return index.PartView{}, next, false
	}
	p, ok = owner.Part(key.Part)
	return p, next, ok
}

// last returns the last figure of a snapshot, however old.
func (h *holder) last(what subject) (figure, bool) {
	p, _, ok := h.part(what)
	if what.committed || !ok || p.Figure == nil {
		return figure{}, false
	}
	return heldFigure(p), true
}

func heldFigure(p index.PartView) figure {
	return figure{Bytes: p.Figure.Bytes, Inodes: p.Figure.Inodes, At: p.Figure.Finished, started: p.Figure.Started, how: p.Figure.How}
}

// fresh returns a figure that is not older than maxAge, or that was not when
// something last changed on the filesystem. If necessary it waits a moment for
// the next one; after that, one that is not older than mayBeBehind is
// good enough.
func (h *holder) fresh(ctx context.Context, what subject) (figure, bool) {
	young := func(p index.PartView) bool {
		return time.Since(p.Unmoved) <= h.maxAge
	}
	p, next, ok := h.part(what)
	switch {
	case !ok || p.Figure == nil || p.Problem != "":
		return figure{}, false // measuring it now returns the reason
	case young(p):
		return heldFigure(p), true
	}
	limit := time.NewTimer(usageWait)
	defer limit.Stop()
	for waiting := true; waiting; {
		select {
		case <-next:
		case <-limit.C:
			waiting = false
		case <-ctx.Done():
			waiting = false
		}
		if p, next, ok = h.part(what); !ok || p.Figure == nil || p.Problem != "" {
			return figure{}, false
		}
		if young(p) {
			return heldFigure(p), true
		}
	}
	return heldFigure(p), time.Since(p.Figure.Finished) <= max(mayBeBehind, h.maxAge)
}

// spaceOf returns the usage of the filesystem of a snapshot's folder.
func (s *Snapshotter) spaceOf(path string) (index.Space, error) {
	role := fence.Container
	if within(path, s.opts.ImageRoot) {
		role = fence.Image
	}
	at := time.Now()
	space, err := s.gate.Space(role)
	if err != nil {
		return index.Space{}, err
	}
	on := index.FS(fmt.Sprintf("%x-%08x%08x", space.Device, uint32(space.ID[0]), uint32(space.ID[1])))
	s.short.Store(on, space.FreeBytes < space.UsedBytes/4 || space.UsedInodes != nil && space.FreeInodes < *space.UsedInodes/4)
	return index.Space{FS: on, UsedBytes: space.UsedBytes, UsedInodes: space.UsedInodes, At: at}, nil
}

// mayBeShort says that less than a fifth of a filesystem's space or inodes was free when it was last asked. The snapshotter does not know the
// kubelet's thresholds; this is the default for images, and root's reserve.
func (s *Snapshotter) mayBeShort(on index.FS) bool {
	short, _ := s.short.Load(on)
	return short == true
}

// holdings lists the snapshots that can change.
func (s *Snapshotter) holdings(ctx context.Context) (list []holding, err error) {
	err = s.catalog.eachActive(ctx, func(e entry) { list = append(list, s.holdingOf(e.id, e.info, record{Root: e.root})) })
	return list, err
}

func (s *Snapshotter) holdingOf(id string, info snapshots.Info, rec record) holding {
	return holding{key: info.Name, subject: subject{id: id, root: rec.Root}, path: s.folder(rec.Root, id), kind: indexKind(info, rec), created: info.Created}
}

// folder is the path of a snapshot's folder.
func (s *Snapshotter) folder(role fence.Role, id string) string {
	return filepath.Join(s.opts.root(role), idDir(id))
}

func indexKind(info snapshots.Info, rec record) index.Kind {
	switch {
	case info.Kind == snapshots.KindView:
		return kindView
	case rec.Root == fence.Image:
		return kindExtraction
	}
	return kindWritable
}
