package reclaim_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const day = 24 * time.Hour

func TestOrphansGoAfterADay(t *testing.T) {
	t.Parallel()
	var deleted []string
	orphan := func(name string, age time.Duration, err error) reclaim.Orphan {
		return reclaim.Orphan{Name: name, Proof: "proof of " + name, Since: time.Now().Add(-age), Delete: func(context.Context) error {
			deleted = append(deleted, name)
			return err
		}}
	}
	stuck := errors.New("stuck")
	undated := orphan("undated", 0, nil)
	undated.Since = time.Time{}
	found := []reclaim.Orphan{orphan("owned again", 2*day, nil), orphan("stuck", 2*day, stuck), orphan("old", day+time.Minute, nil), orphan("young", day-time.Minute, nil), undated}
	x := reclaim.Orphans{Find: func(context.Context, *inventory.Picture) ([]reclaim.Orphan, error) { return found, nil }}
	step, err := x.Plan(t.Context())
	if diff := cmp.Diff([]string{"owned again", "stuck", "old"}, paths(step)); err != nil || diff != "" || deleted != nil {
		t.Fatalf("%v, deleted %v, planned (-want +got):\n%s", err, deleted, diff)
	}
	found = found[1:]
	step, err = x.Run(t.Context(), step)
	if diff := cmp.Diff([]string{"stuck", "old"}, deleted); !errors.Is(err, stuck) || diff != "" {
		t.Errorf("%v, tried (-want +got):\n%s", err, diff)
	}
	if i := step.Items; i[0].ActualBytes != nil || i[1].ActualBytes != nil || i[2].ActualBytes == nil || i[2].Note != "proof of old" {
		t.Errorf("recorded %+v", i)
	}

	x.Find = func(context.Context, *inventory.Picture) ([]reclaim.Orphan, error) {
		return found, errors.New("containerd is away")
	}
	if _, err := x.Run(t.Context(), step); !errors.Is(err, reclaim.ErrStalePlan) || len(deleted) != 2 {
		t.Errorf("without a proof: %v, tried %v", err, deleted)
	}
}

func TestOnlyBrokenPullsGoUnaskedAtOnce(t *testing.T) {
	t.Parallel()
	step, err := reclaim.Orphans{Find: func(context.Context, *inventory.Picture) ([]reclaim.Orphan, error) {
		return []reclaim.Orphan{
			{Name: "pull", Since: time.Now(), OfPull: true}, {Name: "download", Since: time.Now()}, {Name: "lease", Since: time.Now().Add(-2 * day), OnRequest: true},
		}, nil
	}}.Plan(t.Context())
	if diff := cmp.Diff([]string{"pull"}, paths(step)); err != nil || diff != "" {
		t.Errorf("%v, planned (-want +got):\n%s", err, diff)
	}
}

func TestOrphanedLogFolders(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, file string
		age        time.Duration
		stays      bool
	}{
		{"old logs", "app/1.log", 2 * day, false},
		{"a log of today", "app/1.log", time.Hour, true},
		{"a file that is no log", "app/notes.txt", 2 * day, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			folder := filepath.Join(t.TempDir(), podA)
			aged(t, filepath.Join(folder, "app/0.log"), 3*day)
			aged(t, filepath.Join(folder, tc.file), tc.age)
			x := reclaim.Orphans{Find: func(context.Context, *inventory.Picture) ([]reclaim.Orphan, error) {
				return []reclaim.Orphan{{Name: "logs", Since: time.Now().Add(-3 * day), Logs: folder}}, nil
			}}
			step, err := x.Plan(t.Context())
			if err == nil {
				_, err = x.Run(t.Context(), step)
			}
			_, missing := os.Stat(filepath.Join(folder, "app/0.log"))
			if err != nil || (missing == nil) != tc.stays {
				t.Errorf("%v; the oldest log: %v", err, missing)
			}
		})
	}
}
