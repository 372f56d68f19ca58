package reclaim

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// orphanAge is how long an orphan must not have been written to before it is deleted as a routine, prunedAge before a
// prune or a shortage deletes it.
const orphanAge, prunedAge = 24 * time.Hour, 2 * time.Minute

var errNoOrphan = errors.New("it is gone, has an owner again, or was written to")

// ErrNotJudged comes with a list of orphans that is valid, but may lack broken pulls.
var ErrNotJudged = errors.New("pulls are not judged")

// Orphan is something that is proved to have no owner.
type Orphan struct {
	// Name is unique, and says its kind.
	Name string
	// Proof has the facts which show that it has no owner.
	Proof string
	// Since is when it was created or last written; zero if unknown.
	Since time.Time
	// Bytes is its usage, nil if unknown.
	Bytes *int64
	// Takes is the same by filesystem. An orphan that may share data with images has its Object, too.
	Takes  []inventory.Figure
	Object inventory.Ref
	// OfPull says that it is a broken pull, which is deleted at any age.
	OfPull bool
	// OnRequest says that only a prune or a shortage deletes it.
	OnRequest bool
	// Delete deletes it through the runtime. A log folder has its path in Logs instead.
	Delete func(ctx context.Context) error
	Logs   string

	// rotated are the rotated logs of that folder.
	rotated []garbage.LogFile
}

// Orphans deletes broken pulls, and what has had no owner and no writer for a day.
type Orphans struct {
	// Find proves what has no owner, by a picture of the store, or by a new one if that is nil.
	Find func(context.Context, *inventory.Picture) ([]Orphan, error)
}

// Plan lists the orphans that can be deleted, each with its proof, and changes nothing.
func (ors Orphans) Plan(ctx context.Context) (record.Step, error) {
	step := record.Step{Kind: engine.Orphans}
	found, err := ors.due(ctx, nil, false)
	for _, o := range found {
		step.Items = append(step.Items, record.Item{ID: o.Name, Rule: "GAP-46", ExpectedBytes: o.Bytes, Note: o.Proof})
	}
	return step, err
}

// Run deletes the orphans of a step, each with a fresh proof. The returned step is valid even with
// an error.
func (ors Orphans) Run(ctx context.Context, step record.Step) (record.Step, error) {
	step.Items = append([]record.Item(nil), step.Items...)
	proof := ors.proof(false)
	var failed error
	for i := range step.Items {
		item := &step.Items[i]
		o, err := stillOrphan(ctx, proof, item.ID)
		if errors.Is(err, errNoOrphan) {
			item.Error = err.Error()
			continue
		}
		if err != nil {
			return stalePlan(step, i, err)
		}
		if err := ctx.Err(); err != nil {
			return step, fmt.Errorf("reclaim %s: %w", step.Kind, err)
		}
		item.Note = o.Proof
		// One that can't be deleted must not keep the others for ever.
		if err := o.remove(ctx); err != nil {
			item.Error = err.Error()
			failed = errors.Join(failed, fmt.Errorf("reclaim %s: %s: %w", step.Kind, item.ID, err))
			continue
		}
		if item.ActualBytes = o.Bytes; item.ActualBytes == nil {
			item.ActualBytes = new(int64)
		}
	}
	return step, failed
}

func (ors Orphans) proof(prune bool) *recent[[]Orphan] {
	return &recent[[]Orphan]{read: func(ctx context.Context) ([]Orphan, error) { return ors.due(ctx, nil, prune) }}
}

// garbage lists the orphans of a picture.
func (ors Orphans) garbage(ctx context.Context, p *inventory.Picture) (out []Garbage, _ error) {
	found, err := ors.Find(ctx, p)
	if err != nil && !errors.Is(err, ErrNotJudged) {
		return nil, err
	}
	proof := ors.proof(true)
	for _, o := range oldEnough(found, true) {
		g := Garbage{Kind: Leftovers, ID: o.Name, Name: o.Name, Since: o.Since, Object: o.Object, Files: o.files()}
		if o.OfPull {
			g.Kind = BrokenPulls
		}
		if o.Object.Lease != "" && p != nil {
			g.downloads = p.Downloads(o.Object)
		}
		g.remove = func(ctx context.Context) error {
			now, err := stillOrphan(ctx, proof, o.Name)
			if errors.Is(err, errNoOrphan) {
				return kept(err)
			}
			if err != nil {
				return err
			}
			return now.remove(ctx)
		}
		out = append(out, g)
	}
	return out, err
}

// files is its usage for [Garbage]. Rotated logs are named one by one, since they are garbage of their own, too.
func (o Orphan) files() map[string]inventory.Figure {
	out := map[string]inventory.Figure{}
	if o.Object != (inventory.Ref{}) {
		return out // the picture says what it frees
	}
	for _, rest := range o.Takes {
		for _, f := range o.rotated {
			out[filepath.Join(filepath.Dir(o.Logs), f.Path)] = inventory.Figure{Filesystem: rest.Filesystem, Bytes: f.Bytes, Inodes: 1}
			rest.Bytes, rest.Inodes = rest.Bytes-f.Bytes, rest.Inodes-1
		}
		out[o.Name+" on "+rest.Filesystem] = rest
	}
	return out
}

// due are the orphans that a prune or a shortage deletes, or else those of the routine.
func (ors Orphans) due(ctx context.Context, p *inventory.Picture, prune bool) ([]Orphan, error) {
	found, err := ors.Find(ctx, p)
	if err != nil && !errors.Is(err, ErrNotJudged) {
		return nil, err
	}
	return oldEnough(found, prune), nil
}

// oldEnough picks them. A log folder is as young as its newest file, and stays if it has anything that the kubelet does
// not create.
func oldEnough(found []Orphan, prune bool) (out []Orphan) {
	for _, o := range found {
		if o.Since.IsZero() || o.OnRequest && !prune {
			continue
		}
		if o.Logs != "" && o.inLogs(func(root *logRoot, pod string) error {
			all, err := root.whole(pod)
			if o.Takes = slices.Clone(o.Takes); len(o.Takes) > 0 { // a folder is on one filesystem
				o.Takes[0].Bytes -= root.heldBytes
			}
			if o.Bytes, o.rotated = &all.Bytes, root.rotated(pod); all.WrittenAt.After(o.Since) {
				o.Since = all.WrittenAt
			}
			return err
		}) != nil {
			continue
		}
		if age := time.Since(o.Since); o.OfPull || age >= orphanAge || prune && age >= prunedAge {
			out = append(out, o)
		}
	}
	return out
}

func (o Orphan) remove(ctx context.Context) error {
	if o.Logs != "" {
		return o.inLogs((*logRoot).removeWhole)
	}
	ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
	defer cancel()
	return o.Delete(ctx)
}

// inLogs calls do with the open log directory and the name of the orphan's folder.
func (o Orphan) inLogs(do func(root *logRoot, pod string) error) error {
	dir, pod := filepath.Split(o.Logs)
	if !podDir.MatchString(pod) {
		return errors.New("its name is not that of a pod's log folder")
	}
	root, err := openLogs(dir)
	if err != nil {
		return err
	}
	defer root.close()
	return do(root, pod)
}

// stillOrphan is the second look at an orphan.
func stillOrphan(ctx context.Context, proof *recent[[]Orphan], name string) (Orphan, error) {
	found, err := proof.get(ctx)
	if err != nil {
		return Orphan{}, fmt.Errorf("look at it again: %w", err)
	}
	if at := slices.IndexFunc(found, func(o Orphan) bool { return o.Name == name }); at >= 0 {
		return found[at], nil
	}
	return Orphan{}, errNoOrphan
}
