package kubectl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/agent/view/gateway"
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
}

// room is that of its fullest disk. A node that does not answer may be the worst.
func (n Node) room() float64 {
	if len(n.Disks) == 0 {
		return math.Inf(-1)
	}
	return n.Disks[0].Room
}

// Nodes are in the order of their room, the least first.
type Nodes []Node

// Disks asks all nodes. It fails only if none answers, and all for the same reason.
func (c *Cluster) Disks(ctx context.Context) (Nodes, error) {
	pods, err := c.gateways(ctx, "")
	if err != nil {
		return nil, err
	}
	nodes := make(Nodes, len(pods))
	var group errgroup.Group
	group.SetLimit(nodesAtOnce)
	for i, p := range pods {
		group.Go(func() error {
			asking, cancel := context.WithTimeout(ctx, nodeLimit)
			defer cancel()
			nodes[i].Name = p.Spec.NodeName
			body, err := forward{c, p}.get(asking, gateway.DisksPath, nil)
			if err == nil {
				err = json.Unmarshal(body, &nodes[i].Disks)
			}
			switch {
			case err != nil:
				nodes[i].Problem = err.Error()
			case len(nodes[i].Disks) == 0:
				nodes[i].Problem = "its disks are not measured yet"
			}
			return ctx.Err()
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	if first := nodes[0].Problem; first != "" && !slices.ContainsFunc(nodes, func(n Node) bool { return n.Problem != first }) {
		return nil, errors.New("no node answers: " + first)
	}
	slices.SortFunc(nodes, func(a, b Node) int { return cmp.Or(cmp.Compare(a.room(), b.room()), cmp.Compare(a.Name, b.Name)) })
	return nodes, nil
}

// WriteText writes a line for each disk, and below them one for each node that did not answer.
func (nodes Nodes) WriteText(w io.Writer) error {
	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "NODE\tDISK\tSTATE\tFREE\tOF\tTHRESHOLD\tMOST USED BY\tHOLDS")
	for _, n := range nodes {
		for _, d := range n.Disks {
			amount, threshold := page.Bytes, "none"
			if d.Inodes {
				amount = func(n uint64) string { return strconv.FormatUint(n, 10) + " inodes" }
			}
			if d.Threshold > 0 {
				threshold = amount(d.Threshold)
			}
			fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
				n.Name, page.Name(d.Device), stateOf(d), amount(d.Available), amount(d.Capacity), threshold, page.Name(cmp.Or(d.Largest, "-")), page.Name(d.Holds))
		}
	}
	err := table.Flush()
	for _, n := range nodes {
		if n.Problem != "" {
			fmt.Fprintf(w, "! %s: %s\n", n.Name, n.Problem)
		}
	}
	return err
}

// stateOf says whether a disk is short, or when it will be and who grows.
func stateOf(d gateway.Disk) string {
	switch {
	case d.Short:
		return "SHORT"
	case d.Stuck:
		return "STUCK"
	case d.Failing:
		return "FAILING"
	case d.ShortInSeconds == nil:
		return "ok"
	case d.Grower == "":
		return "short in " + page.Roughly(*d.ShortInSeconds)
	}
	return fmt.Sprintf("short in %s (%s)", page.Roughly(*d.ShortInSeconds), page.Name(d.Grower))
}
