package kube

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/client-go/rest"
)

// TestEvictedByTheKubelet: only pods of this node that went for a full disk or a limit of storage,
// with the time at which the kubelet said so.
func TestEvictedByTheKubelet(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/v1/pods" || r.URL.Query().Get("fieldSelector") != "spec.nodeName=node-1" {
			t.Errorf("asked %s", r.URL)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"kind":"PodList","items":[
{"metadata":{"name":"web-2","namespace":"shop","uid":"u1","creationTimestamp":"2026-01-02T00:00:00Z"},"status":{"phase":"Failed","reason":"Evicted","startTime":"2026-01-02T01:00:00Z",
 "message":"The node was low on resource: ephemeral-storage. Threshold quantity: 8, available: 7.","conditions":[{"type":"DisruptionTarget", "status": "True","reason":"TerminationByKubelet","lastTransitionTime":"2026-01-02T09:14:00Z"}]}},
{"metadata":{"name":"early","namespace":"shop","uid":"u2","creationTimestamp":"2026-01-02T00:00:00Z"},"status":{"phase":"Failed","reason":"Evicted","message":"The node was low on resource: inodes. "}},
{"metadata":{"name":"limit","namespace":"shop","uid":"u5"},"status":{"phase":"Failed","reason":"Evicted","message":"Usage of EmptyDir volume \"tmp\" exceeds the limit \"1Mi\". ",
 "conditions":[{"type":"Ready","status":"False","lastTransitionTime":"2026-01-02T10:00:00Z"},{"type":"PodScheduled","status":"True","lastTransitionTime":"2026-01-02T01:00:00Z"}]}},
{"metadata":{"name":"polite","namespace":"shop","uid":"u6"},"status":{"phase":"Succeeded",
 "conditions":[{"type":"DisruptionTarget","status":"True","reason":"TerminationByKubelet","message":"The node was low on resource: inodes. ","lastTransitionTime":"2026-01-02T11:00:00Z"}]}},
{"metadata":{"name":"memory","namespace":"shop","uid":"u3"},"status":{"phase":"Failed","reason":"Evicted","message":"The node was low on resource: memory. "}},
{"metadata":{"name":"runs","namespace":"shop","uid":"u4"},"status":{"phase":"Running"}}]}`)
	}))
	t.Cleanup(s.Close)
	c, err := NewClientFor(&rest.Config{Host: s.URL}, "node-1", false)
	if err != nil {
		t.Fatal(err)
	}
	got, err := c.Evicted(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := []Evicted{
		{Namespace: "shop", Name: "web-2", UID: "u1", At: time.Date(2026, 1, 2, 9, 14, 0, 0, time.UTC), Message: "The node was low on resource: ephemeral-storage. Threshold quantity: 8, available: 7."},
		{Namespace: "shop", Name: "early", UID: "u2", At: time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC), Message: "The node was low on resource: inodes. "},
		{Namespace: "shop", Name: "limit", UID: "u5", At: time.Date(2026, 1, 2, 10, 0, 0, 0, time.UTC), Message: `Usage of EmptyDir volume "tmp" exceeds the limit "1Mi". `},
		{Namespace: "shop", Name: "polite", UID: "u6", At: time.Date(2026, 1, 2, 11, 0, 0, 0, time.UTC), Message: "The node was low on resource: inodes. "},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
