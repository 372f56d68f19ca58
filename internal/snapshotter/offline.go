package snapshotter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/containerd/errdefs"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/snapshot/split"
)

// Init prepares the roots of a configuration for a new snapshotter.
func Init(ctx context.Context, cfg config.Config, log *zap.Logger) error {
	o, err := StoreOptions(cfg, log)
	if err != nil {
		return err
	}
	return split.Init(ctx, o)
}

// Prepare is [Init] for roots that may be initialised already, or may replace others that have no snapshots.
func Prepare(ctx context.Context, cfg config.Config, log *zap.Logger) error {
	o, err := StoreOptions(cfg, log)
	if err != nil {
		return err
	}
	if err := split.DropOtherDatabase(ctx, o); err != nil {
		return err
	}
	if err := split.Init(ctx, o); !errdefs.IsAlreadyExists(err) {
		return err
	}
	return nil
}

// Unpin lets the store of a configuration accept another containerd. The
// snapshotter must not run.
func Unpin(ctx context.Context, cfg config.Config, log *zap.Logger) error {
	o, err := StoreOptions(cfg, log)
	if err != nil {
		return err
	}
	return split.Unpin(ctx, o)
}

// Examination is the result of a check of the store, and of a repair.
type Examination struct {
	Found split.Report `json:"found"`
	// Moved are the folders moved to the trash; After is the result of a second
	// check. Both are empty without a repair.
	Moved []split.Folder `json:"moved,omitempty"`
	After *split.Report  `json:"after,omitempty"`
}

// ErrFindings says that a check found something.
var ErrFindings = errors.New("the snapshotter's store is not as it should be")

// Err is [ErrFindings] unless the store is in order, after a repair if there was
// one.
func (e Examination) Err() error {
	last := e.Found
	if e.After != nil {
		last = *e.After
	}
	if last.Clean() {
		return nil
	}
	return fmt.Errorf("%w: %d findings", ErrFindings, len(last.Findings))
}

// Examine checks the store of a configuration while the snapshotter does not
// run. show gets the findings before anything is repaired; its error aborts the
// repair.
func Examine(ctx context.Context, cfg config.Config, log *zap.Logger, repair bool, show func(Examination) error) (Examination, error) {
	o, err := StoreOptions(cfg, log)
	if err != nil {
		return Examination{}, err
	}
	var e Examination
	if e.Found, err = split.Check(ctx, o); err != nil {
		return e, err
	}
	if err := show(e); err != nil {
		return e, err
	}
	if !repair || len(e.Found.Plan) == 0 {
		return e, nil
	}
	if e.Moved, err = split.Repair(ctx, o, e.Found.Plan); err != nil {
		return e, err
	}
	after, err := split.Check(ctx, o)
	e.After = &after
	return e, err
}

// WriteFound prints the findings of a check.
func (e Examination) WriteFound(w io.Writer) error {
	var b strings.Builder
	r := e.Found
	fmt.Fprintf(&b, "%d snapshots, %d folders, %d entries in the trash\n", r.Snapshots, r.Folders, r.Trash)
	for _, f := range r.Findings {
		fmt.Fprintf(&b, "%s\n", f)
	}
	for _, n := range r.Notes {
		fmt.Fprintf(&b, "note: %s\n", n)
	}
	if r.Clean() {
		b.WriteString("all is as it should be\n")
	}
	for _, f := range r.Plan {
		fmt.Fprintf(&b, "a repair would move folder %s of the %s root to the trash\n", f.Name, f.Root)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// WriteRepaired prints the result of a repair.
func (e Examination) WriteRepaired(w io.Writer) error {
	if e.After == nil {
		return nil
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%d folders were moved to the trash; the next start deletes them\n", len(e.Moved))
	for _, f := range e.After.Findings {
		fmt.Fprintf(&b, "still: %s\n", f)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// Purge deletes the snapshotter's files on its roots, and its database; with dry
// it only lists them.
func Purge(ctx context.Context, cfg config.Config, log *zap.Logger, dry bool) ([]string, error) {
	o, err := StoreOptions(cfg, log)
	if err != nil {
		return nil, err
	}
	return split.Purge(ctx, o, dry)
}
