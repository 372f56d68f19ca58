package gateway

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
)

// A daemon that crashes at its start has written no state, and has to count as expected.
func TestMetricsSayWhetherADaemonIsExpected(t *testing.T) {
	t.Parallel()
	dir, mux := t.TempDir(), http.NewServeMux()
	state := filepath.Join(dir, "node.json")
	serveRollout(mux, filepath.Join(dir, "view.sock"), state)
	has := func(want string) {
		t.Helper()
		answer := httptest.NewRecorder()
		mux.ServeHTTP(answer, httptest.NewRequestWithContext(t.Context(), http.MethodGet, MetricsPath, nil))
		if !strings.Contains(answer.Body.String(), "\n"+want+"\n") {
			t.Errorf("%s is missing in:\n%s", want, answer.Body)
		}
	}
	has("cleave_daemon_expected 1")
	if err := (Rollout{State: Unfit, NoDaemon: true}).Write(state); err != nil {
		t.Fatal(err)
	}
	has("cleave_daemon_expected 0")
}
