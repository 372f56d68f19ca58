package gateway

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestThePortOfAPruneOnlyReports(t *testing.T) {
	t.Parallel()
	for request, want := range map[string]int{
		"GET /prune?token=secret":         http.StatusOK,
		"GET /prune?token=secret&from=99": http.StatusOK,
		"GET /prune?token=secret&from=-1": http.StatusOK,
		"GET /prune?token=other":          http.StatusForbidden,
		"GET /prune":                      http.StatusForbidden,
		"POST /prune?token=secret":        http.StatusMethodNotAllowed,
	} {
		method, target, _ := strings.Cut(request, " ")
		w := httptest.NewRecorder()
		if NewPruning().Handler("secret").ServeHTTP(w, httptest.NewRequest(method, target, nil)); w.Code != want {
			t.Errorf("%s: got %d, want %d", request, w.Code, want)
		}
	}
}
