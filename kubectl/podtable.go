package kubectl

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// PodUsages is the answer of `kubectl cleave pods`.
type PodUsages []PodUsage

// PodOrders are the values of --sort-by.
const PodOrders = "disk, ephemeral, inodes, limit, claims or name"

// PodOrder returns the comparison for one of [PodOrders]: the highest first, and then by name.
func PodOrder(by string) (func(a, b PodUsage) int, error) {
	key, ok := map[string]func(PodUsage) float64{
		"disk":      func(p PodUsage) float64 { return float64(orZero(cmp.Or(p.HeldBytes, p.UsedBytes)) + p.claimBytes()) },
		"ephemeral": func(p PodUsage) float64 { return float64(orZero(p.UsedBytes)) },
		"inodes":    func(p PodUsage) float64 { return float64(orZero(p.UsedInodes)) },
		"claims":    func(p PodUsage) float64 { return float64(p.claimBytes()) },
		"name":      func(PodUsage) float64 { return 0 },
		"limit": func(p PodUsage) float64 {
			if len(p.Limits) == 0 {
				return -1
			}
			return p.Limits[0].Ratio()
		},
	}[by]
	if !ok {
		return nil, fmt.Errorf("--sort-by %q: choose %s", by, PodOrders)
	}
	return func(a, b PodUsage) int {
		return cmp.Or(cmp.Compare(key(b), key(a)), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	}, nil
}

// orZero is for sorting and for sums of what is known.
func orZero(n *uint64) uint64 { return *cmp.Or(n, new(uint64)) }

func (p PodUsage) claimBytes() (sum uint64) {
	for _, c := range p.Claims {
		sum += orZero(c.UsedBytes)
	}
	return sum
}

// The cells for a figure that is unknown, and for one that the pod does not have.
const unknownCell, noneCell = "?", "-"

func bytesCell(n *uint64, otherwise string) string {
	if n == nil {
		return otherwise
	}
	return termtext.Bytes(*n)
}

func inodesCell(n *uint64) string {
	if n == nil {
		return unknownCell
	}
	return strconv.FormatUint(*n, 10)
}

// unsetCell stands for a missing request or limit.
func (p PodUsage) unsetCell() string {
	if p.SpecKnown {
		return noneCell
	}
	return unknownCell
}

func (p PodUsage) limitCell() string {
	switch {
	case len(p.Limits) == 0 && p.UsedBytes == nil:
		return unknownCell
	case len(p.Limits) == 0:
		return p.unsetCell()
	}
	l := p.Limits[0]
	cell := fmt.Sprintf("%.0f%%", 100*l.Ratio())
	if l.Kind != podusage.PodLimit {
		cell += " (" + termtext.Name(l.Kind+" "+l.Name) + ")"
	}
	return cell
}

func (p PodUsage) claimsCell() string {
	known := 0
	for _, c := range p.Claims {
		if c.UsedBytes != nil {
			known++
		}
	}
	switch {
	case len(p.Claims) == 0:
		return p.unsetCell()
	case known == 0:
		return unknownCell
	case known < len(p.Claims):
		return termtext.Bytes(p.claimBytes()) + " + " + unknownCell
	}
	return termtext.Bytes(p.claimBytes())
}

// WriteText writes a line for each pod, or with volumes for each of their emptyDirs and claims.
func (pods PodUsages) WriteText(w io.Writer, namespaces, volumes bool) error {
	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	row := func(cells ...string) {
		if !namespaces {
			cells = cells[1:]
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))
	}
	if volumes {
		pods.volumeRows(row)
		return table.Flush()
	}
	row("NAMESPACE", "NAME", "EPHEMERAL", "INODES", "REQUEST", "LIMIT", "NEAREST LIMIT", "HELD", "CLAIMS", "NODE")
	for _, p := range pods {
		row(termtext.Name(p.Namespace), termtext.Name(p.Name), bytesCell(p.UsedBytes, unknownCell), inodesCell(p.UsedInodes), bytesCell(p.RequestBytes, p.unsetCell()),
			bytesCell(p.LimitBytes, p.unsetCell()), p.limitCell(), bytesCell(p.HeldBytes, unknownCell), p.claimsCell(), p.Node)
	}
	return table.Flush()
}

func (pods PodUsages) volumeRows(row func(...string)) {
	row("NAMESPACE", "POD", "KIND", "NAME", "USED", "INODES", "SIZE", "NODE")
	for _, p := range pods {
		rows := func(kind string, list []podusage.Volume, noSize string) {
			for _, v := range list {
				row(termtext.Name(p.Namespace), termtext.Name(p.Name), kind, termtext.Name(v.Name), bytesCell(v.UsedBytes, unknownCell), inodesCell(v.UsedInodes), bytesCell(v.SizeBytes, noSize), p.Node)
			}
		}
		rows("emptyDir", p.EmptyDirs, p.unsetCell())
		rows("claim", p.Claims, unknownCell)
	}
}
