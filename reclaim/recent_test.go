package reclaim

import (
	"context"
	"testing"
	"time"
)

func TestReadingAfterAMoment(t *testing.T) {
	t.Parallel()
	r := recent[time.Time]{read: func(context.Context) (time.Time, error) { return time.Now(), nil }}
	first, err := r.get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := r.after(t.Context(), first.Add(-time.Minute)); err != nil || !got.Equal(first) && time.Since(first) < proofAge {
		t.Errorf("a recent reading was not shared: %v", err)
	}
	moment := time.Now().Add(50 * time.Millisecond)
	if got, err := r.after(t.Context(), moment); err != nil || got.Before(moment) {
		t.Errorf("the reading is %s too early: %v", moment.Sub(got), err)
	}
}
