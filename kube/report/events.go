package report

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/cleave-cri/cleave/kube"
)

// Controller is the reporting controller in events.
const Controller = "cleave-cri.github.io/cleave"

// Reason is the reason of an event, one word of a closed set.
type Reason string

// The reasons. All but Evicted differ from the kubelet's, so that ours are not taken for its own
// (EVT-n).
const (
	// Evicted: a pod was evicted. On the pod and on its controllers. Alerts look for this word.
	Evicted Reason = "Evicted"
	// DisksUnseen: the kubelet does not see the disks as they are. On the node.
	DisksUnseen Reason = "DisksUnseen"
	// ThresholdMet: a filesystem is short of bytes or inodes. On the node.
	ThresholdMet Reason = "DiskThresholdMet"
	// HostWriter: a service or a process of the host is filling a filesystem. On the node.
	HostWriter Reason = "DiskFilledByHost"
	// PodWriter: a pod is filling a filesystem, and is protected or its data stays. On the pod.
	PodWriter Reason = "DiskFilledByPod"
	// Evicting: a pod is being evicted. On the pod.
	Evicting Reason = "DiskEvicting"
	// EvictionRefused: a disruption budget or its grace period keeps a pod. On the pod.
	EvictionRefused Reason = "DiskEvictionRefused"
	// TurnedAway: a pod does not start here, because one of its owner's was evicted, or its image does not fit. On the pod.
	TurnedAway Reason = "DiskPodTurnedAway"
	// HeldFire: no pod is evicted, although a filesystem is short. On the node.
	HeldFire Reason = "DiskEvictionHeld"
	// ImagesRemoved: images were removed. On the node.
	ImagesRemoved Reason = "DiskImagesRemoved"
)

// watching is the action of events without a consequence. The API server rejects events without an
// action (pkg/apis/core/validation/events.go).
const watching = "Watching"

// The action of each reason's events.
var actions = map[Reason]string{
	DisksUnseen: watching, ThresholdMet: watching, HostWriter: watching, PodWriter: watching, HeldFire: "Holding", ImagesRemoved: "Reclaiming",
	Evicted: "Evicting", Evicting: "Evicting", EvictionRefused: "Evicting", TurnedAway: "Evicting",
}

const (
	// maxNote is the API's limit of a note, in bytes (pkg/apis/core/validation/events.go).
	maxNote = 1024
	// window is how long the same event counts as one.
	window = 10 * time.Minute
	// sayAgain is the shortest time between two updates of one event at the API server.
	sayAgain = time.Minute
	// maxAttempts is how often an event Evicted is sent before it is given up.
	maxAttempts = 10
	// maxWaiting bounds the events that are not sent yet, maxKnown those that may still be updated.
	maxWaiting, maxKnown = 256, 1024
	// perMinute and atOnce bound the events of this node as a whole, updates included.
	perMinute, atOnce = 30, 20
)

// EventAPI is the part of the API server's interface that events need; kube.Client implements it.
type EventAPI interface {
	CreateEvent(ctx context.Context, e *eventsv1.Event) error
	PatchEvent(ctx context.Context, e *eventsv1.Event) error
}

// Event is an event to send.
type Event struct {
	Reason Reason
	// Warning says that it needs attention.
	Warning bool
	// On is the pod or controller that it is about; nil means the node.
	On *Object
	// About separates events with the same reason and object that must not be counted as one, such as
	// a filesystem's name.
	About string
	// Note is the message, with the figures.
	Note string
	// Starved is the resource that a pod was evicted for, as the kubelet names it; empty for other
	// events.
	Starved string
}

// Object names an object in a namespace. Its UID may be unknown.
type Object struct{ APIVersion, Kind, Namespace, Name, UID string }

// Pod is the Object of a pod.
func Pod(namespace, name, uid string) *Object {
	return &Object{APIVersion: "v1", Kind: "Pod", Namespace: namespace, Name: name, UID: uid}
}

// Events sends events. Identical ones are counted as one. Of those that differ only in their notes, the
// newest is sent once a minute. If there are too many, some are dropped.
type Events struct {
	api  EventAPI
	node string

	mu      sync.Mutex
	known   map[key]*trackedEvent // guarded by mu
	waiting []*trackedEvent       // guarded by mu; each at most once
	dropped uint64                // guarded by mu
	failed  uint64                // guarded by mu
	last    error                 // guarded by mu
	wake    chan struct{}
}

// key is what events have in common that are sent at most once a minute.
type key struct {
	reason  Reason
	warning bool
	about   string
	on      Object
}

// trackedEvent is an event that was sent, or will be.
type trackedEvent struct {
	event    eventsv1.Event
	first    time.Time
	seen     time.Time // the last time that it happened
	said     time.Time // when it was last sent to the API server; zero before
	count    int32
	queued   bool
	created  bool // the API server has it
	failures int  // of attempts to create it
	refused  bool // the API server has rejected it
}

// EventCounters count events by their result.
type EventCounters struct {
	// Waiting are not sent yet, Dropped were too many, and Failed were rejected by the API server.
	Waiting int    `json:"waiting"`
	Dropped uint64 `json:"dropped"`
	Failed  uint64 `json:"failed"`
	// Problem is the last failure, empty if the last event was accepted.
	Problem string `json:"problem,omitempty"`
}

// NewEvents prepares an Events; Run sends them.
func NewEvents(api EventAPI, node string) *Events {
	return &Events{api: api, node: node, known: map[key]*trackedEvent{}, wake: make(chan struct{}, 1)}
}

// Tell queues an event and never blocks.
func (e *Events) Tell(v Event) {
	e.mu.Lock()
	e.tellLocked(v, time.Now())
	e.mu.Unlock()
	select {
	case e.wake <- struct{}{}:
	default:
	}
}

// Counters returns the counts so far.
func (e *Events) Counters() EventCounters {
	e.mu.Lock()
	defer e.mu.Unlock()
	c := EventCounters{Waiting: len(e.waiting), Dropped: e.dropped, Failed: e.failed}
	if e.last != nil {
		c.Problem = e.last.Error()
	}
	return c
}

func (e *Events) tellLocked(v Event, now time.Time) {
	k := key{reason: v.Reason, warning: v.Warning, about: v.About}
	if v.On != nil {
		k.on = *v.On
	}
	t := e.known[k]
	if t != nil && now.Sub(t.first) < window && !t.refused {
		if t.event.Note != shorten(v.Note) { // a note can't be changed, so a new event is sent instead of the update
			t.event, t.count, t.created = e.make(v, now), 0, false
		}
		t.count++
		t.seen = now
	} else {
		if len(e.waiting) >= maxWaiting {
			e.dropped++
			return
		}
		e.forgetLocked(now)
		t = &trackedEvent{event: e.make(v, now), first: now, seen: now, count: 1}
		e.known[k] = t
	}
	if !t.queued && len(e.waiting) < maxWaiting {
		t.queued = true
		e.waiting = append(e.waiting, t)
	}
}

// forgetLocked drops old events to make room.
func (e *Events) forgetLocked(now time.Time) {
	if len(e.known) < maxKnown {
		return
	}
	for k, t := range e.known {
		if !t.queued && now.Sub(t.first) >= window {
			delete(e.known, k)
		}
	}
	for k, t := range e.known {
		if len(e.known) < maxKnown {
			return
		}
		if !t.queued {
			delete(e.known, k) // if it happens again it is a new event
		}
	}
}

func (e *Events) make(v Event, now time.Time) eventsv1.Event {
	random := make([]byte, 8)
	_, _ = rand.Read(random) // it never fails (crypto/rand)
	regarding := corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: e.node, UID: types.UID(e.node)}
	namespace, name := metav1.NamespaceDefault, e.node
	if on := v.On; on != nil {
		regarding = corev1.ObjectReference{APIVersion: on.APIVersion, Kind: on.Kind, Namespace: on.Namespace, Name: on.Name, UID: types.UID(on.UID)}
		namespace, name = on.Namespace, on.Name
	}
	kind := corev1.EventTypeNormal
	if v.Warning {
		kind = corev1.EventTypeWarning
	}
	const longest = 253 - 1 - 16 // the longest name, without our suffix
	var annotations map[string]string
	if v.Starved != "" {
		annotations = map[string]string{"starved_resource": v.Starved} // as on the kubelet's event
	}
	return eventsv1.Event{
		TypeMeta:            metav1.TypeMeta{APIVersion: "events.k8s.io/v1", Kind: "Event"},
		ObjectMeta:          metav1.ObjectMeta{Namespace: namespace, Name: strings.TrimRight(name[:min(len(name), longest)], ".-") + "." + hex.EncodeToString(random), Annotations: annotations},
		EventTime:           metav1.NewMicroTime(now),
		ReportingController: Controller, ReportingInstance: ("cleave-" + e.node)[:min(len("cleave-"+e.node), 128)],
		Action: cmp.Or(actions[v.Reason], watching), Reason: string(v.Reason), Regarding: regarding, Type: kind, Note: shorten(v.Note),
	}
}

// shorten cuts a note to the API's limit.
func shorten(s string) string {
	s = strings.ToValidUTF8(s, "?")
	if len(s) <= maxNote {
		return s
	}
	cut := maxNote - len("…")
	for !utf8.RuneStart(s[cut]) {
		cut--
	}
	return s[:cut] + "…"
}

// lastEvents is how long the events that are due when Run is cancelled may take.
const lastEvents = 2 * time.Second

// Run sends events until ctx ends, and then those that are due.
func (e *Events) Run(ctx context.Context) error {
	sending, cancel := kube.Outlast(ctx, lastEvents)
	defer cancel()
	budget := float64(atOnce)
	filled := time.Now()
	for {
		now, ended := time.Now(), context.Cause(ctx)
		budget = min(atOnce, budget+now.Sub(filled).Minutes()*perMinute)
		filled = now
		t, wait := e.next(now)
		if t != nil && budget >= 1 && sending.Err() == nil {
			budget--
			e.say(sending, t)
			continue
		}
		if t != nil {
			wait = time.Minute / perMinute
			e.putBack(t)
		}
		if ended != nil {
			return ended
		}
		e.sleep(ctx, wait)
	}
}

// sleep waits for a new event, or for d; 0 means only for a new event.
func (e *Events) sleep(ctx context.Context, d time.Duration) {
	var ring <-chan time.Time
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		ring = timer.C
	}
	select {
	case <-ring:
	case <-e.wake:
	case <-ctx.Done():
	}
}

// next removes the first event that may be sent now, or returns how long until one may.
func (e *Events) next(now time.Time) (*trackedEvent, time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	var wait time.Duration
	for i, t := range e.waiting {
		due := t.said.Add(sayAgain)
		if t.said.IsZero() || !now.Before(due) {
			e.waiting = append(e.waiting[:i:i], e.waiting[i+1:]...)
			t.queued = false
			return t, 0
		}
		if left := due.Sub(now); wait == 0 || left < wait {
			wait = left
		}
	}
	return nil, wait
}

func (e *Events) putBack(t *trackedEvent) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !t.queued {
		t.queued = true
		e.waiting = append([]*trackedEvent{t}, e.waiting...)
	}
}

// say sends one event. If that fails the next one of its kind is tried. Evicted has no next one, and
// is retried.
func (e *Events) say(ctx context.Context, t *trackedEvent) {
	e.mu.Lock()
	event, again := t.event, t.created
	if t.count > 1 {
		event.Series = &eventsv1.EventSeries{Count: t.count, LastObservedTime: metav1.NewMicroTime(t.seen)}
	}
	t.said = time.Now()
	e.mu.Unlock()
	var err error
	if again {
		err = e.api.PatchEvent(ctx, &event)
	} else {
		err = e.api.CreateEvent(ctx, &event)
	}
	if ctx.Err() != nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.last = nil
	if !again && apierrors.IsAlreadyExists(err) {
		err = nil // the answer to an earlier attempt was lost
	}
	if err != nil {
		e.failed++
		e.last = fmt.Errorf("send event %s: %w", event.Reason, err)
	}
	if t.event.Name != event.Name {
		return // one with a newer note has taken its place meanwhile
	}
	t.created = t.created || err == nil
	if err != nil {
		// An event that was deleted, or was never created, has to be created again.
		t.refused = !again || apierrors.IsNotFound(err)
		if t.failures++; !again && event.Reason == string(Evicted) && t.failures < maxAttempts && !t.queued && len(e.waiting) < maxWaiting {
			t.queued = true
			e.waiting = append(e.waiting, t)
		}
	}
}
