package wait

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestWithin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		disk, began := make(chan struct{}), time.Now()
		save := func() error { <-disk; return io.ErrShortWrite }
		if err := Within(t.Context(), time.Second, save); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Second {
			t.Errorf("while the disk hangs: %v after %s", err, time.Since(began))
		}
		close(disk)
		if err := Within(t.Context(), time.Second, save); !errors.Is(err, io.ErrShortWrite) {
			t.Errorf("once it answers: %v, want the call's error", err)
		}
	})
}
