package kubectl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

const (
	// nodesAtOnce is how many nodes are asked at the same time, nodeLimit how long each may take.
	nodesAtOnce = 32
	nodeLimit   = 20 * time.Second
)

// Node is the disks of a node, or why they are unknown.
type Node struct {
	Name    string         `json:"name"`
	Disks   []gateway.Disk `json:"disks,omitempty"`
	Problem string         `json:"problem,omitempty"`
	// ByKubelet says that the disks are as the kubelet reports them. NoChart is why the chart, which is installed, has not answered.
	ByKubelet bool   `json:"byKubelet,omitempty"`
	NoChart   string `json:"noChart,omitempty"`
	// DiskPressure is the node's condition. PressureUnknown says that neither the user nor the node's cleave could read it.
	DiskPressure    bool `json:"diskPressure,omitempty"`
	PressureUnknown bool `json:"pressureUnknown,omitempty"`
}

// urgency sorts nodes: those on which pods can't start, those under pressure, those that do not answer, and then as an assessment sorts disks.
func (n Node) urgency() []float64 {
	calm := 1.0
	if n.DiskPressure {
		calm = 0
	}
	if len(n.Disks) > 0 && len(n.Disks[0].Findings.Critical()) > 0 {
		calm = -1
	}
	if len(n.Disks) == 0 {
		return []float64{calm}
	}
	d := n.Disks[0]
	return []float64{calm, assessment.Urgency(d.Short || d.Failing, d.ShortInSeconds), d.Room}
}

// Nodes are in the order of urgency.
type Nodes []Node

// Disks asks all nodes that the user may see: the chart's pods, and where these don't answer the kubelets. If the chart is
// installed and no node answers, it returns an error beside the nodes.
func (c *Cluster) Disks(ctx context.Context) (Nodes, error) {
	pods, noChart := c.chartPods(ctx, "")
	if noChart != nil && !errors.Is(noChart, errMayNot) {
		return nil, noChart
	}
	// An object is nil if the user may not list nodes, as with the role cleave-viewer.
	objects := map[string]*corev1.Node{}
	err := forEach(ctx, c, listing{api: coreAPI, resource: "nodes", labels: c.NodeSelector}, func(n *corev1.Node) {
		n.ManagedFields, n.Status.Images, objects[n.Name] = nil, nil, n
	})
	switch {
	case errors.Is(err, errMayNot) && len(pods) == 0:
		return nil, errors.Join(noChart, errors.New("without cleave's chart, you need a cluster role that may list nodes and get nodes/proxy"))
	case errors.Is(err, errMayNot) && c.NodeSelector != "":
		return nil, fmt.Errorf("%w list nodes, and so not select them by their labels: leave --selector out", errMayNot)
	case errors.Is(err, errMayNot):
		for name := range pods {
			objects[name] = nil
		}
	case err != nil:
		return nil, err
	case len(pods) == 0 && len(objects) > 0:
		fmt.Fprintln(c.Debug.Notice, "These are the kubelets' figures, which miss some disks and owners. `kubectl cleave NODE` measures one node.")
	}
	pending := sync.OnceValue(func() map[string]pendingPods { return c.pendingByNode(ctx) })
	nodes := make(Nodes, len(objects))
	var group errgroup.Group
	group.SetLimit(nodesAtOnce)
	for i, name := range slices.Sorted(maps.Keys(objects)) {
		group.Go(func() error {
			nodes[i] = c.disksOf(ctx, name, objects[name], pods, pending)
			return ctx.Err()
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	slices.SortStableFunc(nodes, func(a, b Node) int { return slices.Compare(a.urgency(), b.urgency()) })
	if len(pods) > 0 && len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n Node) bool { return n.Problem != nodes[0].Problem || len(n.Disks) > 0 }) {
		return nodes, errors.New("no node answers: " + nodes[0].Problem)
	}
	return nodes, nil
}

// disksOf asks one node. object is nil if the user may not see it.
func (c *Cluster) disksOf(ctx context.Context, name string, object *corev1.Node, chart map[string]*corev1.Pod, pending func() map[string]pendingPods) Node {
	n := Node{Name: name, PressureUnknown: object == nil, DiskPressure: object != nil && underPressure(object)}
	switch pod := chart[name]; {
	case pod != nil:
		err := c.askGateway(ctx, *pod, gateway.DisksPath, &n.Disks)
		if err == nil && len(n.Disks) > 0 {
			if known := n.Disks[0].DiskPressure; known != nil { // an older cleave does not read it
				n.DiskPressure, n.PressureUnknown = *known, false
			}
			return n
		}
		n.Disks, n.NoChart = nil, cmp.Or(err, errors.New("its disks are not measured yet")).Error()
	case len(chart) > 0 && virtual(object):
		n.NoChart = "it is virtual, so the chart has no pod there"
	case len(chart) > 0:
		n.NoChart = "the chart has no pod there"
	}
	ctx, cancel := context.WithTimeout(ctx, nodeLimit)
	defer cancel()
	s, err := c.summary(ctx, name)
	n.Disks = rowsFromOutside(s, object, pending()[name])
	switch {
	case err == nil:
		n.ByKubelet = true
	case object != nil && virtual(object):
		n.Problem = "it is virtual, and reports no disks"
	case n.NoChart == "":
		n.Problem = err.Error()
	case errors.Is(err, errNoProxy):
		n.Problem = n.NoChart
	default:
		n.Problem = n.NoChart + "; " + err.Error()
	}
	return n
}

// WriteText writes a line for each disk, or for a node whose disks are unknown, and below them what is missing.
func (nodes Nodes) WriteText(w io.Writer) error {
	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "NODE\tDISK\tSTATE\tFREE\tOF\tTHRESHOLD\tMOST USED BY\tHOLDS")
	for _, n := range nodes {
		if len(n.Disks) == 0 {
			state := "unknown"
			if n.DiskPressure {
				state = "DiskPressure"
			} else if !n.PressureUnknown && n.Problem == errNoProxy.Error() {
				state = "no DiskPressure"
			}
			fmt.Fprintf(table, "%s\t-\t%s\t-\t-\t-\t-\t-\n", n.Name, state)
		}
		for i, d := range n.Disks {
			state := stateOf(d)
			switch shown := slices.ContainsFunc(n.Disks, func(d gateway.Disk) bool { return d.Short || d.State == assessment.Pressure }); {
			case d.State == assessment.Pressure, n.DiskPressure && i == 0 && !shown:
				state = strings.TrimSuffix("DiskPressure, "+state, ", "+calmState)
			case n.PressureUnknown && i == 0 && state == calmState:
				state = "not short, DiskPressure unknown"
			}
			amount, threshold := termtext.Bytes, "none"
			if d.Inodes {
				amount = func(n uint64) string { return strconv.FormatUint(n, 10) + " inodes" }
			}
			if d.Threshold > 0 {
				threshold = amount(d.Threshold)
			}
			if d.Assumed {
				threshold = "unknown, by default " + threshold
			}
			if d.Capacity == 0 {
				fmt.Fprintf(table, "%s\t%s\t%s\t-\t-\t-\t-\t-\n", n.Name, termtext.Name(cmp.Or(d.Device, "-")), state)
				continue
			}
			fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
				n.Name, termtext.Name(d.Device), state, amount(d.Available), amount(d.Capacity), threshold, termtext.Name(cmp.Or(d.Largest, "-")), termtext.Name(d.Holds))
		}
	}
	err := table.Flush()
	nodes.writeNotes(w)
	return err
}

// writeNotes writes why pods can't start, and each problem once, with the nodes that have it.
func (nodes Nodes) writeNotes(w io.Writer) {
	var notes []string
	of := map[string][]string{}
	for _, n := range nodes {
		note := n.Problem
		if n.ByKubelet && n.NoChart != "" {
			note = strings.TrimSuffix(n.NoChart, ".") + "; the figures are the kubelet's"
		}
		if of[note] = append(of[note], n.Name); note != "" && len(of[note]) == 1 {
			notes = append(notes, note)
		}
	}
	for _, n := range nodes {
		for _, d := range n.Disks {
			for _, f := range d.Findings.Critical() {
				fmt.Fprintf(w, "! %s: %s\n", n.Name, termtext.Text(strings.Join(append([]string{f.Summary}, f.Evidence...), "; ")))
			}
		}
	}
	for _, note := range notes {
		if note != errNoProxy.Error() {
			note = strings.Join(of[note], ", ") + ": " + note
		}
		fmt.Fprintf(w, "! %s\n", note)
	}
}

const calmState = "ok"

// stateOf is the state of a disk's gravest finding. An older cleave sends none, and has flags instead.
func stateOf(d gateway.Disk) string {
	switch {
	case len(d.Findings) > 0:
		return termtext.Text(d.Findings[0].State)
	case d.Short:
		return "SHORT"
	case d.Stuck:
		return "STUCK"
	case d.Failing:
		return "FAILING"
	case d.HeldPods > 0:
		return "HOLDS " + termtext.Count(d.HeldPods, "pod")
	case d.ShortInSeconds == nil:
		return calmState
	case d.Grower == "":
		return "short in " + termtext.Roughly(*d.ShortInSeconds)
	}
	return fmt.Sprintf("short in %s (%s)", termtext.Roughly(*d.ShortInSeconds), termtext.Name(d.Grower))
}
