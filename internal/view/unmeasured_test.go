package view

import (
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/node"
)

// TestUnmeasuredIsNotUnowned: the files of a claim that is still being measured were to be deleted as having no owner.
func TestUnmeasuredIsNotUnowned(t *testing.T) {
	t.Parallel()
	backup := []node.KnownUsage{{Path: "/srv/backup", Bytes: 68 << 30, Inodes: 2}}
	for _, tc := range []struct {
		name string
		// measuring says that a folder has no figure yet; found is the result of the search outside of all owners' folders.
		measuring bool
		found     []node.KnownUsage
		problem   string
		// largest is the plugin's MOST USED BY.
		largest       string
		want, wantNot []string
	}{
		{
			name: "a claim is being measured", measuring: true, largest: "not measured yet",
			want:    []string{"WHO    not measured yet  70.0Gi", "not measured yet 70.0Gi", "# shows the 70.0Gi that cleave has not measured yet"},
			wantNot: []string{"owner", "move or delete", "at least", "lasting"},
		},
		{
			name: "beside an unrelated problem", measuring: true, problem: "a volume does not answer", largest: "not measured yet",
			want: []string{"WHO    not measured yet  70.0Gi"}, wantNot: []string{"owner", "move or delete"},
		},
		{
			name: "a search has found most of it while a new pod is measured", measuring: true, found: backup, largest: "no owner",
			want: []string{"WHO    no owner  68.0Gi", "/srv/backup 68.0Gi", "# shows the 68.0Gi without an owner: move or delete"},
		},
		{
			name: "all is measured", largest: "no owner",
			want: []string{"WHO    no owner  70.0Gi", "# shows the 70.0Gi without an owner: move or delete"}, wantNot: []string{"not measured"},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			now := time.Now()
			s := fullNode(now)
			s.MeasuredAt, s.Problem, s.Prunable = &now, tc.problem, &fix.Prunable{}
			s.Holders = []node.Holder{{
				Name: node.HolderNone, Device: "8:1", Bytes: 70 << 30, Inodes: 90, AtLeast: tc.measuring, Largest: tc.found,
				Grew: &history.Growth{Bytes: 6 << 30, Since: now.Add(-time.Minute)},
			}}
			s.AssessOlder(now)
			var text strings.Builder
			if err := s.WithFix().WriteBrief(&text, now); err != nil {
				t.Fatal(err)
			}
			for _, want := range tc.want {
				if !strings.Contains(text.String(), want) {
					t.Errorf("want %q in:\n%s", want, &text)
				}
			}
			for _, wantNot := range tc.wantNot {
				if strings.Contains(text.String(), wantNot) {
					t.Errorf("want no %q in:\n%s", wantNot, &text)
				}
			}
			if got := s.Disks()[0].Largest; got != tc.largest {
				t.Errorf("most is used by %q, want %q", got, tc.largest)
			}
		})
	}
}
