package kubectl

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/episode/account"
	"github.com/cleave-cri/cleave/internal/assessment/episode/objects"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Explained is the JSON of [Cluster.Explain].
type Explained struct {
	Evictions account.Accounts `json:"evictions"`
}

// Explain says why a pod was evicted, from what the user may read, and starts no pod for that unless asked to. Of a pod that
// was not evicted it writes its node's `cleave explain`.
func (c *Cluster) Explain(ctx context.Context, w io.Writer, p Pod) error {
	name := p.Namespace + "/" + p.Name
	f, err := c.readNamespace(ctx, p)
	if err != nil && (p.Node == "" || !errors.Is(err, errMayNot)) {
		return err
	}
	i := slices.IndexFunc(f.Pods, func(o episode.Pod) bool { return o.Name == name && !o.Deleted })
	var present episode.Pod
	if i >= 0 {
		present = f.Pods[i]
	}
	accounts := account.Of(f, name)
	switch {
	case len(accounts) > 0:
		err = c.addNode(ctx, &f, accounts.Main().Node, name, c.Debug.Always)
	case p.Node != "" && c.JSON:
		err = c.addNode(ctx, &f, p.Node, name, true)
	case p.Node == "" && i < 0 && len(evictedLike(f, p)) > 0:
		err = fmt.Errorf("namespace %s %w %s: name one of those that were evicted there, such as %s", p.Namespace, errNoPod, p.Name, termtext.Name(account.Pods(evictedLike(f, p), 3)))
	case p.Node == "" && i < 0:
		err = fmt.Errorf("namespace %s %w %s, and no event of its eviction, which lasts an hour: name its namespace with -n, or with --node the node whose journal may have it", p.Namespace, errNoPod, p.Name)
	default:
		err = nil
	}
	if err != nil {
		return err
	}
	if accounts = account.Of(f, name); c.JSON {
		return termtext.JSON(w, Explained{append(account.Accounts{}, accounts...)})
	}
	if len(accounts) > 0 {
		if i >= 0 && !present.Ended() && present.UID != accounts.Main().UID {
			fmt.Fprintf(w, "%s is %s now. This is about an earlier pod of that name.\n\n", name, present.Phase)
		}
		return accounts.WriteText(w)
	}
	err = c.reportOf(ctx, w, p, gateway.ExplainPath, url.Values{"pod": {name}})
	if err != nil && i >= 0 && c.writeState(ctx, w, p, errors.Is(err, errMayNot)) {
		return nil
	}
	return err
}

// evictedLike are the evictions of pods whose names begin with a pod's, as with that of their workload, the newest first.
func evictedLike(f episode.Facts, p Pod) []episode.Eviction {
	all := slices.DeleteFunc(f.Merged(), func(e episode.Eviction) bool {
		return e.Rejected || !strings.HasPrefix(e.Pod, p.Namespace+"/"+p.Name+"-")
	})
	slices.Reverse(all)
	return all
}

// readNamespace reads the pods and the evictions of a pod's namespace, which the role view allows.
func (c *Cluster) readNamespace(ctx context.Context, p Pod) (episode.Facts, error) {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	r := objects.Reader{API: c.api, Namespace: p.Namespace}
	f, err := r.Pods(ctx)
	if forbidden(err) {
		if f, err = r.Pod(ctx, p.Name); forbidden(err) {
			return f, fmt.Errorf("%w get pods in namespace %s: ask for the role view there, or name the pod's node with --node", errMayNot, p.Namespace)
		}
	}
	if err != nil && !apierrors.IsNotFound(err) {
		return f, unanswered(err)
	}
	f.Add(r.Deleted(ctx))
	own, err := r.EventsOf(ctx, p.Name)
	if f.Add(own); err == nil {
		own, err = r.Events(ctx)
		f.Add(own)
	}
	if err != nil {
		f.Gaps = append(f.Gaps, episode.Gap{Source: episode.FromEvent, Why: "events, and so pods that were deleted: " + err.Error()})
	}
	return f, nil
}

// addNode adds what the user may read about a node: its other pods, and what the chart's pod finds there. With insist it starts
// a pod if need be, and fails without an answer.
func (c *Cluster) addNode(ctx context.Context, f *episode.Facts, node, pod string, insist bool) error {
	if node == "" {
		return nil
	}
	why := c.addObjects(ctx, f, node)
	if chart, _ := c.gateways(ctx, node); insist || len(chart) > 0 { //nolint:errcheck // then there is none to ask
		theirs, err := c.askNode(ctx, node, pod)
		if f.Add(theirs); err == nil || insist {
			return err
		}
		why = "the kubelet's journal: " + err.Error()
	}
	f.Gaps = append(f.Gaps, episode.Gap{Source: episode.FromJournal, Why: why})
	return nil
}

// addObjects adds a node's condition and the evictions of all namespaces there, and says what is still missing.
func (c *Cluster) addObjects(ctx context.Context, f *episode.Facts, node string) (missing string) {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	r := objects.Reader{API: c.api, Node: node}
	n, unread := r.Condition(ctx)
	all, err := r.Pods(ctx)
	if n.AllPods = err == nil; n.AllPods {
		events, _ := r.Events(ctx) //nolint:errcheck // the namespace's own are there
		all.Add(events)
	}
	n.Gone = apierrors.IsNotFound(unread)
	all.Nodes = []episode.Node{n}
	switch f.Add(all); {
	case n.Gone:
		return "the node is gone, and its journal with it"
	case !n.AllPods:
		return "pods of other namespaces and the node's journal are not visible to you. `cleave explain` on the node has them"
	}
	return "the kubelet's journal and the disk's present state were not read. With --debug-pod a short-lived pod reads them, as root"
}

func (c *Cluster) askNode(ctx context.Context, node, pod string) (f episode.Facts, _ error) {
	way, end, err := c.reachChart(ctx, node)
	if err != nil {
		return f, err
	}
	defer end()
	got, err := c.follow(ctx, way.ask, gateway.EvictionsPath, url.Values{"pod": {pod}}, DefaultLimit, nil)
	if err == nil {
		err = json.Unmarshal(got.body, &f)
	}
	if err != nil {
		return episode.Facts{}, fmt.Errorf("ask node %s, whose cleave may be older than this plugin: %w", node, err)
	}
	advice := c.advice(way.pod)
	advice.KubectlFlags, advice.PluginFlags = nil, nil // they are added once the text is wrapped
	for i := range f.Gaps {
		f.Gaps[i].Why = advice.Text(f.Gaps[i].Why)
	}
	return f, nil
}
