package history

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestGrowth(t *testing.T) {
	t.Parallel()
	at := func(minute time.Duration) time.Time { return time.Unix(1e9, 0).Add(minute * time.Minute) }
	owner := func(id string, bytes int64) Part {
		return Part{ID: id, Name: "shop/db-0", Amount: Amount{Bytes: bytes}}
	}
	vague, traced := owner("vague", 5), owner("traced", 90)
	vague.AtLeast, traced.Traced = true, true
	trend := Trend{}.With([]Sample{
		{At: at(0), Unindexed: Amount{Bytes: 100}, Owners: []Part{owner("old", 5), vague}},
		{At: at(5), Unindexed: Amount{Bytes: 100}, Owners: []Part{owner("old", 7), owner("vague", 6)}},
	})
	for _, tc := range []struct {
		name   string
		trend  Trend
		minute time.Duration
		owner  Part
		want   *Growth
	}{
		{"no samples", nil, 9, owner("old", 9), nil},
		{"grown", trend, 9, owner("old", 9), &Growth{Bytes: 4, Since: at(0)}},
		{"shrunk", trend, 9, owner("old", 1), &Growth{Bytes: -4, Since: at(0)}},
		{"the window has moved on", trend, 11, owner("old", 9), &Growth{Bytes: 2, Since: at(5)}},
		{"not measured is not zero", trend, 9, owner("vague", 9), &Growth{Bytes: 3, Since: at(5)}},
		{"a new pod of the same name", trend, 9, owner("new", 9), &Growth{Bytes: 9, Since: at(0)}},
		{"an old file that is written again", trend, 9, traced, &Growth{Bytes: 10, Since: at(0)}},
		{"a writer after space was freed", trend.Lowered("", Amount{Bytes: 20}), 9, traced, &Growth{Bytes: 90, Since: at(0)}},
		{"another disk has taken the role", trend.With([]Sample{{At: at(6), Name: "other"}}), 9, owner("old", 9), nil},
		{"the archive knows no IDs", trend.After(Trend{"": {{At: at(-1), Owners: []Part{owner("", 1)}}}}), 9, owner("old", 9), &Growth{Bytes: 4, Since: at(0)}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if diff := cmp.Diff(tc.want, tc.trend.Growth(Sample{At: at(tc.minute), Unindexed: Amount{Bytes: 110}}, tc.owner, Recent)); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}
