package kubectl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/gateway"
	"github.com/cleave-cri/cleave/internal/page"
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
	// DiskPressure is the node's condition. PressureUnknown says that neither the user nor the node's cleave could read it.
	DiskPressure    bool `json:"diskPressure,omitempty"`
	PressureUnknown bool `json:"pressureUnknown,omitempty"`
}

// urgency sorts nodes: those under pressure, those that do not answer, and then as an assessment sorts disks.
func (n Node) urgency() []float64 {
	calm := 1.0
	if n.DiskPressure {
		calm = 0
	}
	if len(n.Disks) == 0 {
		return []float64{calm}
	}
	d := n.Disks[0]
	return []float64{calm, assessment.Urgency(d.Short || d.Failing, d.ShortInSeconds), d.Room}
}

// Nodes are in the order of urgency.
type Nodes []Node

// Disks asks all nodes: the chart's pods, or else the kubelets. With the chart it fails if no node answers, and all for
// the same reason.
func (c *Cluster) Disks(ctx context.Context) (Nodes, error) {
	pods, err := c.gateways(ctx, "")
	if errors.Is(err, errMayNot) || err == nil && len(pods) == 0 {
		return c.disksByKubelets(ctx, err)
	}
	if err != nil {
		return nil, err
	}
	// A node's cleave reads its condition, unless it is older or fails. The role cleave-viewer may not.
	conditions := sync.OnceValue(func() map[string]bool {
		var list corev1.NodeList
		_ = get(ctx, c.api.Get().AbsPath("/api/v1/nodes"), &list) //nolint:errcheck // then they are shown as unknown
		all := map[string]bool{}
		for i := range list.Items {
			all[list.Items[i].Name] = underPressure(&list.Items[i])
		}
		return all
	})
	nodes := make(Nodes, len(pods))
	for i, p := range pods {
		nodes[i].Name = p.Spec.NodeName
	}
	err = nodes.ask(ctx, func(ctx context.Context, i int) (disks []gateway.Disk, _ error) {
		body, err := c.forwardTo(pods[i]).get(ctx, gateway.DisksPath, nil)
		if err == nil {
			err = json.Unmarshal(body, &disks)
		}
		if len(disks) > 0 && disks[0].DiskPressure != nil {
			nodes[i].DiskPressure = *disks[0].DiskPressure
		} else {
			has, known := conditions()[nodes[i].Name]
			nodes[i].DiskPressure, nodes[i].PressureUnknown = has, !known
		}
		return disks, err
	})
	if first := nodes[0].Problem; err == nil && first != "" && !slices.ContainsFunc(nodes, func(n Node) bool { return n.Problem != first }) {
		return nil, errors.New("no node answers: " + first)
	}
	return nodes, err
}

// disksByKubelets lists the nodes without the chart. noChart is why that can't be used; nil if it is not installed.
func (c *Cluster) disksByKubelets(ctx context.Context, noChart error) (Nodes, error) {
	var list corev1.NodeList
	switch err := get(ctx, c.api.Get().AbsPath("/api/v1/nodes"), &list); {
	case forbidden(err):
		return nil, errors.Join(noChart, errors.New("without cleave's chart, you need a cluster role that may list nodes and get nodes/proxy"))
	case err != nil:
		return nil, fmt.Errorf("list the nodes: %w", err)
	}
	nodes := make(Nodes, len(list.Items))
	for i := range list.Items {
		nodes[i] = Node{Name: list.Items[i].Name, DiskPressure: underPressure(&list.Items[i])}
	}
	fmt.Fprintln(c.Debug.Notice, "These are the kubelets' figures, which miss some disks and owners. `kubectl cleave NODE` measures one node.")
	failing := c.failingNodes(ctx)
	return nodes, nodes.ask(ctx, func(ctx context.Context, i int) ([]gateway.Disk, error) {
		disks, err := c.askKubelet(ctx, &list.Items[i])
		if len(disks) > 0 {
			disks[0].Failing = failing[list.Items[i].Name]
		}
		return disks, err
	})
}

// ask gets the disks of all nodes, and sorts the nodes.
func (nodes Nodes) ask(ctx context.Context, disks func(context.Context, int) ([]gateway.Disk, error)) error {
	var group errgroup.Group
	group.SetLimit(nodesAtOnce)
	for i := range nodes {
		group.Go(func() (err error) {
			asking, cancel := context.WithTimeout(ctx, nodeLimit)
			defer cancel()
			switch nodes[i].Disks, err = disks(asking, i); {
			case err != nil:
				nodes[i].Problem = err.Error()
			case len(nodes[i].Disks) == 0:
				nodes[i].Problem = "its disks are not measured yet"
			}
			return ctx.Err()
		})
	}
	err := group.Wait()
	slices.SortFunc(nodes, func(a, b Node) int {
		return cmp.Or(slices.Compare(a.urgency(), b.urgency()), cmp.Compare(a.Name, b.Name))
	})
	return err
}

// WriteText writes a line for each disk, and below them one for each node that did not answer.
func (nodes Nodes) WriteText(w io.Writer) error {
	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "NODE\tDISK\tSTATE\tFREE\tOF\tTHRESHOLD\tMOST USED BY\tHOLDS")
	for _, n := range nodes {
		if n.Problem == errNoProxy.Error() || n.DiskPressure && len(n.Disks) == 0 {
			fmt.Fprintf(table, "%s\t-\t%s\t-\t-\t-\t-\t-\n", n.Name, map[bool]string{true: "DiskPressure", false: "no DiskPressure"}[n.DiskPressure])
		}
		for i, d := range n.Disks {
			state := stateOf(d)
			switch shown := slices.ContainsFunc(n.Disks, func(d gateway.Disk) bool { return d.Short || d.State == assessment.Pressure }); {
			case d.State == assessment.Pressure, n.DiskPressure && i == 0 && !shown:
				state = strings.TrimSuffix("DiskPressure, "+state, ", "+calmState)
			case n.PressureUnknown && i == 0 && state == calmState:
				state = "not short, DiskPressure unknown"
			}
			amount, threshold := page.Bytes, "none"
			if d.Inodes {
				amount = func(n uint64) string { return strconv.FormatUint(n, 10) + " inodes" }
			}
			if d.Threshold > 0 {
				threshold = amount(d.Threshold)
			}
			if d.Assumed {
				threshold = "unknown, by default " + threshold
			}
			fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
				n.Name, page.Name(d.Device), state, amount(d.Available), amount(d.Capacity), threshold, page.Name(cmp.Or(d.Largest, "-")), page.Name(d.Holds))
		}
	}
	err := table.Flush()
	for _, n := range nodes {
		if n.Problem != "" && n.Problem != errNoProxy.Error() {
			fmt.Fprintf(w, "! %s: %s\n", n.Name, n.Problem)
		}
	}
	if slices.ContainsFunc(nodes, func(n Node) bool { return n.Problem == errNoProxy.Error() }) {
		fmt.Fprintf(w, "! %s\n", errNoProxy)
	}
	return err
}

const calmState = "ok"

// stateOf says whether a disk is short, or when it will be and who grows.
func stateOf(d gateway.Disk) string {
	switch {
	case d.Short:
		return "SHORT"
	case d.Stuck:
		return "STUCK"
	case d.Failing:
		return "FAILING"
	case d.HeldPods > 0:
		return "HOLDS " + page.Count(d.HeldPods, "pod")
	case d.ShortInSeconds == nil:
		return calmState
	case d.Grower == "":
		return "short in " + page.Roughly(*d.ShortInSeconds)
	}
	return fmt.Sprintf("short in %s (%s)", page.Roughly(*d.ShortInSeconds), page.Name(d.Grower))
}
