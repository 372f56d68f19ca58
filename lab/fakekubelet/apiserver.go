package fakekubelet

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// maxBody limits the body of a request.
const maxBody = 4 << 20

// apiServer answers like an API server that has one node. Its methods may be called from several
// goroutines.
type apiServer struct {
	// added is called for each new pod, by its key.
	added func(key string)

	mu sync.Mutex
	// guarded by mu
	version int64
	pods    map[string]*corev1.Pod // by namespace/name; a pod is replaced, never changed
	events  map[string]*corev1.Event
	node    corev1.Node
	// history has the changes for watches, the oldest first.
	history []change
	// news is closed at each change, and replaced.
	news chan struct{}
}

// change is one event of a watch.
type change struct {
	version int64
	Type    string
	Object  *corev1.Pod
}

// mostHistory limits how far back a watch can start; one that starts earlier lists again.
const mostHistory = 4096

func newAPIServer() *apiServer {
	return &apiServer{
		pods: map[string]*corev1.Pod{}, events: map[string]*corev1.Event{}, news: make(chan struct{}), version: 1,
		node: corev1.Node{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
			ObjectMeta: metav1.ObjectMeta{Name: NodeName, UID: newUID(), CreationTimestamp: metav1.Now(), ResourceVersion: "1"},
			Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "FakeKubelet"}}},
		},
	}
}

// newUID makes a random UUID, as the API server does.
func newUID() types.UID {
	var b [16]byte
	rand.Read(b[:])
	b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
	return types.UID(fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:]))
}

func key(namespace, name string) string { return namespace + "/" + name }

// pod returns a pod's present state, nil if there is none.
func (s *apiServer) pod(key string) *corev1.Pod {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pods[key]
}

// changed is closed at the next change.
func (s *apiServer) changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.news
}

// update replaces a pod by a changed copy, if its UID is still the same.
func (s *apiServer) update(key string, uid types.UID, do func(*corev1.Pod)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.pods[key]; old != nil && old.UID == uid {
		pod := old.DeepCopy()
		do(pod)
		s.pods[key] = pod
		s.notifyLocked("MODIFIED", pod)
	}
}

// remove deletes a pod.
func (s *apiServer) remove(key string, uid types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if pod := s.pods[key]; pod != nil && pod.UID == uid {
		delete(s.pods, key)
		s.notifyLocked("DELETED", pod.DeepCopy())
	}
}

func (s *apiServer) notifyLocked(kind string, pod *corev1.Pod) {
	s.version++
	pod.ResourceVersion = strconv.FormatInt(s.version, 10)
	s.history = append(s.history, change{s.version, kind, pod})
	if len(s.history) > mostHistory {
		s.history = slices.Clone(s.history[len(s.history)-mostHistory/2:])
	}
	close(s.news)
	s.news = make(chan struct{})
}

// handler answers the requests of cleave and the lab. ctx ends watches.
func (s *apiServer) handler(ctx context.Context) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) { answer(w, http.StatusOK, "ok") })
	mux.HandleFunc("GET /api/v1/pods", func(w http.ResponseWriter, r *http.Request) { s.list(ctx, w, r) })
	mux.HandleFunc("POST /api/v1/namespaces/{namespace}/pods", s.create)
	mux.HandleFunc("GET /api/v1/namespaces/{namespace}/pods/{name}", s.get)
	mux.HandleFunc("DELETE /api/v1/namespaces/{namespace}/pods/{name}", func(w http.ResponseWriter, r *http.Request) {
		var o metav1.DeleteOptions
		if r.ContentLength != 0 && !read(w, r, &o) {
			return
		}
		s.end(w, r, &o, "")
	})
	mux.HandleFunc("POST /api/v1/namespaces/{namespace}/pods/{name}/eviction", func(w http.ResponseWriter, r *http.Request) {
		var e policyv1.Eviction
		if read(w, r, &e) {
			s.end(w, r, e.DeleteOptions, "EvictionByEvictionAPI")
		}
	})
	mux.HandleFunc("GET /api/v1/nodes/{name}", func(w http.ResponseWriter, _ *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		answer(w, http.StatusOK, s.node)
	})
	mux.HandleFunc("PATCH /api/v1/nodes/{name}", s.patchNode)
	mux.HandleFunc("PATCH /api/v1/nodes/{name}/status", s.patchNode)
	const events = "/api/v1/namespaces/{namespace}/events"
	mux.HandleFunc("POST "+events, s.createEvent)
	mux.HandleFunc("PATCH "+events+"/{name}", s.patchEvent)
	mux.HandleFunc("GET "+events, s.listEvents)
	mux.HandleFunc("POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews", func(w http.ResponseWriter, r *http.Request) {
		var review authorizationv1.SelfSubjectAccessReview
		if read(w, r, &review) {
			review.Status.Allowed = true // it knows no roles
			answer(w, http.StatusCreated, review)
		}
	})
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		fail(w, http.StatusNotFound, metav1.StatusReasonNotFound, "the fake kubelet does not serve "+r.URL.Path)
	})
	return mux
}

// list answers with a list, or a watch.
func (s *apiServer) list(ctx context.Context, w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	if q.Get("sendInitialEvents") == "true" {
		// Like an old server: client-go then uses list.
		fail(w, http.StatusUnprocessableEntity, metav1.StatusReasonInvalid, "sendInitialEvents is not supported")
		return
	}
	if q.Get("watch") != "" && q.Get("watch") != "0" {
		s.watch(ctx, w, r)
		return
	}
	s.mu.Lock()
	list := corev1.PodList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "PodList"}, ListMeta: metav1.ListMeta{ResourceVersion: strconv.FormatInt(s.version, 10)}, Items: []corev1.Pod{}}
	for _, key := range slices.Sorted(maps.Keys(s.pods)) {
		list.Items = append(list.Items, *s.pods[key])
	}
	s.mu.Unlock()
	answer(w, http.StatusOK, list)
}

// bookmarkEvery is how often a watch gets a sign of life.
const bookmarkEvery = 30 * time.Second

func (s *apiServer) watch(ctx context.Context, w http.ResponseWriter, r *http.Request) {
	seen, err := strconv.ParseInt(r.URL.Query().Get("resourceVersion"), 10, 64)
	if err != nil {
		seen = 0
	}
	s.mu.Lock()
	late := len(s.history) > 0 && seen < s.history[0].version-1
	s.mu.Unlock()
	if late {
		fail(w, http.StatusGone, metav1.StatusReasonExpired, "the resource version is too old: list again")
		return
	}
	w.Header().Set("Content-Type", "application/json")
	out, flusher := json.NewEncoder(w), http.NewResponseController(w)
	bookmark := time.NewTicker(bookmarkEvery)
	defer bookmark.Stop()
	for {
		s.mu.Lock()
		news, version := s.news, s.version
		var changes []change
		for _, h := range s.history {
			if h.version > seen {
				changes = append(changes, h)
			}
		}
		s.mu.Unlock()
		seen = version
		for _, h := range changes {
			if err := out.Encode(map[string]any{"type": h.Type, "object": h.Object}); err != nil {
				return // the client has closed the watch
			}
		}
		if err := flusher.Flush(); err != nil {
			return
		}
		select {
		case <-news:
		case <-bookmark.C:
			mark := map[string]any{"apiVersion": "v1", "kind": "Pod", "metadata": map[string]any{"resourceVersion": strconv.FormatInt(seen, 10)}}
			if err := out.Encode(map[string]any{"type": "BOOKMARK", "object": mark}); err != nil {
				return
			}
		case <-r.Context().Done():
			return
		case <-ctx.Done():
			return
		}
	}
}

func (s *apiServer) create(w http.ResponseWriter, r *http.Request) {
	var pod corev1.Pod
	if !read(w, r, &pod) {
		return
	}
	pod.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}
	pod.Namespace, pod.UID, pod.CreationTimestamp = r.PathValue("namespace"), newUID(), metav1.Now()
	pod.Spec.NodeName = NodeName
	pod.Status = corev1.PodStatus{Phase: corev1.PodPending, QOSClass: corev1.PodQOSBestEffort}
	if pod.Name == "" || len(pod.Spec.Containers) == 0 {
		fail(w, http.StatusUnprocessableEntity, metav1.StatusReasonInvalid, "a pod needs a name and a container")
		return
	}
	id := key(pod.Namespace, pod.Name)
	s.mu.Lock()
	_, there := s.pods[id]
	if !there {
		s.pods[id] = &pod
		s.notifyLocked("ADDED", &pod)
	}
	s.mu.Unlock()
	if there {
		fail(w, http.StatusConflict, metav1.StatusReasonAlreadyExists, "pod "+id+" already exists")
		return
	}
	s.added(id)
	answer(w, http.StatusCreated, s.pod(id))
}

func (s *apiServer) get(w http.ResponseWriter, r *http.Request) {
	id := key(r.PathValue("namespace"), r.PathValue("name"))
	if pod := s.pod(id); pod != nil {
		answer(w, http.StatusOK, pod)
		return
	}
	fail(w, http.StatusNotFound, metav1.StatusReasonNotFound, "there is no pod "+id)
}

// end marks a pod for deletion. cause is the reason of a condition that reports it, empty for none.
func (s *apiServer) end(w http.ResponseWriter, r *http.Request, o *metav1.DeleteOptions, cause string) {
	id := key(r.PathValue("namespace"), r.PathValue("name"))
	pod := s.pod(id)
	if pod == nil {
		fail(w, http.StatusNotFound, metav1.StatusReasonNotFound, "there is no pod "+id)
		return
	}
	if o != nil && o.Preconditions != nil && o.Preconditions.UID != nil && *o.Preconditions.UID != pod.UID {
		fail(w, http.StatusConflict, metav1.StatusReasonConflict, fmt.Sprintf("pod %s has UID %s, not %s", id, pod.UID, *o.Preconditions.UID))
		return
	}
	grace := int64(30)
	switch {
	case o != nil && o.GracePeriodSeconds != nil:
		grace = *o.GracePeriodSeconds
	case pod.Spec.TerminationGracePeriodSeconds != nil:
		grace = *pod.Spec.TerminationGracePeriodSeconds
	}
	s.update(id, pod.UID, func(p *corev1.Pod) {
		if o != nil && len(o.DryRun) > 0 {
			return
		}
		if p.DeletionTimestamp == nil {
			now := metav1.Now()
			p.DeletionTimestamp, p.DeletionGracePeriodSeconds = &now, &grace
		}
		if cause != "" {
			p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: cause})
		}
	})
	answer(w, http.StatusCreated, metav1.Status{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}, Status: metav1.StatusSuccess})
}

// patchNode merges conditions by their type and replaces taints: the only patches that are used.
func (s *apiServer) patchNode(w http.ResponseWriter, r *http.Request) {
	var patch struct {
		Spec *struct {
			Taints []corev1.Taint `json:"taints"`
		} `json:"spec"`
		Status struct {
			Conditions []struct {
				corev1.NodeCondition
				Patch string `json:"$patch"`
			} `json:"conditions"`
		} `json:"status"`
	}
	if !read(w, r, &patch) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if patch.Spec != nil {
		s.node.Spec.Taints = patch.Spec.Taints
	}
	for _, p := range patch.Status.Conditions {
		s.node.Status.Conditions = slices.DeleteFunc(s.node.Status.Conditions, func(old corev1.NodeCondition) bool { return old.Type == p.Type })
		if p.Patch != "delete" {
			s.node.Status.Conditions = append(s.node.Status.Conditions, p.NodeCondition)
		}
	}
	s.version++
	s.node.ResourceVersion = strconv.FormatInt(s.version, 10)
	answer(w, http.StatusOK, s.node)
}

// mostEvents limits the events that are kept.
const mostEvents = 1000

func (s *apiServer) createEvent(w http.ResponseWriter, r *http.Request) {
	var e corev1.Event
	if !read(w, r, &e) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.events) >= mostEvents {
		fail(w, http.StatusTooManyRequests, metav1.StatusReasonTooManyRequests, "there are too many events")
		return
	}
	s.events[e.Name] = &e
	answer(w, http.StatusCreated, e)
}

func (s *apiServer) patchEvent(w http.ResponseWriter, r *http.Request) {
	var patch corev1.Event
	if !read(w, r, &patch) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.events[r.PathValue("name")]
	if old == nil {
		fail(w, http.StatusNotFound, metav1.StatusReasonNotFound, "there is no such event")
		return
	}
	e := old.DeepCopy()
	e.Count, e.LastTimestamp = patch.Count, patch.LastTimestamp
	s.events[e.Name] = e
	answer(w, http.StatusOK, e)
}

func (s *apiServer) listEvents(w http.ResponseWriter, _ *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := corev1.EventList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "EventList"}}
	for _, name := range slices.Sorted(maps.Keys(s.events)) {
		list.Items = append(list.Items, *s.events[name])
	}
	answer(w, http.StatusOK, list)
}

func read(w http.ResponseWriter, r *http.Request, to any) bool {
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody)).Decode(to); err != nil {
		fail(w, http.StatusBadRequest, metav1.StatusReasonBadRequest, "read the request: "+err.Error())
		return false
	}
	return true
}

func answer(w http.ResponseWriter, code int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(body) //nolint:errcheck // the client may have disconnected
}

// fail answers like an API server, so that clients can distinguish classes of errors.
func fail(w http.ResponseWriter, code int, reason metav1.StatusReason, message string) {
	answer(w, code, metav1.Status{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Status"}, Status: metav1.StatusFailure,
		Code: int32(code), Reason: reason, Message: message,
	})
}
