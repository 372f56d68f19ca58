package diskpressure

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// fakeNode has a kubelet that clears the condition every 10 s, and gets its taint some time after the condition.
type fakeNode struct {
	taintAfter time.Duration
	err        error
	set        []time.Time
}

func (n *fakeNode) NodeObject(context.Context) (*corev1.Node, error) {
	out := &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeDiskPressure, Status: corev1.ConditionFalse}}}}
	if last := len(n.set) - 1; last >= 0 && n.err == nil && !n.set[last].Before(time.Now().Truncate(10*time.Second)) {
		if out.Status.Conditions[0].Status = corev1.ConditionTrue; time.Since(n.set[last]) >= n.taintAfter {
			out.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeDiskPressure}}
		}
	}
	return out, nil
}

func (n *fakeNode) PatchCondition(context.Context, corev1.NodeCondition) error {
	n.set = append(n.set, time.Now())
	return n.err
}

func TestAnnounce(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		node fakeNode
		// lasts is 0 if it is never ended.
		lasts, waits time.Duration
		tainted      bool
		patches      int
	}{
		"it waits for the taint":      {fakeNode{taintAfter: time.Second}, time.Second, time.Second, true, 1},
		"but not for long":            {fakeNode{taintAfter: time.Hour}, time.Second, 2 * time.Second, false, 1},
		"the kubelet clears it twice": {fakeNode{}, 25 * time.Second, checkEvery, true, 3},
		"stopped":                     {fakeNode{}, time.Minute, checkEvery, true, 1},
		"the eviction hangs":          {fakeNode{}, 0, checkEvery, true, 6},
		"the right is missing":        {fakeNode{err: apierrors.NewForbidden(corev1.Resource("nodes"), "a", os.ErrPermission)}, 25 * time.Second, 0, false, 1},
		"other errors are retried":    {fakeNode{err: os.ErrDeadlineExceeded}, checkEvery / 2, 2 * time.Second, false, 12},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := NewAnnouncer(func() bool { return false })
			go a.Run(t.Context(), &tc.node, zap.NewNop())
			<-time.After(time.Hour)
			began := time.Now()
			inForce, end := a.Announce(t.Context(), "why", 2*time.Second)
			tainted, waited := inForce(), time.Since(began)
			if tc.lasts > 0 {
				end(tc.lasts)
			}
			if name == "stopped" {
				a.Stop()
			}
			<-time.After(time.Hour)
			synctest.Wait()
			if tainted != tc.tainted || waited != tc.waits || len(tc.node.set) != tc.patches {
				t.Errorf("%s: tainted %t after %s, with %d patches", name, tainted, waited, len(tc.node.set))
			}
		})
	}
}

// An announcement is in force from the taint, however late that comes, until it is over.
func TestWhenAnAnnouncementIsInForce(t *testing.T) {
	t.Parallel()
	const lasts = 4 * time.Second
	for name, tc := range map[string]struct {
		// endedAfter is 0 if it is never ended. askedAfter counts from the end, if there is one.
		taintAfter, endedAfter, askedAfter time.Duration
		want                               bool
	}{
		"the taint comes late":            {taintAfter: 2 * time.Second, askedAfter: 3 * time.Second, want: true},
		"it does not come":                {taintAfter: time.Hour, askedAfter: 3 * time.Second},
		"just after a slow eviction":      {endedAfter: 20 * time.Second, askedAfter: lasts / 2, want: true},
		"when the time after it has gone": {endedAfter: 20 * time.Second, askedAfter: lasts},
		"the eviction hangs":              {askedAfter: longestAnnouncement},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := NewAnnouncer(func() bool { return false })
			go a.Run(t.Context(), &fakeNode{taintAfter: tc.taintAfter}, zap.NewNop())
			inForce, end := a.Announce(t.Context(), "why", time.Second)
			if tc.endedAfter > 0 {
				<-time.After(tc.endedAfter)
				end(lasts)
			}
			<-time.After(tc.askedAfter)
			if got := inForce(); got != tc.want {
				t.Errorf("%s: in force is %t", name, got)
			}
		})
	}
}

// The scheduler sends pods while the kubelet's status has cleared the condition.
func TestAClearedConditionIsSetAgain(t *testing.T) {
	t.Parallel()
	for watched, want := range map[bool]time.Duration{true: 0, false: checkEvery} {
		synctest.Test(t, func(t *testing.T) {
			a, node := NewAnnouncer(func() bool { return false }), &fakeNode{}
			go a.Run(t.Context(), node, zap.NewNop())
			cleared := time.Now().Truncate(10 * time.Second).Add(10 * time.Second)
			a.Announce(t.Context(), "why", time.Second)
			if <-time.After(time.Until(cleared)); watched {
				a.NodeChanged()
			}
			<-time.After(5 * time.Second)
			synctest.Wait()
			if len(node.set) != 2 || node.set[1].Sub(cleared) != want {
				t.Errorf("watched is %t: cleared at %s, and set at %s", watched, cleared, node.set)
			}
		})
	}
}

// keptNode keeps the condition as it was last written, and has the taint at once.
type keptNode struct{ written []corev1.NodeCondition }

func (n *keptNode) NodeObject(context.Context) (*corev1.Node, error) {
	out := &corev1.Node{Status: corev1.NodeStatus{Conditions: n.written[len(n.written)-1:]}}
	out.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeDiskPressure}}
	return out, nil
}

func (n *keptNode) PatchCondition(_ context.Context, c corev1.NodeCondition) error {
	n.written = append(n.written, c)
	return nil
}

func TestWhatTheConditionSaysAfterwards(t *testing.T) {
	t.Parallel()
	const calm, pressed = "KubeletHasNoDiskPressure", "KubeletHasDiskPressure"
	for name, tc := range map[string]struct {
		before string
		isCalm bool
		later  time.Duration
		want   string
	}{
		"cleave takes its own back":                    {before: calm, isCalm: true, want: calm},
		"not if the kubelet may have a reason, too":    {before: calm, want: reason},
		"one that the kubelet has kept gets its words": {before: calm, later: kubeletsStatusWithin, want: pressed},
		"never the kubelet's":                          {before: pressed, isCalm: true, want: pressed},
	} {
		synctest.Test(t, func(t *testing.T) {
			first := corev1.NodeCondition{Type: corev1.NodeDiskPressure, Status: corev1.ConditionFalse, Reason: tc.before}
			if tc.before == pressed {
				first.Status = corev1.ConditionTrue
			}
			a, node := NewAnnouncer(func() bool { return tc.isCalm }), &keptNode{written: []corev1.NodeCondition{first}}
			go a.Run(t.Context(), node, zap.NewNop())
			_, end := a.Announce(t.Context(), "why", time.Second)
			end(2 * time.Second)
			<-time.After(2*time.Second + tc.later)
			synctest.Wait()
			last := node.written[len(node.written)-1]
			if last.Reason != tc.want || (last.Status == corev1.ConditionFalse) != (tc.want == calm) {
				t.Errorf("%s: %+v", name, node.written)
			}
		})
	}
}
