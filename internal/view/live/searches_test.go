package live

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/view/du"
)

// TestThePodFreesItsCachesBeforeItMayBeKilled, but not while a search needs them.
func TestThePodFreesItsCachesBeforeItMayBeKilled(t *testing.T) {
	t.Parallel()
	n := NewNode(api.Routes{"POST " + api.DuPath: api.With(func(ctx context.Context, _ du.Request) (any, error) {
		<-ctx.Done()
		return du.Report{}, nil
	})}, t.TempDir())
	var calls []string
	h := n.inDebugPod(access{token: "T"}, func() { calls = append(calls, "stop") }, func() { calls = append(calls, "drop") })
	for _, step := range []struct {
		target string
		every  time.Duration
		status int
		calls  string
	}{
		{"/du?token=T&search=a", time.Millisecond, http.StatusAccepted, ""},
		{"/end?token=other", 0, http.StatusForbidden, ""},
		{"/du?token=T&search=a&stop=1", time.Minute, http.StatusOK, "drop"},
		{"/du?token=T&search=b", time.Millisecond, http.StatusAccepted, ""},
		{"/end?token=T", 0, http.StatusOK, "stop drop"},
		{"/du?token=T&search=b", time.Minute, http.StatusOK, "drop"},
	} {
		w := httptest.NewRecorder()
		calls, n.searches.every = nil, step.every
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost"+step.target, nil))
		if got := strings.Join(calls, " "); w.Code != step.status || got != step.calls {
			t.Errorf("%s: got %d after %q, want %d after %q", step.target, w.Code, got, step.status, step.calls)
		}
	}
}
