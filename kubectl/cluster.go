// Package kubectl is `kubectl cleave`. With the user's own rights it asks the gateway pods of the Helm
// chart through port-forwards; without the chart it asks the kubelets, or a short-lived pod of its
// own. It builds for Linux, macOS and Windows, so of this module it imports only
// what .golangci.yaml allows it.
package kubectl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/kube/lease"
)

const (
	nameLabel = "app.kubernetes.io/name"
	// gatewayLabel selects the chart's pods.
	gatewayLabel = nameLabel + "=cleave"
	// callLimit bounds one request, unless the client's configuration has a timeout. A long answer takes several.
	callLimit = time.Minute
)

// Cluster is a cluster, with or without the chart.
type Cluster struct {
	Debug DebugOptions
	// JSON has a node's status and du answered in JSON.
	JSON bool
	// NodeSelector restricts [Cluster.Disks] to the nodes with some labels.
	NodeSelector string
	// Limit is how long a node may work on an answer; 0 for the default.
	Limit time.Duration
	// EntriesPerSecond is the speed of [Cluster.Du]; 0 for the default.
	EntriesPerSecond int
	// KubectlFlags and PluginFlags are the words of the user's flags that printed commands repeat, so that they reach the same
	// cluster in the same way. kubectl itself has only the first.
	KubectlFlags, PluginFlags []string

	config *rest.Config
	api    rest.Interface
	// namespace is the chart's.
	namespace string
}

// Connect prepares the client of a cluster that may have the chart in a namespace.
func Connect(config *rest.Config, namespace string) (*Cluster, error) {
	calls := rest.CopyConfig(config)
	calls.Timeout = cmp.Or(config.Timeout, callLimit)
	api, err := lease.REST(calls)
	return &Cluster{config: config, api: api, namespace: namespace}, err
}

func get(ctx context.Context, r *rest.Request, into any) error {
	answer := r.Do(ctx)
	if err := answer.Error(); err != nil {
		return unanswered(err)
	}
	body, err := answer.Raw()
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}

// unanswered says what to do if an error is that of a silent API server.
func unanswered(err error) error {
	if silent, ok := errors.AsType[*url.Error](err); ok && (silent.Timeout() || errors.Is(silent, syscall.ECONNREFUSED)) {
		return fmt.Errorf("the API server does not answer (%w). On a node `cleave` works without it", silent.Err)
	}
	return err
}

// errMayNot begins the error for a missing right.
var errMayNot = errors.New("you may not")

// forbidden says whether the API server has refused something. A refused stream has the server's words, but not its status.
func forbidden(err error) bool {
	return apierrors.IsForbidden(err) || err != nil && strings.Contains(err.Error(), " is forbidden: ")
}

// refused says which right for the chart is missing, if that is what an error is about.
func (c *Cluster) refused(what string, err error) error {
	if forbidden(err) {
		return c.mayNot(what)
	}
	return fmt.Errorf("%s in namespace %s: %w", what, c.namespace, err)
}

func (c *Cluster) mayNot(what string) error {
	return fmt.Errorf("%w %s in namespace %s: ask for the role cleave-viewer there, or name the chart's namespace with --cleave-namespace", errMayNot, what, c.namespace)
}

// forwardTo is the way to one of the chart's pods.
func (c *Cluster) forwardTo(pod corev1.Pod) forward {
	return forward{cluster: c, pod: pod, port: gateway.ReportsPort, refused: c.refused}
}

func (c *Cluster) node(ctx context.Context, name string) (*corev1.Node, error) {
	var node corev1.Node
	switch err := get(ctx, c.api.Get().Prefix("api", "v1").Resource("nodes").Name(name), &node); {
	case apierrors.IsNotFound(err):
		return nil, fmt.Errorf("there is no node %q: `kubectl cleave` lists the nodes", name)
	case forbidden(err):
		return nil, fmt.Errorf("%w get nodes: ask for a cluster role that may", errMayNot)
	case err != nil:
		return nil, fmt.Errorf("get node %s: %w", name, err)
	}
	return &node, nil
}

// podsOn lists a node's pods that have not ended, of one namespace or without one of all.
func (c *Cluster) podsOn(ctx context.Context, namespace, node string) ([]podusage.Object, error) {
	var list struct{ Items []podusage.Object }
	selector := fields.OneTermEqualSelector("spec.nodeName", node).String() + ",status.phase!=Succeeded,status.phase!=Failed"
	err := get(ctx, c.api.Get().Prefix("api", "v1").NamespaceIfScoped(namespace, namespace != "").Resource("pods").Param("fieldSelector", selector), &list)
	return list.Items, err
}

// Names lists "nodes", or a namespace's "pods", for completion. It is empty if they can't be listed at once.
func (c *Cluster) Names(ctx context.Context, namespace, resource string) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	var list metav1.PartialObjectMetadataList
	r := c.api.Get().Prefix("api", "v1").NamespaceIfScoped(namespace, namespace != "").Resource(resource)
	if get(ctx, r.SetHeader("Accept", "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"), &list) != nil {
		return nil
	}
	for _, item := range list.Items {
		names = append(names, item.Name)
	}
	return names
}

// errNoPod says that a namespace has no pod of a name.
var errNoPod = errors.New("has no pod")

// nodeOf finds the node of a pod.
func (c *Cluster) nodeOf(ctx context.Context, namespace, name string) (string, error) {
	var p corev1.Pod
	err := get(ctx, c.api.Get().Prefix("api", "v1").Namespace(namespace).Resource("pods").Name(name), &p)
	switch {
	case apierrors.IsNotFound(err):
		return "", fmt.Errorf("namespace %s %w %s: name its namespace with -n, or the node of a pod that is gone with --node", namespace, errNoPod, name)
	case apierrors.IsForbidden(err):
		return "", fmt.Errorf("%w get pods in namespace %s: name the pod's node with --node", errMayNot, namespace)
	case err != nil:
		return "", fmt.Errorf("find the node of pod %s/%s: %w", namespace, name, err)
	case p.Spec.NodeName == "":
		return "", fmt.Errorf("pod %s/%s is on no node yet", namespace, name)
	}
	return p.Spec.NodeName, nil
}
