package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/types"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"

	"github.com/cleave-cri/cleave/internal/lib/bounded"
)

const (
	// callLimit bounds one call, except watches: a hard eviction has no time for a server that does
	// not answer.
	callLimit = 5 * time.Second
	// listLimit bounds the list of this node's pods.
	listLimit = 30 * time.Second
	// maxAnswer bounds an answer: 250 pods of 1 MiB, more than the API server stores.
	maxAnswer = 256 << 20
	// queriesPerSecond and queriesAtOnce bound this node's requests to the API server, whatever
	// happens here.
	queriesPerSecond, queriesAtOnce = 10, 30
)

// ConnectOptions say how to connect to the API server, and with which identity.
type ConnectOptions struct {
	// Kubeconfig is a file such as the kubelet's, with the node's identity. Its certificate and
	// token are reread when their files change. Empty means the service account of the pod that
	// this process runs in. A credential plugin that it names is run only if only root can have
	// written that: ErrOthersWrite.
	Kubeconfig string
	// ServiceAccount says that the kubeconfig has a service account's identity, or any other than
	// the node's.
	ServiceAccount bool
	// Node is the name of this node. Required.
	Node string
	// UserAgent appears in the API server's audit log.
	UserAgent string
}

// Client makes the calls to the API server that cleave needs. It has no state but connections.
type Client struct {
	node           string
	serviceAccount bool
	runsProgram    bool
	core           rest.Interface
}

// coreV1 is the group and version of pods and nodes.
var coreV1 = schema.GroupVersion{Version: "v1"}

// NewClient prepares a client. It makes no call yet.
func NewClient(o ConnectOptions) (*Client, error) {
	if o.Node == "" {
		return nil, errors.New("create a client for the API server: the name of this node is unknown")
	}
	c := &Client{node: o.Node, serviceAccount: o.Kubeconfig == "" || o.ServiceAccount}
	var cfg *rest.Config
	var err error
	if o.Kubeconfig == "" {
		cfg, err = rest.InClusterConfig()
		if err != nil {
			return nil, fmt.Errorf("find the service account of this pod: %w; outside of a pod, name a kubeconfig", err)
		}
	} else {
		if _, err := os.Stat(o.Kubeconfig); err != nil {
			return nil, fmt.Errorf("read a kubeconfig: %w", err)
		}
		cfg, err = readKubeconfig(o.Kubeconfig)
		if err != nil {
			return nil, fmt.Errorf("read kubeconfig %s: %w", o.Kubeconfig, err)
		}
		if cfg.ExecProvider != nil {
			if err := mayRun(o.Kubeconfig, cfg.ExecProvider.Command); err != nil {
				return nil, fmt.Errorf("read kubeconfig %s: it names a program to run, %q: %w", o.Kubeconfig, cfg.ExecProvider.Command, err)
			}
		}
	}
	return newClient(c, cfg, o.UserAgent)
}

// NewClientFor is NewClient for a configuration of client-go's. serviceAccount says that it has a
// service account's identity, which may set taints if it has the right; a node's own identity never
// may (NodeRestriction).
func NewClientFor(cfg *rest.Config, node string, serviceAccount bool) (*Client, error) {
	return newClient(&Client{node: node, serviceAccount: serviceAccount}, rest.CopyConfig(cfg), cfg.UserAgent)
}

func newClient(c *Client, cfg *rest.Config, agent string) (*Client, error) {
	scheme := apiruntime.NewScheme()
	scheme.AddKnownTypeWithName(coreV1.WithKind("Pod"), &wirePod{})
	scheme.AddKnownTypeWithName(coreV1.WithKind("PodList"), &wirePodList{})
	scheme.AddKnownTypeWithName(coreV1.WithKind("Node"), &wireNode{})
	metav1.AddToGroupVersion(scheme, coreV1)
	cfg.APIPath, cfg.GroupVersion = "/api", &coreV1
	cfg.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	cfg.ContentType, cfg.AcceptContentTypes = apiruntime.ContentTypeJSON, apiruntime.ContentTypeJSON
	cfg.UserAgent, c.runsProgram = agent, cfg.ExecProvider != nil
	cfg.QPS, cfg.Burst, cfg.RateLimiter = queriesPerSecond, queriesAtOnce, nil
	cfg.Timeout = 0 // it would end watches; each call has its own timeout
	if file := cfg.BearerTokenFile; file != "" {
		// client-go alone would read the file once a minute, even after a 401.
		cfg.BearerToken, cfg.BearerTokenFile = "", ""
		cfg.Wrap(transport.ResettableTokenSourceWrapTransport(transport.NewCachedFileTokenSource(file)))
	}
	cfg.Wrap(func(next http.RoundTripper) http.RoundTripper { // the decoder of a watch bounds each event
		return bounded.Transport{Next: next, Bytes: maxAnswer, Endless: func(r *http.Request) bool { return r.URL.Query().Get("watch") != "" }}
	})
	cfg.WarningHandler = rest.NoWarnings{}
	var err error
	if c.core, err = rest.RESTClientFor(cfg); err != nil {
		return nil, fmt.Errorf("create a client for the API server: %w", err)
	}
	return c, nil
}

// Node is the name of this node.
func (c *Client) Node() string { return c.node }

// REST is for requests that the plugin makes too, with another client.
func (c *Client) REST() rest.Interface { return c.core }

// RunsProgram says whether its credentials come from a program, which delays the first request.
func (c *Client) RunsProgram() bool { return c.runsProgram }

// ServiceAccount says whether the identity is a service account's, not the node's.
func (c *Client) ServiceAccount() bool { return c.serviceAccount }

// ofThisNode restricts every request for pods: other nodes' pods are never requested, and the Node
// authorizer would not allow it.
func (c *Client) ofThisNode(o metav1.ListOptions) metav1.ListOptions {
	o.FieldSelector = fields.OneTermEqualSelector("spec.nodeName", c.node).String()
	return o
}

func (c *Client) listPods(ctx context.Context, o metav1.ListOptions) (*wirePodList, error) {
	ctx, cancel := context.WithTimeout(ctx, listLimit)
	defer cancel()
	var out wirePodList
	o = c.ofThisNode(o)
	err := c.core.Get().Resource("pods").VersionedParams(&o, metav1.ParameterCodec).MaxRetries(0).Do(ctx).Into(&out)
	return &out, err
}

func (c *Client) watchPods(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	o = c.ofThisNode(o)
	o.Watch = true
	body, err := c.core.Get().Resource("pods").VersionedParams(&o, metav1.ParameterCodec).MaxRetries(0).Stream(ctx)
	switch {
	case utilnet.IsProbableEOF(err), utilnet.IsTimeout(err):
		return watch.NewEmptyWatch(), nil // the reflector then resumes the watch, and need not list
	case err != nil:
		return nil, err
	}
	return watchPodEvents(body), nil
}

// call makes one request and decodes the answer, unless out is nil. It never retries: only its
// caller knows whether that is safe.
func call(ctx context.Context, r *rest.Request, body, out any) error {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return err
		}
		r = r.Body(data)
	}
	answer := r.MaxRetries(0).Do(ctx)
	// Only Error reads the status in an answer; Raw returns just the number.
	if err := answer.Error(); err != nil || out == nil {
		return err
	}
	data, err := answer.Raw()
	if err != nil {
		return err
	}
	if err := json.Unmarshal(data, out); err != nil {
		return fmt.Errorf("read the API server's answer: %w", err)
	}
	return nil
}

// Pod gets the present state of one pod.
func (c *Client) Pod(ctx context.Context, namespace, name string) (*Pod, error) {
	var w wirePod
	if err := call(ctx, c.core.Get().Namespace(namespace).Resource("pods").Name(name), nil, &w); err != nil {
		return nil, err
	}
	return w.pod(SourceAPIServer)
}

// NodeObject gets this node from the API server.
func (c *Client) NodeObject(ctx context.Context) (*corev1.Node, error) {
	var out corev1.Node
	if err := call(ctx, c.core.Get().Resource("nodes").Name(c.node), nil, &out); err != nil {
		return nil, err
	}
	return &out, nil
}

// PatchCondition sets one condition of this node; the others stay, since conditions are merged by
// type.
func (c *Client) PatchCondition(ctx context.Context, condition corev1.NodeCondition) error {
	body := map[string]any{"status": map[string]any{"conditions": []corev1.NodeCondition{condition}}}
	return call(ctx, c.core.Patch(types.StrategicMergePatchType).Resource("nodes").Name(c.node).SubResource("status"), body, nil)
}

// DropCondition removes a condition of this node.
func (c *Client) DropCondition(ctx context.Context, kind corev1.NodeConditionType) error {
	body := map[string]any{"status": map[string]any{"conditions": []any{map[string]any{"type": kind, "$patch": "delete"}}}}
	return call(ctx, c.core.Patch(types.StrategicMergePatchType).Resource("nodes").Name(c.node).SubResource("status"), body, nil)
}

// PatchTaints replaces the taints of this node, if it still has that resource version: the list
// can't be merged.
func (c *Client) PatchTaints(ctx context.Context, resourceVersion string, taints []corev1.Taint) error {
	body := map[string]any{
		"metadata": map[string]any{"resourceVersion": resourceVersion},
		"spec":     map[string]any{"taints": taints},
	}
	return call(ctx, c.core.Patch(types.MergePatchType).Resource("nodes").Name(c.node), body, nil)
}

// Cordon marks this node as unschedulable, unless it is already. With false it takes back only such a mark of its own.
func (c *Client) Cordon(ctx context.Context, on bool) error {
	const key = "cleave-cri.github.io/cordoned"
	n, err := c.NodeObject(ctx)
	if err != nil || on && n.Spec.Unschedulable || !on && n.Annotations[key] == "" {
		return err
	}
	var mark *string
	if on {
		mark = new("true")
	}
	body := map[string]any{
		"metadata": map[string]any{"annotations": map[string]any{key: mark}},
		"spec":     map[string]any{"unschedulable": on},
	}
	return call(ctx, c.core.Patch(types.MergePatchType).Resource("nodes").Name(c.node), body, nil)
}

// May asks whether this identity has a right. An error means that this is unknown.
func (c *Client) May(ctx context.Context, what authorizationv1.ResourceAttributes) (bool, error) {
	body := authorizationv1.SelfSubjectAccessReview{
		TypeMeta: metav1.TypeMeta{APIVersion: "authorization.k8s.io/v1", Kind: "SelfSubjectAccessReview"},
		Spec:     authorizationv1.SelfSubjectAccessReviewSpec{ResourceAttributes: &what},
	}
	var out authorizationv1.SelfSubjectAccessReview
	if err := call(ctx, c.core.Post().AbsPath("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"), body, &out); err != nil {
		return false, err
	}
	if out.Status.EvaluationError != "" && !out.Status.Allowed {
		return false, fmt.Errorf("the API server could not check the permission: %s", out.Status.EvaluationError)
	}
	return out.Status.Allowed, nil
}

// Denied says whether an error means that the identity lacks a right, or is no longer accepted.
func Denied(err error) bool { return apierrors.IsForbidden(err) || apierrors.IsUnauthorized(err) }
