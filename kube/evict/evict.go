package evict

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/cleave-cri/cleave/kube"
)

// The limits for waiting on disruption budgets in a hard eviction. The kubelet, which would evict
// the same pods at its next threshold, ignores budgets.
const (
	// MaxRefusals is how often a budget may refuse.
	MaxRefusals = 3
	// MaxRefused is for how long it may refuse.
	MaxRefused = 10 * time.Second
)

const (
	// firstPause is the pause after a failure; it doubles up to lastPause.
	firstPause, lastPause = 500 * time.Millisecond, 4 * time.Second
	// budgetPause is the pause after a budget has refused a hard eviction: the pod goes on writing.
	budgetPause = 100 * time.Millisecond
	// lastCalls is how long the last calls may take.
	lastCalls = 15 * time.Second
	// finishGrace is how long calls that have begun to end a pod go on after they were cancelled.
	finishGrace = 5 * time.Second
	// lookEvery is the pause between two checks whether a pod is gone.
	lookEvery = time.Second
	// bareWait and graceShare say how long a pod's termination may take: one and a half times its
	// grace period, plus the time that the kubelet needs (SYN-35, SYN-37).
	bareWait = 40 * time.Second
)

// The errors of this package. With any of these no pod has been evicted, except with ErrStays.
var (
	// ErrProtected says that the pod is never evicted (SYN-33).
	ErrProtected = errors.New("the pod is protected")
	// ErrNotThis says that there is no pod with that UID (any more), whatever has its name now, or
	// that it has ended by itself.
	ErrNotThis = errors.New("the pod no longer exists")
	// ErrNotTold says that a pod to wait for is not being terminated.
	ErrNotTold = errors.New("the pod is not terminating")
	// ErrBudget says that a disruption budget refuses.
	ErrBudget = errors.New("a disruption budget refuses")
	// ErrGrace says that a soft eviction is left to the kubelet, which alone can give this pod its
	// grace period and still have it fail.
	ErrGrace = errors.New("left to the kubelet, because the pod could exit with 0 in its grace period and count as done")
	// ErrDenied says that the identity lacks the right.
	ErrDenied = errors.New("not allowed to")
	// ErrUnknown says that a fact is missing.
	ErrUnknown = errors.New("missing information")
	// ErrUnreachable says that the API server gave no usable answer.
	ErrUnreachable = errors.New("the API server does not answer")
	// ErrStays says that the pod was evicted but is still there.
	ErrStays = errors.New("eviction failed, pod still running")
)

// API is the part of the API server's interface that evictions need; [kube.Client] implements it.
type API interface {
	// ServiceAccount says that the identity is not the node's own.
	ServiceAccount() bool
	Pod(ctx context.Context, namespace, name string) (*kube.Pod, error)
	EvictPod(ctx context.Context, namespace, name, uid string, graceSeconds int64) error
	MayEvictPod(ctx context.Context, namespace, name, uid string, graceSeconds int64) error
	ReserveDisruption(ctx context.Context, namespace, name string) error
	DeletePod(ctx context.Context, namespace, name, uid string, graceSeconds int64) error
	MayDeletePod(ctx context.Context, namespace, name, uid string, graceSeconds int64) error
	MarkPod(ctx context.Context, namespace, name, uid, message string, kept bool) error
}

// Released is the space that an eviction has freed.
type Released struct {
	// Bytes is by how much its filesystem's available space has grown, as far as that was measured.
	Bytes uint64 `json:"bytes"`
	// Measured says whether it was.
	Measured bool `json:"measured"`
}

// Bytes waits until a pod's containers are gone from the runtime and their bytes are back, or ctx
// ends.
type Bytes interface {
	Await(ctx context.Context, uid string) (Released, error)
}

// Order says which pod to evict and how.
type Order struct {
	// Pod is the pod, as it was ranked.
	Pod kube.Pod
	// Hard is an eviction for a hard threshold or a local limit: 1 s of grace (SYN-29), and budgets
	// are checked but don't delay it for long.
	Hard bool
	// MaxGraceSeconds is evictionMaxPodGracePeriod or less, for soft evictions.
	MaxGraceSeconds int32
	// Message says why, for the pod's status.
	Message string
}

// GraceSeconds is the pod's grace period: by the kubelet's rules (SYN-29), at least 1 s (SYN-30).
func (o Order) GraceSeconds() int64 {
	if o.Hard {
		return 1
	}
	grace := int64(o.MaxGraceSeconds)
	if own := o.Pod.GraceSeconds; own != nil {
		grace = min(grace, *own)
	}
	return max(1, grace)
}

// Way is how the pod was evicted.
type Way string

// The ways. Empty means that it was not evicted.
const (
	ByEviction Way = "eviction"
	ByDeletion Way = "deletion"
	// ByKill means that its containers were killed, and that its object is kept.
	ByKill Way = "kill"
	// Already means that it was already terminating.
	Already Way = "already terminating"
)

// Outcome is the result, for the record and for metrics.
type Outcome struct {
	Way          Way   `json:"way,omitempty"`
	GraceSeconds int64 `json:"graceSeconds"`
	// Calls counts the requested evictions and deletions, each with its dry run, Refusals those that
	// a budget refused.
	Calls    int `json:"calls"`
	Refusals int `json:"refusals"`
	// CalledAt is the time of the first request, AcceptedAt when one was granted, EndedAt when no
	// container of the pod ran any more while its object still existed, GoneAt when the API server
	// no longer had the pod. Nil means that this did not happen, or that the time is unknown.
	CalledAt   *time.Time `json:"calledAt,omitempty"`
	AcceptedAt *time.Time `json:"acceptedAt,omitempty"`
	EndedAt    *time.Time `json:"endedAt,omitempty"`
	GoneAt     *time.Time `json:"goneAt,omitempty"`
	// Released is the freed space, nil if it was not measured.
	Released *Released `json:"released,omitempty"`
	// Why says why the pod was deleted directly, empty otherwise.
	Why string `json:"why,omitempty"`
}

// Options are the options of an Evictor. The zero value has the usual behaviour.
type Options struct {
	// NoDirectDeletion keeps hard evictions from deleting a pod that a budget protects: they end
	// with ErrBudget. The kubelet then evicts it, or another one, when its own threshold is met.
	NoDirectDeletion bool
	// Bytes waits for a pod's bytes; nil to not wait.
	Bytes Bytes
	// Runtime ends pods that can complete, and all pods in a hard eviction; nil leaves that to the
	// kubelet.
	Runtime Runtime
	// Evicted, unless nil, is called when Evict has begun to end the pod and that has not completed first, with
	// the order's message and what was overridden. It must not block.
	Evicted func(message string)
}

// Evictor evicts pods. It is safe for concurrent use.
type Evictor struct {
	api API
	o   Options
}

// New returns an Evictor.
func New(api API, o Options) *Evictor { return &Evictor{api: api, o: o} }

// attempt is one eviction in progress.
type attempt struct {
	*Evictor
	order Order
	out   Outcome
	// unconfirmed is the way of a call whose answer was lost: it may have succeeded.
	unconfirmed Way
	// direct says why the pod is deleted directly, once it is.
	direct string
	// reserved says that the pod's disruption budget, if it has one, has been charged.
	reserved bool
	// announced says that [Options.Evicted] was called.
	announced bool
}

func (a *attempt) accepted(way Way) {
	a.out.Way, a.out.AcceptedAt = way, now()
	if way == ByDeletion {
		a.out.Why = a.direct
	}
	if way != ByKill { // a pod that is only marked may still complete
		a.announce()
	}
}

// announce reports an accepted eviction, once.
func (a *attempt) announce() {
	if a.o.Evicted != nil && a.out.AcceptedAt != nil && !a.announced {
		a.announced = true
		a.o.Evicted(a.order.Message)
	}
}

// Evict evicts one pod and waits until none of its containers run and its bytes are back. Its
// object may stay longer because of finalizers. The outcome is valid even with an error.
func (e *Evictor) Evict(ctx context.Context, o Order) (Outcome, error) {
	a := &attempt{Evictor: e, order: o, out: Outcome{GraceSeconds: o.GraceSeconds()}}
	if err := a.check(); err != nil {
		return a.out, err
	}
	if a.canComplete() && a.out.GraceSeconds > kubeletMinimumGrace {
		return a.out, fmt.Errorf("evict pod %s: %w", &o.Pod, ErrGrace)
	}
	if err := a.evict(ctx); err != nil {
		return a.out, fmt.Errorf("evict pod %s: %w", &o.Pod, err)
	}
	if err := a.await(ctx); err != nil {
		return a.out, fmt.Errorf("evict pod %s: %w", &o.Pod, err)
	}
	return a.out, nil
}

// Await is Evict for a pod that may have been evicted before: it only finishes what was begun. A pod
// that is gone is not an error, one that has completed is [ErrNotThis], and one that is not being
// terminated is [ErrNotTold].
func (e *Evictor) Await(ctx context.Context, o Order) (Outcome, error) {
	a := &attempt{Evictor: e, order: o, out: Outcome{GraceSeconds: o.GraceSeconds()}}
	if err := a.check(); err != nil {
		return a.out, err
	}
	deadline := time.Now().Add(MaxRefused)
	for {
		err := a.again(ctx)
		if err == nil && a.out.Way == "" {
			err = ErrNotTold
		}
		if errors.Is(err, ErrUnreachable) && time.Now().Before(deadline) && rest(ctx, firstPause) == nil {
			continue
		}
		if err != nil && !errors.Is(err, ErrNotThis) {
			return a.out, fmt.Errorf("wait for pod %s: %w", &o.Pod, err)
		}
		break
	}
	if err := a.await(ctx); err != nil {
		return a.out, fmt.Errorf("wait for pod %s: %w", &o.Pod, err)
	}
	return a.out, nil
}

// check checks only the order.
func (a *attempt) check() error {
	p := &a.order.Pod
	switch why := p.Protected(); {
	case why != "":
		return fmt.Errorf("evict pod %s: %w: %s", p, ErrProtected, why)
	case p.APIUID == "" || p.UID == "":
		return fmt.Errorf("evict pod %s: %w: it has no UID at the API server", p, ErrUnknown)
	case p.APIUID != p.UID:
		return fmt.Errorf("evict pod %s: %w: it stands for another pod", p, ErrProtected)
	}
	return nil
}

// evict retries until the pod is being terminated, or nothing more can be done.
func (a *attempt) evict(ctx context.Context) error {
	// A call that begins before the deadline may end after it, even the deletion.
	ctx, cancel := context.WithTimeout(ctx, MaxRefused+lastCalls)
	defer cancel()
	deadline := time.Now().Add(MaxRefused)
	pause := firstPause
	for {
		err := a.again(ctx)
		if err == nil && a.out.Way != "" {
			return nil
		}
		if err == nil {
			err = a.ask(ctx)
		}
		switch {
		case err == nil:
			return nil
		case errors.Is(err, ErrBudget) && !a.order.Hard:
			return err
		case errors.Is(err, ErrBudget) || errors.Is(err, errNoEviction):
			if a.direct == "" && a.mayDelete(err, deadline) {
				if a.direct = err.Error(); errors.Is(err, ErrBudget) {
					a.order.Message += " The eviction overrode its disruption budget, as the kubelet's would."
				} else {
					a.order.Message += " Its disruption budgets were not checked: cleave may not use the eviction API."
				}
				continue
			}
			if a.o.NoDirectDeletion && (errors.Is(err, errNoEviction) || a.out.Refusals >= MaxRefusals) {
				return err
			}
			pause = budgetPause
		case !errors.Is(err, ErrUnreachable):
			return err
		}
		if !time.Now().Before(deadline) {
			return err
		}
		if waitErr := rest(ctx, pause); waitErr != nil {
			return errors.Join(err, waitErr)
		}
		pause = min(2*pause, lastPause)
	}
}

// mayDelete says whether a hard eviction may delete the pod directly.
func (a *attempt) mayDelete(err error, deadline time.Time) bool {
	if !a.order.Hard || a.o.NoDirectDeletion {
		return false
	}
	return errors.Is(err, errNoEviction) || a.out.Refusals >= MaxRefusals || !time.Now().Before(deadline)
}

// unknown says whether the API server has no such pod. A node's own identity may only get pods that
// the API server assigns to that node, and any other request is forbidden with this message
// (plugin/pkg/auth/authorizer/node): for a pod that was here it means that the pod is gone.
func (a *attempt) unknown(err error) bool {
	return apierrors.IsNotFound(err) || a.forbidden(err) && strings.Contains(err.Error(), "no relationship found between node")
}

// missing is unknown after an eviction, when any refusal has that meaning.
func (a *attempt) missing(err error) bool {
	return a.unknown(err) || a.out.Calls > 0 && a.forbidden(err)
}

// forbidden says whether the node's own identity lacks a right.
func (a *attempt) forbidden(err error) bool {
	return apierrors.IsForbidden(err) && !a.api.ServiceAccount()
}

// ended says whether no container of a pod runs any more. The kubelet reports these phases for a
// pod that is being deleted once its last container has ended (pkg/kubelet/status, mergePodStatus).
func ended(p *kube.Pod) bool { return p.Phase == "Succeeded" || p.Phase == "Failed" }

// again checks the pod once more, just before acting: it may have been replaced, or become
// protected.
func (a *attempt) again(ctx context.Context) error {
	p := &a.order.Pod
	found, err := a.api.Pod(ctx, p.Namespace, p.Name)
	switch {
	case a.missing(err) && a.unconfirmed != "", err == nil && found.Terminating && found.APIUID == p.APIUID && a.unconfirmed != "":
		a.accepted(a.unconfirmed)
		return nil
	case a.unknown(err):
		return ErrNotThis
	case kube.Denied(err):
		return fmt.Errorf("%w get the pod (get pods): %w", ErrDenied, err)
	case err != nil:
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	case found.APIUID != p.APIUID:
		return fmt.Errorf("%w: another pod has its name", ErrNotThis)
	case found.Marked && found.RestartPolicy == corev1.RestartPolicyNever && !found.Terminating && a.o.Runtime != nil:
		a.accepted(ByKill) // the answer was lost, or an earlier process marked it
		return nil
	case ended(found):
		return fmt.Errorf("%w: all of its containers have ended", ErrNotThis)
	}
	if why := found.Protected(); why != "" {
		return fmt.Errorf("%w: %s", ErrProtected, why)
	}
	if found.Terminating {
		a.out.Way = Already
	}
	return nil
}

// errNoEviction says that the eviction API can't be used for this pod.
var errNoEviction = errors.New("the eviction API can't be used")

// ask makes one attempt: an eviction, or a direct deletion if there is a reason for it.
func (a *attempt) ask(ctx context.Context) error {
	if a.out.CalledAt == nil {
		a.out.CalledAt = now()
	}
	a.out.Calls++
	if err := a.permit(ctx); err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	// A pod that is killed and not deleted would restart, at the cost of an attempt of its Job, and
	// its owner would not learn why.
	ctx, cancel := kube.Outlast(ctx, finishGrace)
	defer cancel()
	if a.canComplete() {
		if err := a.markOrKill(ctx); err != nil || a.out.Way != "" {
			return err
		}
	}
	err := a.terminate(ctx)
	if a.reserved && errors.Is(err, ErrBudget) {
		a.direct = "its disruption budget had already been charged for it"
		return a.terminate(ctx)
	}
	return err
}

// permit gets the API server's permission for a pod that is marked or killed before the call that
// ends it. Nothing is done to a pod that this call would not end.
func (a *attempt) permit(ctx context.Context) error {
	p, grace := &a.order.Pod, a.out.GraceSeconds
	switch {
	case a.direct != "":
		return a.permitDeletion(ctx)
	case !a.canComplete() || a.reserved:
		return nil
	}
	if err := a.failure(ByEviction, a.api.MayEvictPod(ctx, p.Namespace, p.Name, p.APIUID, grace)); err != nil {
		return err
	}
	if p.RestartPolicy == corev1.RestartPolicyOnFailure {
		// Once this pod has taken the budget's last disruption, only a deletion keeps it from
		// restarting. Without that right the eviction itself has to charge the budget.
		if err := a.permitDeletion(ctx); errors.Is(err, ErrDenied) {
			return nil
		} else if err != nil {
			return err
		}
	}
	err := a.failure(ByEviction, a.api.ReserveDisruption(ctx, p.Namespace, p.Name))
	a.reserved = err == nil
	return err
}

func (a *attempt) permitDeletion(ctx context.Context) error {
	p := &a.order.Pod
	return a.failure(ByDeletion, a.api.MayDeletePod(ctx, p.Namespace, p.Name, p.APIUID, a.out.GraceSeconds))
}

// terminate has the API server evict or delete the pod.
func (a *attempt) terminate(ctx context.Context) error {
	p := &a.order.Pod
	way, call := ByEviction, a.api.EvictPod
	if a.direct != "" {
		way, call = ByDeletion, a.api.DeletePod
		// The eviction API would have set the condition. Without the right the pod goes all the same.
		if err := a.api.MarkPod(ctx, p.Namespace, p.Name, p.APIUID, a.order.Message, false); err != nil && !rejected(err) {
			return fmt.Errorf("%w: %w", ErrUnreachable, err)
		}
	}
	answer := call(ctx, p.Namespace, p.Name, p.APIUID, a.out.GraceSeconds)
	err := a.failure(way, answer)
	switch {
	case err == nil:
		a.accepted(way)
	case errors.Is(err, ErrUnreachable) && !apierrors.IsConflict(answer):
		a.unconfirmed = way
	}
	return err
}

// failure turns the API server's answer to an eviction or deletion into an error of this package.
func (a *attempt) failure(way Way, err error) error {
	switch {
	case err == nil:
		return nil
	case a.unknown(err):
		return fmt.Errorf("%w: %w", ErrNotThis, err)
	case apierrors.IsConflict(err):
		// If the conflict is about the UID, the next check shows it.
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	case way == ByEviction && refused(err):
		a.out.Refusals++
		return fmt.Errorf("%w: %w", ErrBudget, err)
	case way == ByEviction && severalBudgets(err):
		return fmt.Errorf("%w: %w: %w", ErrBudget, errNoEviction, err)
	case kube.Denied(err) && way == ByEviction && apierrors.IsForbidden(err) && a.order.Hard:
		return fmt.Errorf("%w: %w pods/eviction (create): %w", errNoEviction, ErrDenied, err)
	case kube.Denied(err):
		return fmt.Errorf("%w %s: %w", ErrDenied, way, err)
	}
	return fmt.Errorf("%w: %w", ErrUnreachable, err)
}

// refused says whether a budget refused. The API server then answers 429, or 403 if the budget's
// own figures are inconsistent, with this cause; a 429 without it comes from an overloaded server,
// a 403 without it is a missing right (pkg/registry/core/pod/storage/eviction.go).
func refused(err error) bool { return apierrors.HasStatusCause(err, policyv1.DisruptionBudgetCause) }

// severalBudgets says whether more than one budget selects the pod: the API server reports that
// only as a 500 with this message.
func severalBudgets(err error) bool {
	var status apierrors.APIStatus
	return errors.As(err, &status) && status.Status().Code == http.StatusInternalServerError && strings.Contains(err.Error(), "more than one PodDisruptionBudget")
}

// await waits until no container of the pod runs, then for its bytes.
func (a *attempt) await(parent context.Context) error {
	limit := bareWait + time.Duration(a.out.GraceSeconds)*3*time.Second/2
	ctx, cancel := context.WithTimeout(parent, limit)
	defer cancel()
	p := &a.order.Pod
	if a.order.Hard && a.o.Runtime != nil && a.out.Way != "" && a.out.Way != ByKill && !a.canComplete() {
		// A kubelet that is busy or restarts takes many seconds to get there. Meanwhile the disk would stay
		// short, and the kubelet would reject and evict other pods. The pod is deleted, so no exit code counts.
		_ = a.o.Runtime.Stop(ctx, p.UID, a.out.GraceSeconds) //nolint:errcheck // the kubelet stops them too
		_ = a.o.Runtime.Remove(ctx, p.UID)                   //nolint:errcheck // it is tried again below
	}
	began, phase, remove := time.Now(), "", true
	for {
		var last error
		if a.out.Way == ByKill {
			last = a.finish(ctx, phase, began)
		}
		found, err := a.api.Pod(ctx, p.Namespace, p.Name)
		gone := a.missing(err) || err == nil && found.APIUID != p.APIUID
		if errors.Is(last, errCompleted) || err == nil && !gone && a.completed(found) {
			return errCompleted
		}
		if a.announce(); gone {
			a.out.GoneAt = now()
			break
		}
		if err == nil && ended(found) {
			a.out.EndedAt, remove = now(), found.Terminating || a.out.Way == ByKill
			break
		}
		if err == nil {
			phase = found.Phase
		}
		waitErr := rest(ctx, lookEvery)
		if waitErr == nil {
			continue
		}
		if a.endedInRuntime(parent, cmp.Or(phase, p.Phase)) {
			a.out.EndedAt = now()
			return nil // its containers stay, since the kubelet may not have seen how they exited
		}
		return fmt.Errorf("%w within %s: %w", ErrStays, limit, errors.Join(last, err, waitErr))
	}
	return a.release(ctx, remove)
}

// endedInRuntime says whether a pod has ended although a slow kubelet or API server still reports an earlier phase.
// A Pending pod may only be waiting for its next container.
func (a *attempt) endedInRuntime(ctx context.Context, phase string) bool {
	if a.o.Runtime == nil || phase != "Running" || ctx.Err() != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, lastCalls)
	defer cancel()
	runs, err := a.o.Runtime.Runs(ctx, a.order.Pod.UID)
	return err == nil && !runs
}

// release waits for the bytes of a pod that has ended. With remove it removes its containers first.
func (a *attempt) release(ctx context.Context, remove bool) error {
	p := &a.order.Pod
	if remove && a.o.Runtime != nil {
		// The kubelet removes them too (CGC-4), but at times only in its next collection, a minute later.
		_ = a.o.Runtime.Remove(ctx, p.UID) //nolint:errcheck // it may be ahead of us; Bytes reports what stays
	}
	if a.o.Bytes == nil {
		return nil
	}
	released, err := a.o.Bytes.Await(ctx, p.UID)
	if err != nil {
		return fmt.Errorf("wait for its bytes: %w", err)
	}
	a.out.Released = &released
	return nil
}

func now() *time.Time { t := time.Now(); return &t }

// rest waits for a while.
func rest(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
