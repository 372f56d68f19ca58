package kube

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"k8s.io/client-go/rest"
)

func nodeJSON(name, marks string) string {
	return fmt.Sprintf(`{"apiVersion":"v1","kind":"Node","metadata":{"name":%q,"resourceVersion":"5",%s}}`, name, marks)
}

// marks collects the reported marks of a node until there are enough.
func marks(t *testing.T, s *httptest.Server, enough int) (out []string) {
	t.Helper()
	client := connect(t, &rest.Config{Host: s.URL})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	client.WatchPause(ctx, func(mark string, err error) {
		if err != nil {
			mark = "error"
		}
		if out = append(out, mark); len(out) == enough {
			cancel()
		}
	})
	return out
}

// TestMarksOfTheNode: each change of the label or annotation is reported; other nodes and the value
// don't matter, except for false.
func TestMarksOfTheNode(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if q := r.URL.Query(); r.URL.Path != "/api/v1/nodes" || q.Get("fieldSelector") != "metadata.name=node-1" || q.Get("watch") == "" {
			t.Errorf("asked %s", r.URL)
		}
		w.Header().Set("Content-Type", "application/json")
		for _, e := range []string{
			nodeJSON("node-1", `"labels":{"a":"b"}`),
			nodeJSON("node-1", `"annotations":{"cleave-cri.github.io/pause":"true"}`),
			nodeJSON("node-2", `"annotations":{}`),
			nodeJSON("node-1", `"annotations":{"cleave-cri.github.io/pause":"False"}`),
			nodeJSON("node-1", `"labels":{"cleave-cri.github.io/pause":""}`),
		} {
			fmt.Fprintf(w, `{"type":"MODIFIED","object":%s}`+"\n", e)
		}
	}))
	t.Cleanup(s.Close)
	const want = "|annotation cleave-cri.github.io/pause of node node-1||label cleave-cri.github.io/pause of node node-1"
	if got := strings.Join(marks(t, s, 4), "|"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestMarksWithoutTheRightToWatch: the node is polled. A failure is not reported as a missing mark.
func TestMarksWithoutTheRightToWatch(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		get  func(http.ResponseWriter)
		want string
	}{
		{"it may get nodes", answerJSON(http.StatusOK, nodeJSON("node-1", `"labels":{"cleave-cri.github.io/pause":"yes"}`)), "label cleave-cri.github.io/pause of node node-1"},
		{"it may not", status(http.StatusForbidden, "Forbidden"), "error"},
		{"the server is ill", status(http.StatusInternalServerError, "InternalError"), "error"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Query().Get("watch") != "" {
					status(http.StatusForbidden, "Forbidden")(w)
					return
				}
				tc.get(w)
			}))
			t.Cleanup(s.Close)
			if got := marks(t, s, 1); len(got) != 1 || got[0] != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
