package install

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/kube"
)

// budget is an API server with one disruption budget for all pods.
type budget struct {
	allowed, charged int
	down             bool
}

func (b *budget) RoundTrip(r *http.Request) (*http.Response, error) {
	var e policyv1.Eviction
	if err := json.NewDecoder(r.Body).Decode(&e); err != nil || b.down {
		return nil, errors.Join(err, errors.New("no route to host"))
	}
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	switch {
	case b.charged >= b.allowed:
		w.WriteHeader(http.StatusTooManyRequests)
	case len(e.DeleteOptions.DryRun) == 0:
		b.charged++
		w.WriteHeader(http.StatusConflict)
		fmt.Fprint(w, `{"apiVersion":"v1","kind":"Status","status":"Failure","reason":"Conflict","code":409}`)
	}
	return w.Result(), nil
}

func TestCheckBudgets(t *testing.T) {
	t.Parallel()
	pods := []Pod{
		{Namespace: "n", Name: "etcd", Static: true, Started: true}, {Namespace: "n", Name: "broken"},
		{Namespace: "n", Name: "a", Started: true}, {Namespace: "n", Name: "b", Started: true},
	}
	for name, tc := range map[string]struct {
		budget        budget
		charge        bool
		refused, note string
		charged       int
	}{
		"a dry run charges nothing": {budget: budget{allowed: 2}},
		"it allows both":            {budget: budget{allowed: 2}, charge: true, charged: 2},
		"it allows one":             {budget: budget{allowed: 1}, charge: true, refused: "restart pod n/b:", charged: 1},
		"it allows none":            {charge: true, refused: "restart pod n/a, pod n/b:"},
		"the API server is down":    {budget: budget{down: true}, charge: true, note: "no route to host"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			api, err := kube.NewClientFor(&rest.Config{Host: "http://cluster.invalid", Transport: &tc.budget}, "node", false)
			if err != nil {
				t.Fatal(err)
			}
			note, err := checkBudgets(t.Context(), api, pods, tc.charge)
			if errors.Is(err, ErrBudget) != (tc.refused != "") || !strings.Contains(fmt.Sprint(err), tc.refused) {
				t.Errorf("got %v, want %q", err, tc.refused)
			}
			if (note == "") != (tc.note == "") || !strings.Contains(note, tc.note) || tc.budget.charged != tc.charged {
				t.Errorf("it notes %q and has charged %d, want %q and %d", note, tc.budget.charged, tc.note, tc.charged)
			}
		})
	}
}
