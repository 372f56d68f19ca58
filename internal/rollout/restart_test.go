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

// fakeCluster is an API server with one budget for all pods except web, and a node that notes its restarts.
type fakeCluster struct {
	allowed int
	etcd    error
	// webStops is how long the pod web runs after its eviction.
	webStops time.Duration

	began, evicted time.Time
	charged        []time.Time
	restarted      []string
}

func (c *fakeCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	if r.Method != http.MethodPost {
		fmt.Fprintf(w, `{"metadata":{"namespace":"n","name":%[1]q,"uid":%[1]q},"spec":{"restartPolicy":"Always"}}`, path.Base(r.URL.Path))
		return w.Result(), nil
	}
	var e policyv1.Eviction
	if err := json.NewDecoder(r.Body).Decode(&e); err != nil {
		return nil, err
	}
	c.charged = slices.DeleteFunc(c.charged, func(at time.Time) bool { return time.Since(at) >= 2*time.Minute })
	switch {
	case e.Name == "web":
		c.evicted = time.Now()
	case len(c.charged) >= c.allowed:
		w.WriteHeader(http.StatusTooManyRequests)
	case len(e.DeleteOptions.DryRun) == 0:
		c.charged = append(c.charged, time.Now())
		w.WriteHeader(http.StatusConflict)
		fmt.Fprint(w, `{"apiVersion":"v1","kind":"Status","status":"Failure","reason":"Conflict","code":409}`)
	}
	return w.Result(), nil
}

func (c *fakeCluster) Pods(context.Context) ([]nodeinstall.Pod, []string, error) {
	return []nodeinstall.Pod{{UID: "web", Running: time.Since(c.evicted) < c.webStops}}, nil, nil
}

func (c *fakeCluster) client(t *testing.T) *kube.Client {
	t.Helper()
	api, err := kube.NewClientFor(&rest.Config{Host: "http://cluster.invalid", Transport: c}, "node", false)
	if err != nil {
		t.Fatal(err)
	}
	return api
}

func (c *fakeCluster) CheckEtcd(context.Context, []nodeinstall.Pod) error { return c.etcd }

func (c *fakeCluster) Restart(_ context.Context, pods []nodeinstall.Pod) error {
	for _, p := range pods {
		c.restarted = append(c.restarted, fmt.Sprintf("%s@%.0f", p.Name, time.Since(c.began).Minutes()))
	}
	return nil
}

// stayingPods are etcd and two pods of one budget.
func stayingPods() []nodeinstall.Pod {
	return []nodeinstall.Pod{{Namespace: "n", Name: "etcd", UID: "etcd", Static: true}, {Namespace: "n", Name: "a", UID: "a"}, {Namespace: "n", Name: "b", UID: "b"}}
}

// TestVacate: a node that can't restart its pods together evicts none of the others.
func TestVacate(t *testing.T) {
	t.Parallel()
	down := errors.New("one is down")
	for _, tc := range []struct {
		name    string
		cluster fakeCluster
		options drainOptions
		want    error
	}{
		{name: "the budget allows both", cluster: fakeCluster{allowed: 2}},
		{name: "it allows one", cluster: fakeCluster{allowed: 1}, want: nodeinstall.ErrBudget},
		{name: "it allows none", want: nodeinstall.ErrBudget},
		{name: "the reservations are about to expire", cluster: fakeCluster{allowed: 2, webStops: 110 * time.Second}},
		{name: "they have expired", cluster: fakeCluster{allowed: 2, webStops: 5 * time.Minute}},
		{name: "etcd lacks a member", cluster: fakeCluster{allowed: 2, etcd: down}, want: down},
		{name: "the same in a rollback", cluster: fakeCluster{allowed: 2, etcd: down}, options: drainOptions{rollback: true}},
		{name: "an earlier attempt has evicted pods", cluster: fakeCluster{allowed: 2}, options: drainOptions{evictedBefore: true}, want: errEvictedBefore},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, h := &tc.cluster, newHost(io.Discard)
				plan := replacement{restarted: stayingPods(), evicted: []*kube.Pod{{Namespace: "n", Name: "web", UID: "web"}}}
				err := h.vacate(t.Context(), c, c.client(t), plan, tc.options)
				goesOn, evicted := tc.want == nil, !c.evicted.IsZero()
				if !errors.Is(err, tc.want) || h.cordoned != goesOn || evicted != goesOn || h.hasEvicted() != goesOn || h.restarts.May(plan.restarted[1]) != goesOn {
					t.Fatalf("cordoned %t, evicted %t, may restart %v: %v", h.cordoned, evicted, h.approved, err)
				}
				if goesOn && (len(c.charged) != 2 || time.Since(c.charged[0]) > reservationFresh) {
					t.Errorf("at %v the reservations are from %v", time.Now(), c.charged)
				}
			})
		})
	}
}

func TestABlockedNodeGoesOnOnceItIsDrained(t *testing.T) {
	t.Parallel()
	c, h, plan := &fakeCluster{allowed: 2}, newHost(io.Discard), replacement{restarted: stayingPods()}
	if err := h.vacate(t.Context(), c, c.client(t), plan, drainOptions{evictedBefore: true}); err != nil || !h.restarts.May(plan.restarted[1]) {
		t.Errorf("may restart %v: %v", h.approved, err)
	}
}

func TestRestartsInTurn(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		cluster fakeCluster
		// inTurn has the restarted pods, each with its minute, and left the others.
		inTurn, left string
	}{
		{name: "the budget allows both", cluster: fakeCluster{allowed: 2}, inTurn: "a@0 b@0 etcd@0"},
		{name: "it allows one", cluster: fakeCluster{allowed: 1}, inTurn: "a@0 b@2 etcd@2"},
		{name: "it allows none", inTurn: "etcd@5", left: "n/a (its disruption budget refuses), n/b"},
		{name: "etcd lacks a member", cluster: fakeCluster{allowed: 2, etcd: errors.New("one is down")}, inTurn: "a@0 b@0", left: "n/etcd (one is down)"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, api := &tc.cluster, tc.cluster.client(t)
				c.began = time.Now()
				err := newHost(io.Discard).restartInTurn(t.Context(), c, api, planReplacement(t.Context(), api, stayingPods(), true).restarted)
				if got := strings.Join(c.restarted, " "); got != tc.inTurn || (err == nil) != (tc.left == "") || !strings.Contains(fmt.Sprint(err), tc.left) {
					t.Errorf("restarted %q and left %v, want %q and %q", got, err, tc.inTurn, tc.left)
				}
			})
		})
	}
}
