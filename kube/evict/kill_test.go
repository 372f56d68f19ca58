package evict

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
)

// fakeRuntime has the containers of a fakeAPI's pod, and notes its calls among that server's.
type fakeRuntime struct {
	api *fakeAPI
	// survives keeps the pod from failing, as while its main container has not started.
	survives bool
	// exited says that no container runs.
	exited bool
	// succeeded are the containers that have exited with 0.
	succeeded []string
	// listErr is the answer to Runs, err to Stop.
	listErr, err error
	// killed, unless nil, is called when its containers are killed.
	killed func()
}

func (r fakeRuntime) Runs(context.Context, string) (bool, error) { return !r.exited, r.listErr }

func (r fakeRuntime) Stop(_ context.Context, _ string, grace int64) error {
	if grace > 0 {
		r.api.calls = append(r.api.calls, "stop")
		return r.err
	}
	if n := len(r.api.calls); n == 0 || r.api.calls[n-1] != "kill" {
		r.api.calls = append(r.api.calls, "kill")
	}
	if r.killed != nil {
		r.killed()
	}
	if r.err == nil && !r.survives && r.api.pod.Marked {
		r.api.pod.Phase = "Failed"
	}
	return r.err
}

func (r fakeRuntime) Succeeded(_ context.Context, _, container string) bool {
	return slices.Contains(r.succeeded, container)
}

func (r fakeRuntime) Remove(context.Context, string) error {
	r.api.calls = append(r.api.calls, "remove")
	return nil
}

func restarts(policy corev1.RestartPolicy) func(*kube.Pod) {
	return func(p *kube.Pod) { p.RestartPolicy = policy }
}

// TestPodsThatCanComplete: such a pod never gets SIGTERM from an eviction, and stays where it can. No
// container is killed before its budget was charged.
func TestPodsThatCanComplete(t *testing.T) {
	t.Parallel()
	never, onFailure := pod(restarts(corev1.RestartPolicyNever)), pod(restarts(corev1.RestartPolicyOnFailure))
	pending := pod(restarts(corev1.RestartPolicyNever), func(p *kube.Pod) { p.Phase = "Pending" })
	for _, tc := range []struct {
		name    string
		order   Order
		api     fakeAPI
		runtime fakeRuntime
		want    error
		way     Way
		calls   string
	}{
		{name: "Never", order: Order{Pod: never, Hard: true}, way: ByKill, calls: "may reserve mark kill remove"},
		{name: "OnFailure", order: Order{Pod: onFailure, Hard: true}, way: ByEviction, calls: "may may reserve kill evict remove"},
		{name: "Always", order: Order{Pod: pod(restarts(corev1.RestartPolicyAlways)), Hard: true}, way: ByEviction, calls: "evict stop remove remove"},
		{name: "Always, with a finalizer", order: Order{Pod: pod(restarts(corev1.RestartPolicyAlways)), Hard: true}, api: fakeAPI{held: true}, way: ByEviction, calls: "evict stop remove remove"},
		{name: "Always, soft", order: Order{Pod: pod(restarts(corev1.RestartPolicyAlways)), MaxGraceSeconds: 30}, way: ByEviction, calls: "evict remove"},
		{name: "it has just ended", order: Order{Pod: never, Hard: true}, runtime: fakeRuntime{exited: true}, want: ErrNotThis, calls: "may reserve"},
		{name: "its containers are unknown", order: Order{Pod: never, Hard: true}, runtime: fakeRuntime{listErr: errDown}, want: ErrUnknown, calls: "may reserve"},
		{name: "soft, without a grace period", order: Order{Pod: never}, way: ByKill, calls: "may reserve mark kill remove"},
		{name: "soft, with a grace period", order: Order{Pod: never, MaxGraceSeconds: 30}, want: ErrGrace},
		{name: "soft, a budget refuses", order: Order{Pod: never}, api: fakeAPI{evictions: []error{errRefused}}, want: ErrBudget, calls: "may"},
		{name: "hard, a budget refuses", order: Order{Pod: never, Hard: true}, api: fakeAPI{evictions: []error{errRefused}}, way: ByKill, calls: "may may may may mark kill remove"},
		{name: "a budget holds without the right to delete", order: Order{Pod: never, Hard: true}, api: fakeAPI{evictions: []error{errRefused}, deletions: []error{errNoRight}}, want: ErrDenied, calls: "may may may may"},
		{name: "it waits for its next container", order: Order{Pod: pending, Hard: true}, runtime: fakeRuntime{exited: true}, way: ByEviction, calls: "may reserve may kill evict remove"},
		{name: "OnFailure, a budget refuses", order: Order{Pod: onFailure, Hard: true}, api: fakeAPI{evictions: []error{errRefused}}, way: ByDeletion, calls: "may may may may kill mark delete remove"},
		{name: "another node takes the allowance first", order: Order{Pod: never}, api: fakeAPI{reserve: errRefused}, want: ErrBudget, calls: "may reserve"},
		{name: "OnFailure, another node takes it first", order: Order{Pod: onFailure}, api: fakeAPI{reserve: errRefused}, want: ErrBudget, calls: "may may reserve"},
		{name: "the reservation is not allowed", order: Order{Pod: never}, api: fakeAPI{reserve: errUnauthorized}, want: ErrDenied, calls: "may reserve"},
		{name: "it takes the last allowance", order: Order{Pod: never}, api: fakeAPI{lastAllowance: true}, way: ByKill, calls: "may reserve mark kill remove"},
		{name: "OnFailure, it takes the last allowance", order: Order{Pod: onFailure}, api: fakeAPI{lastAllowance: true}, way: ByDeletion, calls: "may may reserve kill evict mark delete remove"},
		{name: "OnFailure, without the right to delete", order: Order{Pod: onFailure}, api: fakeAPI{lastAllowance: true, deletions: []error{errNoRight}}, way: ByEviction, calls: "may may kill evict remove"},
		{name: "a retry is not charged again", order: Order{Pod: never}, api: fakeAPI{lastAllowance: true, mark: errDown}, want: ErrUnreachable, calls: "may reserve mark mark mark mark mark mark"},
		{name: "without the right to mark", order: Order{Pod: never, Hard: true}, api: fakeAPI{mark: errNoRight}, way: ByEviction, calls: "may reserve mark may kill evict remove"},
		{name: "the last allowance, without the right to mark", order: Order{Pod: never}, api: fakeAPI{lastAllowance: true, mark: errNoRight}, way: ByDeletion, calls: "may reserve mark may may kill evict mark delete remove"},
		{name: "the last allowance, with only the right to evict", order: Order{Pod: never}, api: fakeAPI{lastAllowance: true, mark: errNoRight, deletions: []error{errNoRight}}, want: ErrDenied, calls: "may reserve mark may may"},
		{name: "the answer to the mark is lost", order: Order{Pod: never, Hard: true}, api: fakeAPI{mark: errLost}, way: ByKill, calls: "may reserve mark kill remove"},
		{name: "the API server is away", order: Order{Pod: never, Hard: true}, api: fakeAPI{get: errDown}, want: ErrUnreachable},
		{name: "only a sidecar ran", order: Order{Pod: pending, Hard: true}, runtime: fakeRuntime{survives: true}, way: ByDeletion, calls: "may reserve mark kill delete remove"},
		{name: "a container survives", order: Order{Pod: never, Hard: true}, runtime: fakeRuntime{survives: true}, want: ErrStays, way: ByKill, calls: "may reserve mark kill"},
		{name: "the runtime goes away", order: Order{Pod: never, Hard: true}, runtime: fakeRuntime{err: errDown}, want: ErrStays, way: ByKill, calls: "may reserve mark kill"},
		{name: "OnFailure, the runtime is away", order: Order{Pod: onFailure, Hard: true}, runtime: fakeRuntime{err: errDown}, want: errDown, calls: "may may reserve kill"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				api, runtime, now, told := tc.api, tc.runtime, tc.order.Pod, 0
				api.pod, runtime.api = &now, &api
				out, err := New(&api, Options{Runtime: runtime, Evicted: func(string) { told++ }}).Evict(t.Context(), tc.order)
				if calls := strings.Join(api.calls, " "); !errors.Is(err, tc.want) || out.Way != tc.way || calls != tc.calls {
					t.Errorf("by %q after %q, %v; want by %q after %q, %v", out.Way, calls, err, tc.way, tc.calls, tc.want)
				}
				if told > 1 || (told == 1) != (tc.way != "") {
					t.Errorf("the eviction was reported %d times", told)
				}
			})
		})
	}
}

// The kubelet does not report the end of an evicted pod in time. Then the runtime says whether the eviction counts.
func TestAPodWhoseStatusLags(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		phase string
		// after changes the runtime and the API server once the containers are killed.
		after func(*fakeRuntime)
		want  error
	}{
		"no container runs":             {"Running", func(r *fakeRuntime) { r.exited = true }, nil},
		"and the API server is away":    {"Running", func(r *fakeRuntime) { r.exited, r.api.get = true, errDown }, nil},
		"a container runs":              {"Running", func(*fakeRuntime) {}, ErrStays},
		"the containers are unknown":    {"Running", func(r *fakeRuntime) { r.exited, r.listErr = true, errDown }, ErrStays},
		"its next container may follow": {"Pending", func(r *fakeRuntime) { r.exited, r.api.get = true, errDown }, ErrStays},
	} {
		synctest.Test(t, func(t *testing.T) {
			now := pod(restarts(corev1.RestartPolicyNever), func(p *kube.Pod) { p.Phase = tc.phase })
			api := &fakeAPI{pod: &now}
			runtime := &fakeRuntime{api: api, survives: true}
			runtime.killed = func() { tc.after(runtime) }
			out, err := New(api, Options{Runtime: runtime}).Evict(t.Context(), Order{Pod: now, Hard: true})
			if !errors.Is(err, tc.want) || (out.EndedAt != nil) != (tc.want == nil) {
				t.Errorf("%s: ended at %v with %v, want %v", name, out.EndedAt, err, tc.want)
			}
			if slices.Contains(api.calls, "remove") {
				t.Errorf("%s: containers were removed before the kubelet had seen them exit", name)
			}
		})
	}
}

// A process that ended after it had marked a pod leaves the rest to the next one, which kills no
// other pod, and leaves the containers and logs of one that has completed.
func TestAwaitFinishesAMarkedPod(t *testing.T) {
	t.Parallel()
	for state, want := range map[string]string{"marked": "kill remove", "Running": "", "Succeeded": ""} {
		synctest.Test(t, func(t *testing.T) {
			now := pod(restarts(corev1.RestartPolicyNever))
			now.Marked, now.Phase = state == "marked", strings.Replace(state, "marked", "Running", 1)
			api := &fakeAPI{pod: &now}
			_, err := New(api, Options{Runtime: fakeRuntime{api: api}}).Await(t.Context(), Order{Pod: pod(), Hard: true})
			if calls := strings.Join(api.calls, " "); calls != want || !errors.Is(err, map[string]error{"Running": ErrNotTold, "Succeeded": ErrNotThis}[state]) {
				t.Errorf("%s: %q, %v", state, calls, err)
			}
		})
	}
}

// cleave is stopped just when it has killed a pod's containers. Without the deletion the kubelet would
// restart them.
func TestAKilledPodIsDeletedAfterAStop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		order := Order{Pod: pod(restarts(corev1.RestartPolicyOnFailure)), Hard: true}
		now, told := order.Pod, 0
		api := &fakeAPI{pod: &now, slow: time.Second}
		ctx, stop := context.WithCancel(t.Context())
		out, err := New(api, Options{Runtime: fakeRuntime{api: api, killed: stop}, Evicted: func(string) { told++ }}).Evict(ctx, order)
		if out.Way != ByEviction || told != 1 {
			t.Errorf("evicted by %q after %q and reported %d times: %v", out.Way, api.calls, told, err)
		}
	})
}

// A budget that has the last word leaves the pod untouched. One that is overridden is named to the pod's owner.
func TestABudgetIsHeededOrNamed(t *testing.T) {
	t.Parallel()
	several := apierrors.NewInternalError(errors.New("more than one PodDisruptionBudget"))
	for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever} {
		for _, answer := range []error{nil, errRefused, several} {
			for _, heeded := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					now, told := pod(restarts(policy)), ""
					api := &fakeAPI{pod: &now, evictions: []error{answer}}
					o := Options{NoDirectDeletion: heeded, Runtime: fakeRuntime{api: api}, Evicted: func(message string) { told = message }}
					_, err := New(api, o).Evict(t.Context(), Order{Pod: now, Hard: true, Message: "Evicted."})
					stays := heeded && answer != nil
					touched := slices.ContainsFunc(api.calls, func(call string) bool { return call != "may" && call != "evict" })
					if errors.Is(err, ErrBudget) != stays || touched == stays || (told == "") != stays || strings.Contains(told, "overrode its disruption budget") != (answer != nil && !heeded) {
						t.Errorf("%s, answer %v, heeded %t: told %q after %q: %v", policy, answer, heeded, told, api.calls, err)
					}
				})
			}
		}
	}
}

// A Job's pod completes just before it is killed. It keeps its object and its logs, and its owner is told of no eviction.
func TestAPodThatCompletesMeanwhile(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		policy corev1.RestartPolicy
		// succeeded are those of its containers a and b that exit with 0, and phase is what it has after the kill.
		succeeded, phase, calls string
		want                    error
	}{
		"Never":                    {corev1.RestartPolicyNever, "a b", "Running", "may reserve mark kill", ErrNotThis},
		"only its phase shows it":  {corev1.RestartPolicyNever, "", "Succeeded", "may reserve mark kill", ErrNotThis},
		"OnFailure":                {corev1.RestartPolicyOnFailure, "a b", "Running", "may may reserve kill", ErrNotThis},
		"Never, one is killed":     {corev1.RestartPolicyNever, "a", "Failed", "may reserve mark kill remove", nil},
		"OnFailure, one is killed": {corev1.RestartPolicyOnFailure, "a", "Running", "may may reserve kill evict remove", nil},
		"a server exits with 0":    {corev1.RestartPolicyAlways, "a b", "", "evict stop remove remove", nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			now, told := pod(restarts(tc.policy)), false
			now.Containers = []engine.Container{{Name: "a"}, {Name: "b"}}
			api := &fakeAPI{pod: &now}
			runtime := fakeRuntime{api: api, survives: true, succeeded: strings.Fields(tc.succeeded), killed: func() { now.Phase = tc.phase }}
			_, err := New(api, Options{Runtime: runtime, Evicted: func(string) { told = true }}).Evict(t.Context(), Order{Pod: now, Hard: true})
			if calls := strings.Join(api.calls, " "); !errors.Is(err, tc.want) || calls != tc.calls || told != (tc.want == nil) {
				t.Errorf("%s: reported %t after %q: %v", name, told, calls, err)
			}
		})
	}
}
