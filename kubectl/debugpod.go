package kubectl

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
)

const (
	// startWithin is how long the pod may take to start, which is how long a kubelet waits for one call of the runtime.
	startWithin = 2 * time.Minute
	// pullWithin is that for a pod that may pull its image: a kubelet pulls one at a time, and the one before may have 30 GB.
	pullWithin = 15 * time.Minute
	// sendWithin is how long it may then take to get its program and to listen.
	sendWithin = 5 * time.Minute
	// slowStart is when the user is told that it takes longer than usual.
	slowStart = 10 * time.Second
	pollEvery = 250 * time.Millisecond
	// heartbeatEvery is how often the pod is told that the plugin is still there.
	heartbeatEvery = 250 * time.Millisecond
	// removeWithin bounds the request that removes the Job.
	removeWithin = 10 * time.Second
)

// DebugOptions are the settings of the short-lived pod that answers for a node without the chart.
type DebugOptions struct {
	// Namespace is empty for the default.
	Namespace string
	// Image and Program are as the flags of these names say; both may be empty.
	Image, Program string
	// Always starts the pod even if the chart has one on the node.
	Always bool
	// Overcommit has the pod request no memory, for a node whose memory is all requested.
	Overcommit bool
	// Notice is told what the pod may do.
	Notice io.Writer
}

// errNotStarted says that the node can't run the pod, although the cluster accepts it.
var errNotStarted = errors.New("no pod was started")

// errNoMachine says that cleave can't run on a node in any form.
var errNoMachine = errors.New("cleave can't run there")

// errImage says that the pod has not started, but might with another image.
var errImage = fmt.Errorf("%w", errNotStarted)

// errEvicted says that the kubelet has refused the pod for DiskPressure.
var errEvicted = fmt.Errorf("%w: the kubelet has refused it", errNotStarted)

// startDebugPod starts the pod on a node, and returns when it answers. The caller has to call end, unless there is an
// error. The cluster removes the pod by itself if this process can't. spec says what the pod is for; the rest is filled in.
func (c *Cluster) startDebugPod(ctx context.Context, name string, spec debugSpec) (_ forward, end func(), _ error) {
	node, err := c.node(ctx, name)
	if err != nil {
		return forward{}, nil, err
	}
	if virtual(node) {
		return forward{}, nil, fmt.Errorf("node %s is virtual, and %w", node.Name, errNoMachine)
	}
	if system := node.Status.NodeInfo.OperatingSystem; system != "linux" {
		return forward{}, nil, fmt.Errorf("node %s runs %s, and %w", node.Name, system, errNoMachine)
	}
	if err := c.kubeletAnswers(ctx, node); err != nil {
		return forward{}, nil, err
	}
	spec.node, spec.critical, spec.port = node, underPressure(node), 20000+mathrand.IntN(10000)
	spec.overcommit, spec.limit = c.Debug.Overcommit, cmp.Or(c.Limit, DefaultLimit)
	var ofChart error
	if chart := spec.chart; chart != nil && c.Debug.Image == "" && c.Debug.Program == "" {
		// The chart's namespace has the secrets for its image, and any quota that a critical pod needs.
		beside := spec
		beside.namespace = cmp.Or(c.Debug.Namespace, chart.Namespace)
		if beside.image = imageOf(*chart, beside.namespace); beside.namespace == chart.Namespace && critical(chart) {
			beside.criticalClass = chart.Spec.PriorityClassName
		}
		f, end, err := c.admitDebugPod(ctx, &beside)
		if err == nil || ctx.Err() != nil || errors.Is(err, errNotStarted) && !errors.Is(err, errImage) {
			return f, end, err
		}
		ofChart = fmt.Errorf("with the chart's image: %w", err) // it may be too old, or its namespace closed to this user
	}
	f, end, err := c.tryImages(ctx, spec)
	if err != nil && ofChart != nil {
		err = fmt.Errorf("%w\nwithout it: %w", ofChart, err)
	}
	return f, end, err
}

// tryImages runs the pod with the first image that the node can use.
func (c *Cluster) tryImages(ctx context.Context, spec debugSpec) (f forward, end func(), err error) {
	var images []podImage
	spec.namespace = cmp.Or(c.Debug.Namespace, metav1.NamespaceSystem)
	if images, spec.program, err = c.imagesAndProgram(ctx, spec); err != nil {
		return forward{}, nil, err
	}
	for i, image := range images {
		spec.image = image
		if f, end, err = c.admitDebugPod(ctx, &spec); !errors.Is(err, errImage) || i == len(images)-1 {
			break
		}
		fmt.Fprintf(c.Debug.Notice, "The pod did not start with the image %s. Trying %s.\n", image.name, images[i+1].name)
	}
	return f, end, err
}

// admitDebugPod runs the pod, and makes it a critical one if the kubelet refuses it otherwise.
func (c *Cluster) admitDebugPod(ctx context.Context, spec *debugSpec) (forward, func(), error) {
	f, end, err := c.runDebugPod(ctx, *spec)
	if errors.Is(err, errEvicted) && !spec.critical { // the node's condition lags behind the kubelet
		spec.critical = true
		return c.runDebugPod(ctx, *spec)
	}
	return f, end, err
}

func (c *Cluster) runDebugPod(ctx context.Context, spec debugSpec) (_ forward, _ func(), err error) {
	refused := func(what string, err error) error { return debugRefused(spec.namespace, what, err) }
	job, err := c.createJob(ctx, spec)
	if err != nil {
		return forward{}, nil, err
	}
	fmt.Fprintln(c.Debug.Notice, spec.notice(job))
	attached, detach := context.WithCancel(context.WithoutCancel(ctx)) // a prune reports its outcome after Ctrl-C
	remove := func() { detach(); c.remove(ctx, job) }
	defer func() {
		if err != nil {
			remove()
		}
	}()
	f := forward{cluster: c, port: fmt.Sprint(spec.port), token: rand.Text(), input: make(chan string, 2), refused: refused}
	if f.pod, err = c.awaitRunning(ctx, job, spec.image.pull); err != nil {
		return forward{}, nil, err
	}
	detached := make(chan error, 1)
	go func() { detached <- c.attach(attached, f, spec.program) }() // ends with end
	var unanswered error
	err = wait.PollUntilContextTimeout(ctx, pollEvery, sendWithin, false, func(ctx context.Context) (bool, error) {
		select {
		case err := <-detached:
			return false, err
		default:
		}
		if _, unanswered = f.get(ctx, gateway.ReadyPath, nil); errors.Is(unanswered, errMayNot) {
			return false, unanswered
		}
		return unanswered == nil, nil
	})
	if wait.Interrupted(err) && ctx.Err() == nil {
		err = fmt.Errorf("the pod has not answered within %s: %w", sendWithin, cmp.Or(unanswered, err))
	}
	return f, func() {
		// What a killed pod has cached would count as used by all pods. One that runs a command frees it before that ends.
		if spec.prune == nil && spec.command == nil {
			ending, cancel := context.WithTimeout(attached, stopWithin)
			defer cancel()
			_, _ = f.get(ending, gateway.EndPath, nil) //nolint:errcheck // an older cleave can't
		}
		remove()
	}, err
}

func jobs(r *rest.Request, namespace string) *rest.Request {
	return r.AbsPath("/apis/batch/v1/namespaces", namespace, "jobs")
}

// create sends an object, and replaces it with what the API server has made of it.
func create(ctx context.Context, r *rest.Request, object any) error {
	body, err := json.Marshal(object)
	if err != nil {
		return err
	}
	return get(ctx, r.SetHeader("Content-Type", "application/json").Body(body), object)
}

// createJob creates the Job if the cluster would accept its pod, which it otherwise reports only in an event, and if that
// pod would displace no other.
func (c *Cluster) createJob(ctx context.Context, spec debugSpec) (*batchv1.Job, error) {
	job := spec.job()
	pod := corev1.Pod{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}, ObjectMeta: *job.ObjectMeta.DeepCopy(), Spec: *job.Spec.Template.Spec.DeepCopy()}
	if err := create(ctx, c.api.Post().AbsPath("/api/v1/namespaces", job.Namespace, "pods").Param("dryRun", metav1.DryRunAll), &pod); err != nil {
		return nil, debugRefused(job.Namespace, "create a pod", err)
	}
	for began := time.Now(); ; <-time.After(pollEvery) {
		counted, err := c.hasRoom(ctx, spec.node, &pod)
		if err = cmp.Or(context.Cause(ctx), err); err != nil {
			return nil, err
		}
		if critical(&pod) {
			job.Name = nameForRoom(spec.node.Name, counted)
		}
		creating, cancel := context.WithTimeout(context.WithoutCancel(ctx), callLimit) // so that it can be removed after Ctrl-C
		err = create(creating, jobs(c.api.Post(), job.Namespace), job)
		switch cancel(); {
		case err == nil:
			return job, nil
		case !apierrors.IsAlreadyExists(err):
			return nil, debugRefused(job.Namespace, "create a Job", err)
		case time.Since(began) > startWithin:
			return nil, fmt.Errorf("%w: the Job %s/%s of another command is still in the way: wait for that, or delete it", errNotStarted, job.Namespace, job.Name)
		}
	}
}

// debugRefused says what is needed if the cluster refuses something for the pod.
func debugRefused(namespace, what string, err error) error {
	const other = "or name another namespace with --debug-namespace"
	switch text := err.Error(); {
	case strings.Contains(text, "insufficient quota to match these scopes"): // limitedResources of the ResourceQuota admission, as on GKE
		return fmt.Errorf("under DiskPressure the pod has to be a critical one, and namespace %s has no ResourceQuota for that priority class: add one, or give --debug-namespace kube-system", namespace)
	case strings.Contains(text, "violates PodSecurity"):
		return fmt.Errorf("the Pod Security level of namespace %s forbids a pod that reads the node: allow privileged pods to all its users with the label pod-security.kubernetes.io/enforce=privileged, %s", namespace, other)
	case strings.Contains(text, " cannot ") && forbidden(err): // RBAC's wording; admission refuses with the same status
		return fmt.Errorf("%w %s in namespace %s: ask for a role there that may create and delete jobs, create and list pods, and create pods/attach and pods/portforward, %s", errMayNot, what, namespace, other)
	case apierrors.IsNotFound(err) && strings.HasPrefix(text, "namespaces "):
		return fmt.Errorf("there is no namespace %s: name another one with --debug-namespace", namespace)
	case forbidden(err):
		return fmt.Errorf("%s in namespace %s: %w; ask for an exemption from that policy, %s", what, namespace, err, other)
	}
	return fmt.Errorf("%s in namespace %s: %w", what, namespace, err)
}

// remove deletes the Job and its pod, also after ctx has ended.
func (c *Cluster) remove(ctx context.Context, job *batchv1.Job) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeWithin)
	defer cancel()
	options := fmt.Appendf(nil, `{"propagationPolicy": %q, "preconditions": {"uid": %q}}`, metav1.DeletePropagationBackground, job.UID)
	err := jobs(c.api.Delete(), job.Namespace).Suffix(job.Name).SetHeader("Content-Type", "application/json").Body(options).Do(ctx).Error()
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) && !forbidden(err) {
		fmt.Fprintf(c.Debug.Notice, "The Job %s/%s was not deleted (%v). Its pod ends by itself, and the cluster then removes both.\n", job.Namespace, job.Name, err)
	}
}

// awaitRunning waits until the Job's pod runs, or will not.
func (c *Cluster) awaitRunning(ctx context.Context, job *batchv1.Job, pulls bool) (pod corev1.Pod, _ error) {
	warning, within, why := "", startWithin, "containerd may hang"
	var waiting podstart.Wait
	if pulls {
		within, why = pullWithin, "its image may wait for another pull, or containerd may hang"
	}
	defer time.AfterFunc(slowStart, func() {
		fmt.Fprintf(c.Debug.Notice, "The pod has not started yet; %s. Waiting for up to %s. On the node itself `cleave` works even then.\n", why, within)
	}).Stop()
	err := wait.PollUntilContextTimeout(ctx, pollEvery, within, false, func(ctx context.Context) (bool, error) {
		var list corev1.PodList
		if err := get(ctx, c.api.Get().AbsPath("/api/v1/namespaces", job.Namespace, "pods").Param("labelSelector", batchv1.ControllerUidLabel+"="+string(job.UID)), &list); err != nil {
			return false, debugRefused(job.Namespace, "list pods", err)
		}
		if len(list.Items) == 0 {
			warning = cmp.Or(c.lastWarning(ctx, job.ObjectMeta), "the Job controller has made no pod")
			return false, nil
		}
		if pod = list.Items[0]; pod.Status.Phase == corev1.PodRunning {
			return true, nil
		}
		waiting = podstart.Wait{Pod: pod.Namespace + "/" + pod.Name, Since: time.Now(), Error: c.lastWarning(ctx, pod.ObjectMeta)}
		warning = cmp.Or(waiting.Error, "its kubelet has not reported on it")
		return false, notStarting(pod, warning)
	})
	if wait.Interrupted(err) || errors.Is(err, context.DeadlineExceeded) {
		err = cmp.Or(context.Cause(ctx), fmt.Errorf("%w within %s: %s", errNotStarted, within, warning))
	}
	if err != nil && waiting.Error != "" {
		err = waitError{err, waiting}
	}
	return pod, err
}

// waitError is the error of a pod that has not started, with the kubelet's last warning about it.
type waitError struct {
	error
	wait podstart.Wait
}

func (e waitError) Unwrap() error { return e.error }

// notStarting says why a pod will not run; nil while it still may.
func notStarting(pod corev1.Pod, warning string) error {
	switch {
	case pod.Status.Reason == "Evicted":
		return fmt.Errorf("%w: %s", errEvicted, pod.Status.Message)
	case strings.HasPrefix(pod.Status.Reason, "OutOf"):
		return noRoom(pod.Spec.NodeName, corev1.ResourceName(strings.TrimPrefix(pod.Status.Reason, "OutOf")), pod.Status.Message)
	case pod.Status.Reason != "":
		return fmt.Errorf("%w: %s", errNotStarted, pod.Status.Message)
	case strings.Contains(warning, "no space left on device"):
		return fmt.Errorf("%w: the node's disk has no space left, not even for root", errNotStarted)
	case slices.Contains([]podstart.Cause{podstart.Storage, podstart.Store}, podstart.Wait{Error: warning}.Cause()):
		return fmt.Errorf("%w: %s", errNotStarted, warning)
	case strings.Contains(warning, "hostPath type check failed"):
		return fmt.Errorf("%w: the node lacks the files of a shell; name cleave's image with --image", errNotStarted)
	}
	for _, s := range pod.Status.ContainerStatuses {
		if ended := s.State.Terminated; ended != nil {
			return fmt.Errorf("%w: %s; name cleave's image with --image, or give --program as well for another image", errImage, cmp.Or(strings.TrimSpace(ended.Message), ended.Reason))
		}
		if w := s.State.Waiting; w != nil && w.Reason != "ContainerCreating" {
			return fmt.Errorf("%w: %s: %s; --image names another image", errImage, w.Reason, w.Message)
		}
	}
	return nil
}

// lastWarning is the last such event of an object; empty if there is none, or it can't be read.
func (c *Cluster) lastWarning(ctx context.Context, of metav1.ObjectMeta) string {
	var events corev1.EventList
	r := c.api.Get().AbsPath("/api/v1/namespaces", of.Namespace, "events").Param("fieldSelector", "type=Warning,involvedObject.uid="+string(of.UID))
	if get(ctx, r, &events) != nil || len(events.Items) == 0 {
		return ""
	}
	return events.Items[len(events.Items)-1].Message
}

// attach sends the program to the pod, and then heartbeats until ctx ends. The error says why it has ended.
func (c *Cluster) attach(ctx context.Context, f forward, program []byte) error {
	at := c.api.Post().AbsPath("/api/v1/namespaces", f.pod.Namespace, "pods", f.pod.Name, "attach").
		Param("container", debugContainer).Param("stdin", "true").Param("stderr", "true").URL()
	websocket, errWebsocket := remotecommand.NewWebSocketExecutor(c.config, http.MethodGet, at.String())
	spdy, errSPDY := remotecommand.NewSPDYExecutor(c.config, http.MethodPost, at)
	if err := errors.Join(errWebsocket, errSPDY); err != nil {
		return err
	}
	stdin := bytes.NewReader(program)
	executor, err := remotecommand.NewFallbackExecutor(websocket, spdy, func(error) bool { return ctx.Err() == nil && stdin.Len() == len(program) })
	if err != nil {
		return err
	}
	var said strings.Builder
	beats := heartbeats{done: ctx.Done(), input: f.input, line: "\n" + gateway.HeartbeatPrefix + f.token + "\n"}
	if err := executor.StreamWithContext(ctx, remotecommand.StreamOptions{Stdin: io.MultiReader(stdin, beats), Stderr: &said}); err != nil {
		return f.refused("attach to a pod", err)
	}
	if strings.Contains(said.String(), "unknown command") {
		return errors.New("the cleave that the pod got is older than this plugin: name the one from the plugin's archive with --program, or its image with --image")
	}
	return fmt.Errorf("the pod has ended: %s", cmp.Or(strings.TrimSpace(said.String()), "it gave no reason"))
}

// heartbeats reads as one line again and again, with pauses, until done is closed. The lines of input come in between.
type heartbeats struct {
	done  <-chan struct{}
	input <-chan string
	line  string
}

func (h heartbeats) Read(b []byte) (int, error) {
	select {
	case <-h.done:
		return 0, io.EOF
	case line := <-h.input:
		return copy(b, line+"\n"), nil
	case <-time.After(heartbeatEvery):
		return copy(b, h.line), nil
	}
}
