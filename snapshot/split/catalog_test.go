package split

import (
	"context"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

// After each kind of write, what is answered from memory is what the database has.
func TestTheCatalogFollowsTheDatabase(t *testing.T) {
	t.Parallel()
	ctx, s := t.Context(), initialised(t, folders(t))
	a, b := containerKey(1), containerKey(2)
	prepare := func() error { _, err := s.Prepare(ctx, a, ""); return err }
	label := func(key, value string) func() error {
		return func() error {
			_, err := s.Update(ctx, snapshots.Info{Name: key, Labels: map[string]string{"note": value}})
			return err
		}
	}
	for i, write := range []func() error{
		prepare, label(a, "small"), label(a, strings.Repeat("x", cachedLabelBytes)),
		func() error { return s.Commit(ctx, b, a) }, label(b, "layer"), prepare,
		func() error { return s.Remove(ctx, a) },
		func() error { return s.Remove(ctx, b) },
		func() error { _, err := s.View(ctx, b, ""); return err },
	} {
		if err := write(); err != nil {
			t.Fatalf("write %d: %v", i, err)
		}
		var stored, answered []snapshots.Info
		active := 0
		if err := s.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
			if stored = append(stored, info); info.Kind != snapshots.KindCommitted {
				active++
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if list, err := s.holdings(ctx); err != nil || len(list) != active {
			t.Errorf("write %d: %+v can change (%v), want %d", i, list, err, active)
		}
		for _, key := range []string{a, b} {
			if info, err := s.Stat(ctx, key); err == nil {
				clear(info.Labels) // they are the caller's
			}
			if info, err := s.Stat(ctx, key); err == nil {
				answered = append(answered, info)
			}
		}
		if diff := cmp.Diff(stored, answered, cmpopts.EquateEmpty()); diff != "" {
			t.Errorf("write %d (-stored +answered):\n%s", i, diff)
		}
	}
}
