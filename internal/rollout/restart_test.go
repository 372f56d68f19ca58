package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/client-go/rest"

	nodeinstall "github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/kube"
)

// fakeCluster is an API server with one budget for all pods, and a node that notes its restarts.
type fakeCluster struct {
	allowed int
	etcd    error

	began     time.Time
	charged   []time.Time
	restarted []string
}

func (c *fakeCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	if r.Method == http.MethodGet {
		fmt.Fprintf(w, `{"metadata":{"namespace":"n","name":%[1]q,"uid":%[1]q},"spec":{"restartPolicy":"Always"}}`, path.Base(r.URL.Path))
		return w.Result(), nil
	}
	var e policyv1.Eviction
	if err := json.NewDecoder(r.Body).Decode(&e); err != nil {
		return nil, err
	}
	c.charged = slices.DeleteFunc(c.charged, func(at time.Time) bool { return time.Since(at) >= 2*time.Minute })
	switch {
	case len(c.charged) >= c.allowed:
		w.WriteHeader(http.StatusTooManyRequests)
	case len(e.DeleteOptions.DryRun) == 0:
		c.charged = append(c.charged, time.Now())
		w.WriteHeader(http.StatusConflict)
		fmt.Fprint(w, `{"apiVersion":"v1","kind":"Status","status":"Failure","reason":"Conflict","code":409}`)
	}
	return w.Result(), nil
}

func (c *fakeCluster) CheckEtcd(context.Context, []nodeinstall.Pod) error { return c.etcd }

func (c *fakeCluster) Restart(_ context.Context, pods []nodeinstall.Pod) error {
	for _, p := range pods {
		c.restarted = append(c.restarted, fmt.Sprintf("%s@%.0f", p.Name, time.Since(c.began).Minutes()))
	}
	return nil
}

// TestRestartsInPlace has a node with etcd and two pods of one budget.
func TestRestartsInPlace(t *testing.T) {
	t.Parallel()
	pods := []nodeinstall.Pod{{Namespace: "n", Name: "etcd", UID: "etcd", Static: true}, {Namespace: "n", Name: "a", UID: "a"}, {Namespace: "n", Name: "b", UID: "b"}}
	for _, tc := range []struct {
		name     string
		cluster  fakeCluster
		together bool
		// inTurn has the restarted pods, each with its minute, and left the others.
		inTurn, left string
	}{
		{name: "the budget allows both", cluster: fakeCluster{allowed: 2}, together: true, inTurn: "a@0 b@0 etcd@0"},
		{name: "it allows one", cluster: fakeCluster{allowed: 1}, inTurn: "a@0 b@2 etcd@2"},
		{name: "it allows none", inTurn: "etcd@5", left: "n/a (its disruption budget refuses), n/b"},
		{name: "etcd lacks a member", cluster: fakeCluster{allowed: 2, etcd: errors.New("one is down")}, inTurn: "a@0 b@0", left: "n/etcd (one is down)"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, h := &tc.cluster, newHost(io.Discard)
				api, err := kube.NewClientFor(&rest.Config{Host: "http://cluster.invalid", Transport: c}, "node", false)
				if err != nil {
					t.Fatal(err)
				}
				if err := h.approveTogether(t.Context(), c, api, pods); (err == nil) != tc.together || h.restarts.May(pods[1]) != tc.together {
					t.Errorf("an uninstall may restart %v: %v", h.approved, err)
				}
				c.began, c.charged = time.Now(), nil
				err = newHost(io.Discard).restartInTurn(t.Context(), c, api, planReplacement(t.Context(), api, pods, true).restarted)
				if got := strings.Join(c.restarted, " "); got != tc.inTurn || (err == nil) != (tc.left == "") || !strings.Contains(fmt.Sprint(err), tc.left) {
					t.Errorf("restarted %q and left %v, want %q and %q", got, err, tc.inTurn, tc.left)
				}
			})
		})
	}
}
