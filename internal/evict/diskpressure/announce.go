package diskpressure

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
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

// reason is that of the condition while cleave reports it.
const reason = "CleaveReportsDiskPressure"

// kubeletsStatusWithin is how soon the kubelet writes its next status by default.
const kubeletsStatusWithin = 12 * time.Second

// Announcer keeps the scheduler away for some seconds. A node may not taint itself, but it may set its condition
// DiskPressure, for which the control plane does. The kubelet overwrites the condition with each status, every 10 s. So it
// may have to be set again, and it can't be left behind by a crash.
//
// It is safe for concurrent use.
type Announcer struct {
	// kubeletIsCalm says that the kubelet has had no reason of its own to report pressure lately.
	kubeletIsCalm func() bool
	// news wakes Run.
	news chan struct{}

	mu sync.Mutex
	// open are the announcements that have not ended; guarded by mu.
	open []announcement
}

type announcement struct {
	why   string
	until time.Time
	// tainted is set once the node has had the taint.
	tainted *atomic.Bool
	// answered is woken then, and if the right is missing. It also identifies the announcement.
	answered chan struct{}
}

// NewAnnouncer returns an Announcer, which sets the condition only while it is run. It takes its condition back as soon
// as it may, if kubeletIsCalm; otherwise the kubelet's next status does that, or confirms it.
func NewAnnouncer(kubeletIsCalm func() bool) *Announcer {
	return &Announcer{kubeletIsCalm: kubeletIsCalm, news: make(chan struct{}, 1)}
}

// Announce reports DiskPressure until some time after end is called. It waits up to limit for the taint. why becomes the
// condition's message, which other tenants may read. inForce is true from when the taint comes, also after the limit, until
// the announcement is over.
func (a *Announcer) Announce(ctx context.Context, why string, limit time.Duration) (inForce func() bool, end func(after time.Duration)) {
	this := a.begin(why)
	wait.For(ctx, limit, this.answered)
	isThis := func(o announcement) bool { return o.answered == this.answered }
	inForce = func() bool {
		return this.tainted.Load() && slices.ContainsFunc(a.current(), isThis)
	}
	end = func(after time.Duration) {
		defer wait.Wake(a.news)
		a.mu.Lock()
		defer a.mu.Unlock()
		if i := slices.IndexFunc(a.open, isThis); i >= 0 {
			a.open[i].until = time.Now().Add(after)
		}
	}
	return inForce, end
}

// Stop ends all announcements.
func (a *Announcer) Stop() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = nil
}

// NodeChanged is called for each change of the node, which may be the kubelet's status. It does not block.
func (a *Announcer) NodeChanged() { wait.Wake(a.news) }

func (a *Announcer) begin(why string) announcement {
	a.current() // nothing else forgets old ones while no API server is known
	a.mu.Lock()
	defer a.mu.Unlock()
	this := announcement{why: why, until: time.Now().Add(longestAnnouncement), tainted: new(atomic.Bool), answered: make(chan struct{}, 1)}
	a.open = append(a.open, this)
	wait.Wake(a.news)
	return this
}

func (a *Announcer) current() []announcement {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.open = slices.DeleteFunc(a.open, func(o announcement) bool { return !time.Now().Before(o.until) })
	return slices.Clone(a.open)
}

// Run keeps the condition set during announcements, until ctx ends.
func (a *Announcer) Run(ctx context.Context, node Node, log *zap.Logger) {
	for wait.On(ctx, a.news) {
		if err := a.report(ctx, node); err != nil && ctx.Err() == nil {
			log.Warn("reporting DiskPressure failed, so a pod's replacement may come back to this node; `cleave doctor` checks the rights", zap.Error(err))
		}
	}
}

// report sets the condition while announcements are open, and then leaves it as the kubelet would have it.
func (a *Announcer) report(ctx context.Context, node Node) error {
	p := &publisher{node: node}
	for {
		err := a.keepUp(ctx, p)
		switch {
		case !p.wrote || kube.Denied(err) || ctx.Err() != nil:
			return err
		case a.kubeletIsCalm():
			return p.restore(ctx, corev1.ConditionFalse, "KubeletHasNoDiskPressure", "kubelet has no disk pressure")
		case a.staysIdle(ctx, kubeletsStatusWithin):
			// A kubelet that has pressure of its own has left the condition as it was, with cleave's words.
			return p.restore(ctx, corev1.ConditionTrue, "KubeletHasDiskPressure", "kubelet has disk pressure")
		}
	}
}

// staysIdle waits, and reports whether no announcement has begun meanwhile.
func (a *Announcer) staysIdle(ctx context.Context, lasts time.Duration) bool {
	for end := time.Now().Add(lasts); time.Now().Before(end); {
		if !wait.For(ctx, time.Until(end), a.news) || len(a.current()) > 0 {
			return false
		}
	}
	return true
}

// keepUp returns the last result, once no announcement is open or the right has proved to be missing.
func (a *Announcer) keepUp(ctx context.Context, p *publisher) (err error) {
	p.since = metav1.Now()
	for open := a.current(); len(open) > 0; open = a.current() {
		latest := open[len(open)-1]
		var tainted bool
		tainted, err = p.publish(ctx, latest)
		denied := kube.Denied(err)
		for _, o := range open {
			if tainted {
				o.tainted.Store(true)
			}
			if tainted || denied {
				wait.Wake(o.answered)
			}
		}
		rest := checkEvery
		if tainted {
			rest = recheckEvery
		}
		if denied {
			a.Stop()
			return err
		}
		if !wait.For(ctx, min(rest, time.Until(latest.until)), a.news) {
			return err
		}
	}
	return err
}

// publisher writes the condition during some announcements that overlap.
type publisher struct {
	node Node
	// since is when the first began.
	since metav1.Time
	// wrote says that the condition was set.
	wrote bool
}

// publish sets the condition, or says whether the node has both it and its taint.
func (p *publisher) publish(ctx context.Context, o announcement) (tainted bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	object, err := p.node.NodeObject(ctx)
	if err != nil {
		return false, err
	}
	since, err := SinceOf(object)
	if err != nil {
		return false, err
	}
	if since != nil {
		return slices.ContainsFunc(object.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeDiskPressure }), nil
	}
	err = p.node.PatchCondition(ctx, corev1.NodeCondition{
		Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue, LastHeartbeatTime: metav1.Now(), LastTransitionTime: p.since,
		Reason: reason, Message: o.why,
	})
	p.wrote = p.wrote || err == nil
	return false, err
}

// restore replaces a condition that still has cleave's words by one in the kubelet's.
func (p *publisher) restore(ctx context.Context, status corev1.ConditionStatus, reason, message string) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	object, err := p.node.NodeObject(ctx)
	if err != nil || ByCleave(object) == "" {
		return err
	}
	changed := p.since
	if status == corev1.ConditionFalse {
		changed = metav1.Now()
	}
	return p.node.PatchCondition(ctx, corev1.NodeCondition{
		Type: corev1.NodeDiskPressure, Status: status, LastHeartbeatTime: metav1.Now(), LastTransitionTime: changed, Reason: reason, Message: message,
	})
}

// ByCleave says why cleave has set a node's DiskPressure; empty if it has not.
func ByCleave(object *corev1.Node) (why string) {
	for _, c := range object.Status.Conditions {
		if c.Type == corev1.NodeDiskPressure && c.Status == corev1.ConditionTrue && c.Reason == reason {
			return c.Message
		}
	}
	return ""
}
