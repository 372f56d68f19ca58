package proxy

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
)

// On a busy node a correct interceptor waits long for a core. Its answer still counts: the
// runtime's own may say that a full container has 0 bytes. Only while one really hangs do calls
// stop waiting.
func TestALateInterceptorIsNotOneThatHangs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGuard(Config{}, &counters{}, zap.NewNop())
		check := func(what string, takes time.Duration, wantReason string, wantDelay time.Duration) {
			t.Helper()
			began := time.Now()
			_, reason, err := g.run(t.Context(), func(context.Context, []byte) ([]byte, error) {
				<-time.After(takes)
				return []byte("better"), nil
			}, nil)
			if delay := time.Since(began); reason != wantReason || delay != wantDelay {
				t.Errorf("%s: reason %q after %s (%v), want %q after %s", what, reason, delay, err, wantReason, wantDelay)
			}
		}
		const late = 300 * time.Millisecond
		check("a late one", late, "", late)
		check("one that hangs", time.Minute, reasonSlow, time.Second)
		check("a late one meanwhile", late, reasonSlow, 50*time.Millisecond)
		check("a quick one meanwhile", time.Millisecond, "", time.Millisecond)
		<-time.After(time.Minute)
		check("a late one afterwards", late, "", late)
	})
}
