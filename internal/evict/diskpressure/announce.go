package diskpressure

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// The node is read at each change. In case it can't be watched, that is also done every checkEvery while it lacks
	// the taint, and else every recheckEvery. checkTimeout bounds it.
	checkEvery, recheckEvery, checkTimeout = 200 * time.Millisecond, time.Second, 5 * time.Second
	// longestAnnouncement ends one whose eviction hangs.
	longestAnnouncement = time.Minute
)

// Node is this node at the API server; [kube.Client] implements it.
type Node interface {
	NodeObject(context.Context) (*corev1.Node, error)
	PatchCondition(context.Context, corev1.NodeCondition) error
}

// Announcer keeps the scheduler away. A node may not taint itself, but it may set its condition
// DiskPressure, for which the control plane does. The kubelet overwrites that with each status, every 10 s: so it has to be
// set again, and never has to be cleared, not even after a crash.
//
// It is safe for concurrent use.
type Announcer struct {
	// news wakes Run.
	news chan struct{}

	mu sync.Mutex
	// open are the announcements that have not ended; guarded by mu.
	open []*announcement
}

type announcement struct {
	until time.Time
	// tainted gets true once the node has the taint, and false if the right is missing.
	tainted chan bool
}

// NewAnnouncer returns an Announcer, which sets the condition only while it is run.
func NewAnnouncer() *Announcer { return &Announcer{news: make(chan struct{}, 1)} }

// Announce reports DiskPressure until some time after end is called. It waits up to limit for the taint.
func (a *Announcer) Announce(ctx context.Context, limit time.Duration) (tainted bool, end func(after time.Duration)) {
	this := a.begin(longestAnnouncement)
	select {
	case tainted = <-this.tainted:
	case <-time.After(limit):
	case <-ctx.Done():
	}
	return tainted, func(after time.Duration) {
		a.mu.Lock()
		defer a.mu.Unlock()
		this.until = time.Now().Add(after)
	}
}

// Once sets the condition for a kubelet that is about to report it. It does not block.
func (a *Announcer) Once() { a.begin(5 * checkEvery) }

// Stop ends all announcements. The kubelet's next status clears the condition.
func (a *Announcer) Stop() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = nil
}

// NodeChanged is called for each change of the node, which may be the kubelet's status. It does not block.
func (a *Announcer) NodeChanged() { wait.Wake(a.news) }

func (a *Announcer) begin(lasts time.Duration) *announcement {
	this := &announcement{until: time.Now().Add(lasts), tainted: make(chan bool, 1)}
	a.current() // nothing else forgets old ones while no API server is known
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = append(a.open, this)
	wait.Wake(a.news)
	return this
}

func (a *Announcer) current() []*announcement {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = slices.DeleteFunc(a.open, func(o *announcement) bool { return time.Now().After(o.until) })
	return slices.Clone(a.open)
}

// Run keeps the condition set during announcements, until ctx ends.
func (a *Announcer) Run(ctx context.Context, node Node, log *zap.Logger) {
	for wait.On(ctx, a.news) {
		if err := a.keepUp(ctx, node); err != nil && ctx.Err() == nil {
			log.Warn("reporting DiskPressure failed, so a pod's replacement may come back to this node; `cleave doctor` checks the rights", zap.Error(err))
		}
	}
}

// keepUp returns the last result, once no announcement is open or the right has proved to be missing.
func (a *Announcer) keepUp(ctx context.Context, node Node) (err error) {
	for open := a.current(); len(open) > 0; open = a.current() {
		var tainted bool
		tainted, err = publish(ctx, node)
		for _, o := range open {
			if (tainted || kube.Denied(err)) && len(o.tainted) == 0 { // nothing else sends
				o.tainted <- tainted
			}
		}
		rest := checkEvery
		if tainted {
			rest = recheckEvery
		}
		if kube.Denied(err) || !wait.For(ctx, rest, a.news) {
			break
		}
	}
	return err
}

// publish sets the condition, or says whether the node has both it and its taint.
func publish(ctx context.Context, node Node) (tainted bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	object, err := node.NodeObject(ctx)
	if err != nil {
		return false, err
	}
	if since, err := SinceOf(object); err != nil || since != nil {
		return err == nil && slices.ContainsFunc(object.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeDiskPressure }), err
	}
	return false, node.PatchCondition(ctx, corev1.NodeCondition{
		Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue, LastHeartbeatTime: metav1.Now(), LastTransitionTime: metav1.Now(),
		Reason: "CleaveReportsDiskPressure", Message: "a disk has too little room for this node's pods; see `cleave timeline`",
	})
}
