package rights

import (
	"context"
	"errors"
	"strings"
	"testing"

	authorizationv1 "k8s.io/api/authorization/v1"

	"github.com/cleave-cri/cleave/doctor"
)

// fakeAsker allows all rights but some.
type fakeAsker struct {
	denies  []string
	account bool
	err     error
	asked   []authorizationv1.ResourceAttributes
}

func (f *fakeAsker) Node() string         { return "node-1" }
func (f *fakeAsker) ServiceAccount() bool { return f.account }

func (f *fakeAsker) May(_ context.Context, a authorizationv1.ResourceAttributes) (bool, error) {
	f.asked = append(f.asked, a)
	name := Right{Verb: a.Verb, Group: a.Group, Resource: a.Resource, Subresource: a.Subresource}.String()
	for _, d := range f.denies {
		if d == name {
			return false, f.err
		}
	}
	return true, f.err
}

func TestCheck(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		asker fakeAsker
		level doctor.Level
		want  string
	}{
		{"all", fakeAsker{account: true}, doctor.Pass, "has all needed permissions"},
		{"no right for what is off", fakeAsker{account: true, denies: []string{"patch nodes", "patch nodes/status"}}, doctor.Pass, "has all needed permissions"},
		{"a node of 1.34", fakeAsker{denies: []string{"create events.events.k8s.io", "patch events.events.k8s.io"}}, doctor.Pass, "has all needed permissions"},
		{"a node without events", fakeAsker{denies: []string{"create events"}}, doctor.Warn, "(not allowed to create events)"},
		{"no evictions", fakeAsker{account: true, denies: []string{"create pods/eviction"}}, doctor.Warn, "there are no soft evictions, and hard evictions ignore disruption budgets (not allowed to create pods/eviction)"},
		{"no events", fakeAsker{account: true, denies: []string{"create events.events.k8s.io", "patch events.events.k8s.io"}}, doctor.Warn, "(not allowed to create events.events.k8s.io, patch events.events.k8s.io)"},
		{"a node's identity", fakeAsker{denies: []string{"patch nodes", "delete pods"}}, doctor.Pass, "never set its own taints"},
		{"a node's identity without pods", fakeAsker{denies: []string{"list pods"}}, doctor.Warn, "pods are only known from the kubelet and static files"},
		{"no node", fakeAsker{account: true, denies: []string{"get nodes"}}, doctor.Warn, "neither pauses cleave nor resumes it (not allowed to get nodes)"},
		{"no answer", fakeAsker{account: true, err: errors.New("dial: refused")}, doctor.Warn, "the permissions are unknown"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			got := Check(&tc.asker, []Feature{Pods, Soft, Hard, Status, Events, Pause}).Run(t.Context())
			if got.Level != tc.level || !strings.Contains(got.Reason, tc.want) || (got.Remedy == "") != (tc.level == doctor.Pass) {
				t.Errorf("got %+v, want %s with %q", got, tc.level, tc.want)
			}
			for _, a := range tc.asker.asked {
				if a.Resource == "pods" && (a.Verb == "list" || a.Verb == "watch") && a.FieldSelector == nil {
					t.Errorf("asked whether it may %s all pods", a.Verb)
				}
				if a.Resource == "nodes" && a.Name != "node-1" {
					t.Errorf("asked about node %q", a.Name)
				}
			}
		})
	}
}

// TestEveryRightHasAFeature: a right without a feature that needs it is superfluous.
func TestEveryRightHasAFeature(t *testing.T) {
	t.Parallel()
	seen := map[Feature]bool{}
	for _, r := range All() {
		if len(r.Features) == 0 {
			t.Errorf("%s is for nothing", r)
		}
		for _, f := range r.Features {
			seen[f] = true
		}
	}
	for f := range losses {
		if !seen[f] {
			t.Errorf("%s needs no right", f)
		}
	}
}
