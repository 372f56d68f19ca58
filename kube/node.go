package kube

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	apiruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

// PauseKey is the label or annotation of a node that makes cleave delete nothing and evict no pod
// there, with any value but "false".
const PauseKey = "cleave-cri.github.io/pause"

const (
	// nodeAgain is the pause after a watch of the node; nodeEvery is how often the node is polled if it may not be watched.
	nodeAgain = 5 * time.Second
	nodeEvery = 30 * time.Second
	// nodeWatch is the shortest duration of a watch, which is at most half as much again.
	nodeWatch = 5 * time.Minute
)

// wireNode is the decoded part of a node: only its marks.
type wireNode struct {
	metav1.TypeMeta
	Metadata struct {
		Name        string            `json:"name"`
		Labels      map[string]string `json:"labels"`
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
}

var _ apiruntime.Object = (*wireNode)(nil)

// DeepCopyObject implements [apiruntime.Object]. None is ever changed.
func (n *wireNode) DeepCopyObject() apiruntime.Object { c := *n; return &c }

// paused is the mark that requests a pause, empty without one.
func (n *wireNode) paused() string {
	for kind, marks := range map[string]map[string]string{"label": n.Metadata.Labels, "annotation": n.Metadata.Annotations} {
		if value, ok := marks[PauseKey]; ok && !strings.EqualFold(value, "false") {
			return fmt.Sprintf("%s %s of node %s", kind, PauseKey, n.Metadata.Name)
		}
	}
	return ""
}

// WatchPause reports which mark of this node requests a pause, empty without one: at once, and at
// each change, until ctx ends. An error means that this is unknown at the moment; it then retries.
func (c *Client) WatchPause(ctx context.Context, tell func(mark string, err error)) {
	var outage outage
	for ; ctx.Err() == nil; outage.wait(ctx) {
		again := nodeAgain
		err := c.watchNode(ctx, tell)
		if Denied(err) || apierrors.IsNotFound(err) || apierrors.IsMethodNotSupported(err) {
			// A service account may have the right to get nodes but not to watch them.
			var n wireNode
			if err = call(ctx, c.core.Get().Resource("nodes").Name(c.node).Param("resourceVersion", "0"), nil, &n); err == nil {
				tell(n.paused(), nil)
			}
			again = nodeEvery
		}
		if outage.note(err); err != nil && ctx.Err() == nil {
			tell("", fmt.Errorf("get this node's labels and annotations from the API server: %w", err))
		}
		select {
		case <-time.After(again/2 + rand.N(again)): // so that nodes don't all ask at once
		case <-ctx.Done():
		}
	}
}

// watchNode watches the node for some minutes. The first event is its present state.
func (c *Client) watchNode(ctx context.Context, tell func(mark string, err error)) error {
	limit := nodeWatch + rand.N(nodeWatch/2)
	seconds := int64(limit / time.Second)
	ctx, cancel := context.WithTimeout(ctx, limit+callLimit) // in case the server ignores the timeout
	defer cancel()
	o := metav1.ListOptions{Watch: true, FieldSelector: fields.OneTermEqualSelector("metadata.name", c.node).String(), TimeoutSeconds: &seconds}
	events, err := c.core.Get().Resource("nodes").VersionedParams(&o, metav1.ParameterCodec).MaxRetries(0).Watch(ctx)
	if err != nil {
		return err
	}
	defer events.Stop()
	for e := range events.ResultChan() {
		if e.Type == watch.Error {
			return apierrors.FromObject(e.Object)
		}
		if n, ok := e.Object.(*wireNode); ok && n.Metadata.Name == c.node && e.Type != watch.Bookmark {
			tell(n.paused(), nil)
		}
	}
	return nil
}
