package snapshot

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
)

// busyStore is an empty store that changes while its namespaces are listed, which takes a second.
type busyStore struct {
	grpc.ClientConnInterface
	changes *changes
}

func (b *busyStore) Invoke(ctx context.Context, method string, _, _ any, _ ...grpc.CallOption) error {
	if strings.Contains(method, "Namespaces") {
		b.changes.tell("k8s.io", nil)
		<-time.After(time.Second)
	}
	return ctx.Err()
}

func TestAStoreThatKeepsChangingIsReadInTime(t *testing.T) {
	t.Parallel()
	for limit, rounds := range map[time.Duration]time.Duration{3 * time.Second: 1, time.Minute: maxRounds} {
		synctest.Test(t, func(t *testing.T) {
			store := &busyStore{}
			r, began := NewReader(store), time.Now()
			store.changes = r.changes
			r.changes.follow(true)
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			if c, err := r.Read(ctx); err != nil || !c.Unsettled || time.Since(began) != rounds*time.Second {
				t.Errorf("with %s: %+v, %v after %s", limit, c, err, time.Since(began))
			}
		})
	}
}
