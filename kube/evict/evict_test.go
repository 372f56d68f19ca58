package evict

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
)

// fakeAPI is a server with one pod. It returns its answers to evictions and deletions in turn, and
// repeats the last one; nil terminates the pod.
type fakeAPI struct {
	pod       *kube.Pod
	get, mark error
	evictions []error
	deletions []error
	// reserve is the answer to a reservation. With lastAllowance the budget refuses all after that.
	reserve       error
	lastAllowance bool
	// slow is how long each eviction takes, lingers how long an evicted pod still exists.
	slow, lingers time.Duration

	// held keeps the object of a terminated pod, as a finalizer does: only its phase changes.
	held bool

	// node says that the client has the node's own identity, which may not get pods that are gone.
	node bool

	calls []string
	gone  time.Time
}

func (f *fakeAPI) ServiceAccount() bool { return !f.node }

var pods = schema.GroupResource{Resource: "pods"}

func (f *fakeAPI) Pod(_ context.Context, namespace, name string) (*kube.Pod, error) {
	if f.get != nil {
		return nil, f.get
	}
	went := f.pod != nil && !f.gone.IsZero() && !time.Now().Before(f.gone)
	if went && f.held {
		p := *f.pod
		p.Terminating, p.Phase = true, "Failed"
		return &p, nil
	}
	if f.pod == nil || went || f.pod.Namespace != namespace || f.pod.Name != name {
		if f.node {
			return nil, errNoRight
		}
		return nil, apierrors.NewNotFound(pods, name)
	}
	p := *f.pod
	p.Terminating = p.Terminating || !f.gone.IsZero()
	return &p, nil
}

func (f *fakeAPI) EvictPod(ctx context.Context, _, _, uid string, grace int64) error {
	return f.call(ctx, "evict", uid, grace, &f.evictions)
}

func (f *fakeAPI) DeletePod(ctx context.Context, _, _, uid string, grace int64) error {
	return f.call(ctx, "delete", uid, grace, &f.deletions)
}

func (f *fakeAPI) MayEvictPod(context.Context, string, string, string, int64) error {
	f.calls = append(f.calls, "may")
	if len(f.evictions) == 0 {
		return nil
	}
	return f.evictions[0]
}

func (f *fakeAPI) ReserveDisruption(context.Context, string, string) error {
	f.calls = append(f.calls, "reserve")
	if f.lastAllowance {
		f.evictions = []error{errRefused}
	}
	return f.reserve
}

func (f *fakeAPI) MayDeletePod(context.Context, string, string, string, int64) error {
	f.calls = append(f.calls, "may")
	if len(f.deletions) == 0 || !kube.Denied(f.deletions[0]) {
		return nil
	}
	return f.deletions[0]
}

func (f *fakeAPI) MarkPod(context.Context, string, string, string, string, bool) error {
	f.calls = append(f.calls, "mark")
	f.pod.Marked = f.mark == nil || errors.Is(f.mark, errLost)
	return f.mark
}

var errLost = errors.New("the answer is lost")

func (f *fakeAPI) call(ctx context.Context, verb, uid string, grace int64, answers *[]error) error {
	f.calls = append(f.calls, verb)
	if grace < 1 {
		return errors.New("a pod without grace is forgotten while it still runs")
	}
	if f.slow > 0 {
		select {
		case <-time.After(f.slow):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if uid != f.pod.APIUID {
		return apierrors.NewConflict(pods, f.pod.Name, errors.New("the UID in the precondition does not match"))
	}
	var err error
	if len(*answers) > 0 {
		err = (*answers)[0]
		if len(*answers) > 1 {
			*answers = (*answers)[1:]
		}
	}
	if err == nil || errors.Is(err, errLost) {
		f.gone = time.Now().Add(f.lingers)
	}
	return err
}

func budget(code int32, reason metav1.StatusReason) error {
	return &apierrors.StatusError{ErrStatus: metav1.Status{
		Status: metav1.StatusFailure, Code: code, Reason: reason, Message: "Cannot evict pod as it would violate the pod's disruption budget.",
		Details: &metav1.StatusDetails{Causes: []metav1.StatusCause{{Type: policyv1.DisruptionBudgetCause}}},
	}}
}

var (
	errRefused      = budget(http.StatusTooManyRequests, metav1.StatusReasonTooManyRequests)
	errDisorder     = budget(http.StatusForbidden, metav1.StatusReasonForbidden)
	errBusy         = apierrors.NewTooManyRequests("too many requests", 1)
	errSeveral      = &apierrors.StatusError{ErrStatus: metav1.Status{Status: metav1.StatusFailure, Code: 500, Message: "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support."}}
	errDown         = errors.New("dial tcp: connection refused")
	errNoRight      = apierrors.NewForbidden(pods, "p", errors.New("may not"))
	errNotHere      = apierrors.NewForbidden(pods, "p", errors.New(`User "system:node:n1" cannot get resource "pods" in API group "" in the namespace "n": no relationship found between node 'n1' and this object`)) //nolint:staticcheck // in the API server's words
	errUnauthorized = apierrors.NewUnauthorized("who are you?")
)

func pod(change ...func(*kube.Pod)) kube.Pod {
	p := kube.Pod{UID: "u", APIUID: "u", Namespace: "n", Name: "p"}
	for _, c := range change {
		c(&p)
	}
	return p
}

func grace(seconds int64) func(*kube.Pod) { return func(p *kube.Pod) { p.GraceSeconds = &seconds } }

// TestEvict: which pods are evicted in which way after how many calls and seconds, and which stay.
func TestEvict(t *testing.T) {
	t.Parallel()
	critical := engine.SystemCritical
	cases := []struct {
		name  string
		order Order
		// now changes the API server's pod.
		now   func(*kube.Pod)
		api   fakeAPI
		o     Options
		want  error
		way   Way
		calls string
		// after is the time until the pod was evicted, or until that was given up.
		after time.Duration
	}{
		{name: "soft", order: Order{Pod: pod()}, way: ByEviction, calls: "evict"},
		{name: "hard", order: Order{Pod: pod(), Hard: true}, way: ByEviction, calls: "evict"},
		{name: "soft, a budget refuses", order: Order{Pod: pod()}, api: fakeAPI{evictions: []error{errRefused}}, want: ErrBudget, calls: "evict"},
		{name: "soft, a budget in disorder refuses", order: Order{Pod: pod()}, api: fakeAPI{evictions: []error{errDisorder}}, want: ErrBudget, calls: "evict"},
		{name: "soft, several budgets", order: Order{Pod: pod()}, api: fakeAPI{evictions: []error{errSeveral}}, want: ErrBudget, calls: "evict"},
		{name: "hard, a budget gives way", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errRefused, errRefused, nil}}, way: ByEviction, calls: "evict evict evict", after: 200 * time.Millisecond},
		{name: "hard, a budget refuses three times", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errRefused}}, way: ByDeletion, calls: "evict evict evict may mark delete", after: 200 * time.Millisecond},
		{name: "hard, a budget in disorder", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errDisorder}}, way: ByDeletion, calls: "evict evict evict may mark delete", after: 200 * time.Millisecond},
		{name: "hard, a budget refuses slowly", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errRefused}, slow: 5 * time.Second}, way: ByDeletion, calls: "evict evict may mark delete", after: 15100 * time.Millisecond},
		{name: "hard, several budgets", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errSeveral}}, way: ByDeletion, calls: "evict may mark delete"},
		{name: "hard, no direct deletion", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errRefused}}, o: Options{NoDirectDeletion: true}, want: ErrBudget, calls: "evict evict evict", after: 200 * time.Millisecond},
		{name: "soft, without the right", order: Order{Pod: pod()}, api: fakeAPI{evictions: []error{errNoRight}}, want: ErrDenied, calls: "evict"},
		{name: "hard, without the right to evict", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errNoRight}}, way: ByDeletion, calls: "evict may mark delete"},
		{name: "hard, with no right at all", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errNoRight}, deletions: []error{errNoRight}}, want: ErrDenied, calls: "evict may"},
		{name: "hard, an expired token is no leave to delete", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errUnauthorized}}, want: ErrDenied, calls: "evict"},
		{name: "without the right to look", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{get: errNoRight}, want: ErrDenied},
		{name: "the server is busy, which is no refusal", order: Order{Pod: pod()}, api: fakeAPI{evictions: []error{errBusy, nil}}, way: ByEviction, calls: "evict evict", after: 500 * time.Millisecond},
		{name: "the server is down for good", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{get: errDown}, want: ErrUnreachable, after: 11500 * time.Millisecond},
		{name: "busy for good is no leave to delete", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errBusy}}, want: ErrUnreachable, calls: "evict evict evict evict evict evict", after: 11500 * time.Millisecond},
		{name: "the answer is lost, the pod goes", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errLost}}, way: ByEviction, calls: "evict", after: 500 * time.Millisecond},
		{name: "the answer is lost, the pod takes its time", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{evictions: []error{errLost}, lingers: 3 * time.Second}, way: ByEviction, calls: "evict", after: 500 * time.Millisecond},
		{name: "as the node itself", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{node: true, lingers: 3 * time.Second}, way: ByEviction, calls: "evict"},
		{name: "as the node itself, the answer is lost", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{node: true, evictions: []error{errLost}}, way: ByEviction, calls: "evict", after: 500 * time.Millisecond},
		{name: "as the node itself, not to be seen", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{node: true, get: errNoRight}, want: ErrDenied},
		{name: "as the node itself, it was gone before", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{node: true, get: errNotHere}, want: ErrNotThis},
		{name: "as the node itself, it goes just before", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{node: true, evictions: []error{errNotHere}}, want: ErrNotThis, calls: "evict"},
		{name: "it has already failed", order: Order{Pod: pod(), Hard: true}, now: func(p *kube.Pod) { p.Phase = "Failed" }, want: ErrNotThis},
		{name: "it has done its work", order: Order{Pod: pod()}, now: func(p *kube.Pod) { p.Phase = "Succeeded" }, want: ErrNotThis},
		{name: "a finalizer holds its object", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{held: true, lingers: 3 * time.Second}, way: ByEviction, calls: "evict"},
		{name: "on its way already", order: Order{Pod: pod()}, now: func(p *kube.Pod) { p.Terminating = true }, want: ErrStays, way: Already},
		{name: "a successor of the same name", order: Order{Pod: pod()}, now: func(p *kube.Pod) { p.UID, p.APIUID = "v", "v" }, want: ErrNotThis},
		{name: "critical by now", order: Order{Pod: pod()}, now: func(p *kube.Pod) { p.Priority = &critical }, want: ErrProtected},
		{name: "critical", order: Order{Pod: pod(func(p *kube.Pod) { p.Priority = &critical }), Hard: true}, want: ErrProtected},
		{name: "static", order: Order{Pod: pod(func(p *kube.Pod) { p.Static = true }), Hard: true}, want: ErrProtected},
		{name: "mirror", order: Order{Pod: pod(func(p *kube.Pod) { p.Mirror = true }), Hard: true}, want: ErrProtected},
		{name: "of two UIDs", order: Order{Pod: pod(func(p *kube.Pod) { p.APIUID = "v" }), Hard: true}, want: ErrProtected},
		{name: "without a UID", order: Order{Pod: pod(func(p *kube.Pod) { p.UID, p.APIUID = "", "" }), Hard: true}, want: ErrUnknown},
		{name: "does not go", order: Order{Pod: pod(), Hard: true}, api: fakeAPI{lingers: time.Hour}, want: ErrStays, way: ByEviction, calls: "evict"},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				api := tc.api
				p := pod()
				if tc.now != nil {
					tc.now(&p)
				}
				api.pod = &p
				began := time.Now()
				out, err := New(&api, tc.o).Evict(t.Context(), tc.order)
				if !errors.Is(err, tc.want) || out.Way != tc.way || strings.Join(api.calls, " ") != tc.calls {
					t.Fatalf("%q by %q (%v); want %q by %q (%v)", api.calls, out.Way, err, tc.calls, tc.way, tc.want)
				}
				ended := time.Now()
				if out.AcceptedAt != nil {
					ended = *out.AcceptedAt
				}
				if got := ended.Sub(began); got != tc.after && out.Way != Already {
					t.Errorf("after %s, want %s", got, tc.after)
				}
				if (out.Way == ByDeletion) != (out.Why != "") {
					t.Errorf("the reason of %q is %q", out.Way, out.Why)
				}
				if tc.want == nil && (out.EndedAt != nil) != api.held || tc.want == nil && out.GoneAt == nil && !api.held {
					t.Error("when it was gone is not said")
				}
				// A dry run and the deletion that follows it are one.
				if n := strings.Count(tc.calls, "evict") + strings.Count(tc.calls, "may"); out.Calls != n {
					t.Errorf("%d calls counted, %d made", out.Calls, n)
				}
			})
		})
	}
}

// TestGrace has the kubelet's rules (SYN-29, SYN-30).
func TestGrace(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		o    Order
		want int64
	}{
		{"hard", Order{Pod: pod(grace(300)), Hard: true, MaxGraceSeconds: 60}, 1},
		{"the pod's is shorter", Order{Pod: pod(grace(30)), MaxGraceSeconds: 60}, 30},
		{"the node's is shorter", Order{Pod: pod(grace(300)), MaxGraceSeconds: 60}, 60},
		{"the pod has none", Order{Pod: pod(), MaxGraceSeconds: 60}, 60},
		{"the kubelet's default of 0", Order{Pod: pod(grace(30))}, 1},
		{"less than 0 does not defer to the pod", Order{Pod: pod(grace(30)), MaxGraceSeconds: -1}, 1},
		{"a pod without any time", Order{Pod: pod(grace(0)), MaxGraceSeconds: 60}, 1},
	} {
		if got := tc.o.GraceSeconds(); got != tc.want {
			t.Errorf("%s: %d s, want %d s", tc.name, got, tc.want)
		}
	}
}

// released frees bytes after a while.
type released struct{ after time.Duration }

func (r released) Await(ctx context.Context, uid string) (Released, error) {
	select {
	case <-time.After(r.after):
		return Released{Bytes: uint64(len(uid)), Measured: true}, nil
	case <-ctx.Done():
		return Released{}, ctx.Err()
	}
}

// TestBytesAreAwaited: an eviction ends when its bytes are back, or reports that they are not.
func TestBytesAreAwaited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := pod()
		began := time.Now()
		out, err := New(&fakeAPI{pod: &p, lingers: 2 * time.Second}, Options{Bytes: released{7 * time.Second}}).Evict(t.Context(), Order{Pod: p, Hard: true})
		if err != nil || out.Released == nil || out.Released.Bytes != 1 || time.Since(began) < 9*time.Second {
			t.Errorf("after %s: %+v, %v", time.Since(began), out, err)
		}
		out, err = New(&fakeAPI{pod: &p}, Options{Bytes: released{time.Hour}}).Evict(t.Context(), Order{Pod: p, Hard: true})
		if !errors.Is(err, context.DeadlineExceeded) || out.Released != nil || out.GoneAt == nil {
			t.Errorf("bytes that stay: %+v, %v", out, err)
		}
	})
}

// TestAwait: for a pod that was evicted before, it only checks the state, and evicts none.
func TestAwait(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		now  func(*kube.Pod)
		api  fakeAPI
		want error
	}{
		{name: "it is on its way", now: func(p *kube.Pod) { p.Terminating = true }, want: ErrStays},
		{name: "it has ended", now: func(p *kube.Pod) { p.Terminating, p.Phase = true, "Failed" }},
		{name: "it is gone", now: func(p *kube.Pod) { p.Name = "q" }},
		{name: "another one has its name", now: func(p *kube.Pod) { p.UID, p.APIUID = "v", "v" }},
		{name: "it is gone, says the node's own identity", api: fakeAPI{node: true, get: errNotHere}},
		{name: "it is not terminating", want: ErrNotTold},
		{name: "the server is down", api: fakeAPI{get: errDown}, want: ErrUnreachable},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p, api := pod(), tc.api
				if tc.now != nil {
					tc.now(&p)
				}
				api.pod = &p
				if _, err := New(&api, Options{}).Await(t.Context(), Order{Pod: pod()}); !errors.Is(err, tc.want) || len(api.calls) > 0 {
					t.Errorf("%v, calls %q; want %v", err, api.calls, tc.want)
				}
			})
		})
	}
}
